//! Cleans up after expired v2 directories. Lease expiry deletes only the directory's own key. Its descendants (the
//! "remnants") become invisible, and this task deletes them.
use super::{
    Session,
    deletion::{self, Deletion},
    login::as_root,
    node::{Action, Node},
    path::Path,
    stats::StoreStats,
    tree,
    wait::{is_delete, revision, wait_for_revision, watch_range},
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
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The scan yields to other tasks after this many records.
const RECORDS_PER_YIELD: usize = 1024;

/// Deletes the descendants of expired directories until the task is aborted.
pub async fn run(node: Session, counts: std::sync::Arc<StoreStats>) {
    node.ready().await;
    loop {
        // Errors are expected when the member is stopping, has no leader, or is a learner. Retry after a delay.
        watch_expiries(&node, &counts).await.ok();
        sleep(RETRY_DELAY).await;
    }
}

async fn watch_expiries(node: &Session, counts: &StoreStats) -> Result<(), ClientError> {
    let (key, range_end) = Path::default().descendant_bounds();
    let filters = vec![FilterType::Noput.into()];
    let create = WatchCreateRequest { key, range_end, filters, prev_kv: true, ..Default::default() };
    let mut replies = watch_range(&as_root(node), create).await?;
    sweep_tree(node).await?;
    let mut waited_revision = 0;
    loop {
        let reply = replies.next().await?;
        if reply.canceled {
            return Err(ClientError::WatchCanceled);
        }
        for changes in reply.events.chunks(RECORDS_PER_YIELD) {
            for change in changes.iter().filter(|change| is_delete(change)) {
                handle_expiry(node, counts, change, &mut waited_revision).await?;
            }
            yield_now().await;
        }
    }
}

/// If `change` is an expiry, deletes the expired node's descendants. A follower has already waited `LEADER_WAIT` for
/// all expiries up to `waited_revision`.
async fn handle_expiry(
    node: &Session,
    counts: &StoreStats,
    change: &mvccpb::Event,
    waited_revision: &mut i64,
) -> Result<(), ClientError> {
    let Some(path) = change.kv.as_ref().and_then(|pair| Path::from_key(&pair.key)) else { return Ok(()) };
    let revision = revision(change);
    let update = wait_for_revision(node, revision).await;
    let keyspace = &update.view.keyspace;
    if keyspace.check_readable(revision).is_ok() && Deletion::at_revision(keyspace, revision).is_some() {
        return Ok(());
    }
    counts.expirations.add(1);
    if keyspace.range(&path.descendant_range(), 0).next().is_none() {
        return Ok(());
    }
    if update.raft_status.leader != Some(node.config().me.id) && revision > *waited_revision {
        *waited_revision = keyspace.revision();
        sleep(LEADER_WAIT).await;
    }
    let prev_node = change.prev_kv.as_ref().and_then(Node::from_key_value);
    remove_descendants(node, prev_node.unwrap_or(Node { path, ..Node::root() })).await
}

async fn remove_descendants(node: &Session, directory: Node) -> Result<(), ClientError> {
    let update = node.latest();
    let keyspace = &update.view.keyspace;
    let exists = keyspace.current(&directory.path.key()).is_some();
    if exists || keyspace.range(&directory.path.descendant_range(), 0).next().is_none() {
        return Ok(());
    }
    deletion::remove_orphans(&as_root(node), Deletion::from_node(&directory, Action::Expire)).await
}

/// Deletes the descendants of directories that expired while no member was watching.
async fn sweep_tree(node: &Session) -> Result<(), ClientError> {
    let mut rest = Path::default().descendant_range();
    loop {
        let update = node.latest();
        let keyspace = &update.view.keyspace;
        let mut last_key = None;
        let mut expired = None;
        for record in keyspace.range(&rest, 0).take(RECORDS_PER_YIELD) {
            last_key = Some(record.key().to_vec());
            expired = tree::missing_ancestor(keyspace, &record);
            if expired.is_some() {
                break;
            }
        }
        let Some(last_key) = last_key else { return Ok(()) };
        if let Some(path) = expired {
            remove_descendants(node, Node { path, ..Node::root() }).await?;
        }
        rest.start = [&last_key[..], &[0]].concat().into();
        yield_now().await;
    }
}
