//! The acts of the story, each with what must hold at its end.
use super::{Cluster, draw::Pressure, watcher};
use bytes::Bytes;
use detcd_core::ClientError;
use detcd_driver::Node;
use detcd_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest,
    RequestOp, TxnRequest, request_op::Request,
};
use detcd_runtime_sim::{Rng, Sim, Slot, oneshot};
use detcd_testkit::property::Stage;

const WRITERS: u64 = 4;
const PRESSURE_VALUE_BYTES: u64 = 6_000;
/// Far more than the largest limits hold.
const FILL_PUTS: u64 = 100_000;

/// The number of a put, and its revision.
type Acknowledged = Vec<(u64, i64)>;

pub async fn play(cluster: &Cluster, rng: &mut Rng) -> Result<(), String> {
    converge(cluster).await?;
    press_one_member(cluster, rng).await?;
    let acknowledged = fill(cluster, rng).await?;
    cluster.handle.enter(|world| {
        for slot in 0..world.len() {
            world.lose_power(slot);
            world.start(slot);
        }
    });
    converge(cluster).await?;
    for node in (0..cluster.draw.members).filter_map(|slot| cluster.node(slot)) {
        let keyspace = &node.latest().view.keyspace;
        let has = |(number, revision): &&(u64, i64)| {
            let pair = keyspace.get(&cluster.draw.key(*number), *revision);
            pair.is_some_and(|pair| {
                pair.mod_revision() == *revision && pair.value() == value(cluster, *number)
            })
        };
        if let Some((number, revision)) = acknowledged.iter().find(|put| !has(put)) {
            return Err(format!("put {number} of revision {revision} is lost"));
        }
    }
    for slot in 0..cluster.draw.members {
        await_deletion_room(cluster, slot).await?;
    }
    get_out(cluster, rng).await
}

fn value(cluster: &Cluster, number: u64) -> Bytes {
    vec![number as u8; cluster.draw.value_len].into()
}

/// Without room to commit deletes, a full member would have no way out.
pub async fn await_deletion_room(stage: &Stage, slot: Slot) -> Result<(), String> {
    for _ in 0..50 {
        let data = stage.node(slot).map_or(0, |node| node.latest().view.keyspace.deletion_bytes());
        if stage.handle.enter(|world| world.disk(slot).free_bytes()) > Some(data + 4 * 4096) {
            return Ok(());
        }
        stage.sleep_ms(100).await;
    }
    Err(format!("member {slot} has left no room for deletes"))
}

pub async fn revision_at(stage: &Stage, slot: Slot) -> Result<i64, String> {
    let get =
        async |node: Node<Sim>| node.range(RangeRequest { key: "none".into(), ..Default::default() }).await;
    Ok(stage.insist("a read", slot, get).await?.header.unwrap_or_default().revision)
}

/// Waits until every member serves a linearizable read, and returns the revision.
pub async fn converge(cluster: &Cluster) -> Result<i64, String> {
    for slot in 1..cluster.draw.members {
        revision_at(cluster, slot).await?;
    }
    revision_at(cluster, 0).await
}

pub async fn compact(cluster: &Cluster, slot: Slot) -> Result<(), String> {
    let revision = revision_at(cluster, slot).await?;
    let compact = move |node: Node<Sim>| async move {
        match node.compact(CompactionRequest { revision, physical: true }).await {
            Err(ClientError::Compacted) => Ok(()),
            result => result.map(drop),
        }
    };
    cluster.insist("a compaction", slot, compact).await
}

/// Overwrites a few keys with more bytes than the memory or the disk has, and compacts. The state stays small, so no alarm may come.
async fn press_one_member(cluster: &Cluster, rng: &mut Rng) -> Result<(), String> {
    let (draw, mut unread) = (cluster.draw, Vec::new());
    let pressed = rng.below(draw.members as u64) as Slot;
    let healthy = (pressed + 1) % draw.members;
    cluster.handle.enter(|world| match draw.pressure {
        Pressure::UnreadWatches => {}
        Pressure::SlowDisk => world.disk_mut(pressed).knobs.stuck_until_ns = world.now() + 4_000_000_000,
        Pressure::ForeignFiles => {
            world.disk_mut(pressed).space.foreign = draw.disk - *rng.pick(&[0, 60_000, 150_000])
        }
    });
    let mut failures = 0;
    for number in 0..draw.memory.unwrap_or(draw.disk) / PRESSURE_VALUE_BYTES + 6 {
        let put = PutRequest {
            key: draw.key(number % 2),
            value: vec![7; PRESSURE_VALUE_BYTES as usize].into(),
            ..Default::default()
        };
        let result = cluster.call(healthy, async |node| node.put(put).await).await;
        // A pressed leader loses the writes in flight when it steps down.
        failures += u64::from(result.is_err());
        let has_alarm = cluster.node(healthy).is_some_and(|node| !node.latest().view.alarms.is_empty());
        if has_alarm || failures > 3 {
            return Err(format!(
                "the pressure on member {pressed} stops the writes at member {healthy}: {:?}",
                result.err()
            ));
        }
        if let (Pressure::UnreadWatches, Some(node), 0) = (draw.pressure, cluster.node(pressed), number % 5) {
            unread.extend(watcher::open(&node, node.latest().view.keyspace.revision(), false).await);
        }
        if number % 6 == 5 {
            compact(cluster, healthy).await?;
        }
    }
    cluster.handle.enter(|world| {
        let space = &mut world.disk_mut(pressed).space;
        (space.foreign, space.overflowed) = (0, None);
    });
    converge(cluster).await.map(drop)
}

