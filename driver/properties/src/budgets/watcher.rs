//! A client that watches everything, and resumes as clientv3 does. It must see each revision once, and whole.
use super::{CHECKER, Cluster};
use detcd_core::ClientError;
use detcd_driver::{Node, WatchReplies};
use detcd_proto::etcdserverpb::{WatchCreateRequest, WatchRequest, watch_request::RequestUnion};
use detcd_runtime_sim::{Sim, Slot};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

/// The number of events of each revision so far.
pub type Heard = Arc<Mutex<BTreeMap<i64, i64>>>;

pub async fn open(
    node: &Node<Sim>,
    start_revision: i64,
    fragment: bool,
) -> Result<WatchReplies, ClientError> {
    let (requests, replies) = node.watch(false)?;
    let (key, range_end) = ("k".into(), "l".into());
    let create =
        WatchCreateRequest { key, range_end, start_revision, prev_kv: true, fragment, ..Default::default() };
    requests.send(WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }).await?;
    Ok(replies)
}

/// Watches from revision `from` on until its member dies or a compaction passes it. `naps`: it stops reading now and then.
pub fn start(cluster: &Cluster, slot: Slot, mut from: i64, (fragment, naps): (bool, bool)) -> Heard {
    let (heard, cluster) = (Heard::default(), cluster.clone());
    let result = heard.clone();
    cluster.handle.clone().spawn(async move {
        while let Some(node) = cluster.node(slot)
            && let Ok(mut replies) = open(&node, from, fragment).await
        {
            let mut revisions = Vec::new();
            while let Ok(response) = replies.next().await {
                revisions
                    .extend(response.events.iter().filter_map(|event| Some(event.kv.as_ref()?.mod_revision)));
                if response.fragment {
                    continue;
                }
                for events in std::mem::take(&mut revisions).chunk_by(|a, b| a == b) {
                    if events[0] != from {
                        let text = format!(
                            "a watcher at member {slot} expects revision {from}, and gets {}",
                            events[0]
                        );
                        return cluster.handle.enter(|world| world.report_violation(CHECKER, text));
                    }
                    heard.lock().expect("no holder panics").insert(from, events.len() as i64);
                    from += 1;
                }
                if naps && from % 8 == 0 {
                    cluster.sleep_ms(600).await;
                }
            }
            cluster.count("budgets: a cancelled watch resumes");
        }
    });
    result
}
