//! Cleans up after expired v2 directories. Lease expiry deletes only the directory's own key. Its descendants (the
//! "remnants") become invisible, and this task deletes them.
use super::{
    Session,
    deletion::{self, Deletion},
    login::as_root,
    node::{Action, Node},
    path::Path,
    stats::Counts,
    tree,
    wait::{is_delete, revision, state_at, watch_range},
};
use detcd_core::ClientError;
use detcd_proto::{
    etcdserverpb::{WatchCreateRequest, watch_create_request::FilterType},
    mvccpb,
};
use std::time::Duration;
use tokio::{task::yield_now, time::sleep};

/// How long a follower waits for the leader to delete an expired directory's descendants before it does so itself.
const LEADER_WAIT: Duration = Duration::from_secs(2);
/// The delay before the sweep restarts after an error.
const PAUSE: Duration = Duration::from_secs(1);
/// The scan yields to other tasks after this many records.
const SLICE_RECORDS: usize = 1024;

/// Deletes the descendants of expired directories until the task is aborted.
pub async fn run(node: Session, counts: std::sync::Arc<Counts>) {
    node.ready().await;
    loop {
        // Errors are expected when the member is stopping, has no leader, or is a learner. Retry after a delay.
        watch(&node, &counts).await.ok();
        sleep(PAUSE).await;
    }
}

async fn watch(node: &Session, counts: &Counts) -> Result<(), ClientError> {
    let (key, range_end) = Path::default().below();
    let filters = vec![FilterType::Noput.into()];
    let create = WatchCreateRequest { key, range_end, filters, prev_kv: true, ..Default::default() };
    let mut replies = watch_range(&as_root(node), create).await?;
    remove_all(node).await?;
    let mut left_to_leader = 0;
    loop {
        let reply = replies.next().await?;
        if reply.canceled {
            return Err(ClientError::WatchCanceled);
        }
        for changes in reply.events.chunks(SLICE_RECORDS) {
            for change in changes.iter().filter(|change| is_delete(change)) {
                expire(node, counts, change, &mut left_to_leader).await?;
            }
            yield_now().await;
        }
    }
}

/// If `change` is an expiry, deletes the expired node's descendants. A follower has already waited `LEADER_WAIT` for
/// all expiries up to `waited_revision`.
async fn expire(
    node: &Session,
    counts: &Counts,
    change: &mvccpb::Event,
    left_to_leader: &mut i64,
) -> Result<(), ClientError> {
    let Some(path) = change.kv.as_ref().and_then(|pair| Path::of_key(&pair.key)) else { return Ok(()) };
    let revision = revision(change);
    let update = state_at(node, revision).await;
    let keyspace = &update.view.keyspace;
    if keyspace.readable(revision).is_ok() && Deletion::at(keyspace, revision).is_some() {
        return Ok(());
    }
    counts.expired.add(1);
    if keyspace.range(&path.range_below(), 0).next().is_none() {
        return Ok(());
    }
    if update.raft_status.leader != Some(node.config().me.id) && revision > *left_to_leader {
        *left_to_leader = keyspace.revision();
        sleep(LEADER_WAIT).await;
    }
    let before = change.prev_kv.as_ref().and_then(Node::of_pair);
    remove(node, before.unwrap_or(Node { path, ..Node::root() })).await
}

async fn remove(node: &Session, directory: Node) -> Result<(), ClientError> {
    let update = node.latest();
    let keyspace = &update.view.keyspace;
    let exists = keyspace.get(&directory.path.key(), 0).is_some();
    if exists || keyspace.range(&directory.path.range_below(), 0).next().is_none() {
        return Ok(());
    }
    deletion::remove_remnants(&as_root(node), Deletion::of(&directory, Action::Expire)).await
}

/// Deletes the descendants of directories that expired while no member was watching.
async fn remove_all(node: &Session) -> Result<(), ClientError> {
    let mut rest = Path::default().range_below();
    loop {
        let update = node.latest();
        let keyspace = &update.view.keyspace;
        let mut last = None;
        let mut expired = None;
        for record in keyspace.range(&rest, 0).take(SLICE_RECORDS) {
            last = Some(record.key().to_vec());
            expired = tree::missing_above(keyspace, record);
            if expired.is_some() {
                break;
            }
        }
        let Some(last) = last else { return Ok(()) };
        if let Some(path) = expired {
            remove(node, Node { path, ..Node::root() }).await?;
        }
        rest.start = [&last[..], &[0]].concat().into();
        yield_now().await;
    }
}