/// Writes until NOSPACE, while processes crash.
pub async fn fill(cluster: &Cluster, rng: &mut Rng) -> Result<Acknowledged, String> {
    let draw = cluster.draw;
    for id in 1..=draw.leases as i64 {
        let grant = move |node: Node<Sim>| async move {
            match node.lease_grant(LeaseGrantRequest { id, ttl: 100_000 }).await {
                Err(ClientError::LeaseExist) => Ok(()),
                result => result.map(drop),
            }
        };
        cluster.insist("a grant", 0, grant).await?;
    }
    let present = (draw.members - usize::from(draw.has_absentee)) as u64;
    watcher::start(cluster, 0, revision_at(cluster, 0).await? + 1, (rng.coin(), true));
    cluster.handle.enter(|world| {
        (present as Slot..draw.members).for_each(|slot| world.crash(slot));
        for _ in 0..rng.below(3) {
            let (slot, has_power) = (rng.below(present) as Slot, rng.coin());
            world.after(rng.below(600_000_000), move |world| {
                if has_power {
                    world.crash(slot)
                } else {
                    world.lose_power(slot)
                }
                world.start(slot);
            });
        }
    });
    let start = |writer| {
        let ((sender, result), client) = (oneshot(), cluster.clone());
        cluster
            .handle
            .spawn(async move { sender.send(write(&client, writer, (writer % present) as Slot).await) });
        result
    };
    let mut acknowledged = Vec::new();
    for mut result in (0..WRITERS).map(start).collect::<Vec<_>>() {
        acknowledged.extend(result.until(&cluster.handle, u64::MAX).await.ok_or("a writer is gone")??);
    }
    cluster.sleep_ms(600).await;
    cluster.count("budgets: filled until NOSPACE");
    Ok(acknowledged)
}

pub fn batch(cluster: &Cluster, first: u64) -> TxnRequest {
    let put = |number: u64| {
        let lease = number.checked_rem(cluster.draw.leases).map_or(0, |lease| lease as i64 + 1);
        let put = PutRequest {
            key: cluster.draw.key(number),
            value: value(cluster, number),
            lease,
            ..Default::default()
        };
        RequestOp { request: Some(Request::RequestPut(put)) }
    };
    TxnRequest { success: (first..first + cluster.draw.batch).map(put).collect(), ..Default::default() }
}

async fn write(cluster: &Cluster, writer: u64, slot: Slot) -> Result<Acknowledged, String> {
    let (draw, mut acknowledged) = (cluster.draw, Vec::new());
    for first in (writer * draw.batch..FILL_PUTS).step_by((WRITERS * draw.batch) as usize) {
        let attempt = |node: Node<Sim>| {
            let txn = batch(cluster, first);
            async move {
                match node.txn(txn).await {
                    Err(ClientError::NoSpace) => Ok(None),
                    result => result.map(|response| response.header),
                }
            }
        };
        let Some(header) = cluster.insist("a write", slot, attempt).await? else { return Ok(acknowledged) };
        acknowledged.extend((first..first + draw.batch).map(|number| (number, header.revision)));
    }
    Err("no write is ever refused".into())
}

/// Revokes or not, deletes everything in one request, and compacts. Writes must then work again.
pub async fn get_out(cluster: &Cluster, rng: &mut Rng) -> Result<(), String> {
    let slot = rng.below(cluster.draw.members as u64) as Slot;
    let heard = watcher::start(cluster, slot, revision_at(cluster, slot).await? + 1, (rng.coin(), false));
    let keys = cluster.node(slot).map_or(0, |node| node.latest().view.keyspace.len() as i64);
    let freed = |result: Result<(), ClientError>| match result {
        Err(
            error @ (ClientError::NoSpace
            | ClientError::NoMemory
            | ClientError::MemoryBusy
            | ClientError::DiskBusy),
        ) => Ok(Err(format!("a request that frees space is refused: {error}"))),
        Err(ClientError::LeaseNotFound) => Ok(Ok(())),
        result => result.map(Ok),
    };
    for id in 1..=rng.below(cluster.draw.leases + 1) as i64 {
        cluster
            .insist("a revocation", slot, |node| async move {
                freed(node.lease_revoke(LeaseRevokeRequest { id }).await.map(drop))
            })
            .await??;
    }
    let delete = || DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: false };
    cluster
        .insist("the delete", slot, |node| async move { freed(node.delete_range(delete()).await.map(drop)) })
        .await??;
    cluster.sleep_ms(1_000).await;
    let deleted: i64 = heard.lock().expect("no holder panics").values().sum();
    if deleted != keys {
        return Err(format!("a watcher that reads has heard of {deleted} deletes of {keys}"));
    }
    compact(cluster, slot).await?;
    for number in 0..8 {
        let put = || PutRequest {
            key: cluster.draw.key(number),
            value: value(cluster, number),
            ..Default::default()
        };
        cluster
            .insist("a put after the compaction", slot, |node| {
                let put = put();
                async move { node.put(put).await }
            })
            .await?;
    }
    converge(cluster).await.map(drop)
}
