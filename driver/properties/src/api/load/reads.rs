//! A polite client reads behind a greedy client's lists and lagging watch streams.
use super::{Client, check_accounts_and_leave, check_ranks_first};
use crate::api::rig::{Check, Node, Rig, ensure, ensure_eq};
use detcd_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use detcd_runtime_sim::Rng;
use detcd_testkit::{
    property::Property,
    requests::{get_all, message, put, watch},
};
use futures_util::future::{try_join, try_join_all};
use std::cell::Cell;

pub const PROPERTY: Property = Property {
    name: "fair-reads",
    rule: "heavy reads and lagging watchers are served by client, however many calls and connections a client has",
    share: 40,
    expected: &[],
    play: |context| Rig::play(context, 1, play),
};

const KEYS: usize = 32;
const GREEDY_READS: usize = 64;
const POLITE_READS: usize = 6;

#[derive(Clone, Copy, Debug)]
enum Read {
    List,
    CatchUp,
}

async fn play(rig: &Rig, rng: &mut Rng) -> Check {
    let mut config = rig.config(1);
    let limits = &mut config.limits;
    (limits.reads.inline_records, limits.reads.slice_pairs, limits.pool.jobs) =
        (4, *rng.pick(&[4, 8]), 1 + rng.index(3));
    (limits.watch.hubs, limits.watch.slices, limits.watch.slice_revisions) =
        (1 + rng.index(2), 1 + rng.index(2), 2);
    rig.enter(|world| world.set_work_cost(0, rng.between(1_000, 50_000)));
    let node = rig.boot(0, &config).await?;
    try_join_all((0..KEYS).map(|key| node.put(put(key as u64, 8)))).await?;
    rig.settle().await;
    let connections = *rng.pick(&[1, 8, GREEDY_READS]);
    let polite_name = if connections == 1 && rng.coin() { "greedy" } else { "::1" };
    let (greedy, polite) = (Client::new(&node, "greedy", connections), Client::new(&node, polite_name, 1));
    for read in [Read::List, Read::CatchUp] {
        let (received, total) = (Cell::new(0), GREEDY_READS * KEYS);
        let backlog = try_join_all((0..GREEDY_READS).map(|_| read.run(&greedy, &received)));
        let overtake = async {
            for _ in 0..POLITE_READS {
                read.run(&polite, &Cell::new(0)).await?;
            }
            let share = received.get();
            ensure(
                format_args!(
                    "{read:?}: a greedy client does not get {share} of its {total} keys during {POLITE_READS} polite reads"
                ),
                (1..=total * 3 / 4).contains(&share),
            )
        };
        try_join(backlog, overtake).await?;
        ensure_eq("the keys that the greedy client gets", received.get(), total)?;
        check_ranks_first(&greedy).await?;
    }
    check_accounts_and_leave(rig, &node, vec![greedy, polite]).await
}

impl Read {
    /// Reads all keys, and counts them as they arrive.
    async fn run(self, client: &Client, received: &Cell<usize>) -> Check {
        let list = async |node: Node| {
            let response = node.range(pb::RangeRequest { serializable: true, ..get_all() }).await?;
            received.set(received.get() + response.kvs.len());
            Ok(())
        };
        let catch_up = async |node: Node| {
            let ((requests, mut replies), pb::RangeRequest { key, range_end, .. }) =
                (node.watch(false)?, get_all());
            let create = message!(pb::WatchCreateRequest { key, range_end, start_revision: 1 });
            requests.send(watch(RequestUnion::CreateRequest(create))).await?;
            let mut missing = KEYS;
            while missing > 0 {
                let events = replies.next().await?.events.len();
                received.set(received.get() + events);
                missing -= events;
            }
            Ok(())
        };
        match self {
            Read::List => Ok(client.call("Range", list).await?),
            Read::CatchUp => Ok(client.call("Watch", catch_up).await?),
        }
    }
}
