//! A greedy writer runs alone, then beside a polite writer, then beside another greedy writer.
use super::{Client, check_accounts_and_leave, check_ranks_first};
use crate::api::{
    rig::{Check, Rig, ensure},
    setup::grant_leases,
};
use detcd_core::{Config, Span};
use detcd_proto::etcdserverpb::{LeaseKeepAliveRequest, request_op::Request};
use detcd_runtime_sim::{Latency, Rng, links::Weather};
use detcd_testkit::{
    property::Property,
    requests::{delete, get, put, txn},
};
use futures_util::{StreamExt as _, future::select, stream::FuturesUnordered};
use std::cell::RefCell;

pub const PROPERTY: Property = Property {
    name: "fair-writes",
    rule: "a polite client's write does not wait behind a greedy client's backlog, and the greedy client keeps a useful throughput",
    share: 50,
    expected: &["fair-writes: a greedy client is held back"],
    play: |context| Rig::play(context, MEMBERS, play),
};

const MEMBERS: usize = 2;
const TICK_MS: u64 = 100;
const SAMPLES: usize = 9;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Bottleneck {
    Inbox,
    Cpu,
    Links,
    Disks,
}

#[derive(Clone, Copy, Debug)]
enum Write {
    Put,
    Txn,
    Delete,
}

#[derive(Clone, Copy, Debug)]
struct Greed {
    bottleneck: Bottleneck,
    write: Write,
    in_flight: usize,
    connections: usize,
}

struct Writer<'a> {
    rig: &'a Rig,
    client: Client,
    latencies_us: RefCell<Vec<u64>>,
}

async fn play(rig: &Rig, rng: &mut Rng) -> Check {
    let greed = Greed::draw(rng);
    let nodes = rig.boot_all::<MEMBERS>(&greed.prepare(rig, rng)).await?;
    let node = rng.pick(&nodes);
    let polite_node = if rng.coin() { node } else { rng.pick(&nodes) };
    let polite_name = if greed.connections == 1 && rng.coin() { "127.0.0.1" } else { "polite" };
    let [greedy, polite, rival] = [
        Client::new(node, "127.0.0.1", greed.connections),
        Client::new(polite_node, polite_name, 1),
        Client::new(node, "rival", 1),
    ]
    .map(|client| Writer { rig, client, latencies_us: RefCell::default() });
    grant_leases(node, 1).await?;
    for _ in 0..SAMPLES {
        polite.write(Write::Put, 0).await?;
    }
    let idle_us = polite.median_since(0);
    // These writes must not fall into one tick with the greedy client's.
    rig.sleep_ms(2 * TICK_MS).await;
    let checks = async {
        check_polite_writer(greed, &greedy, &polite, idle_us).await?;
        check_ranks_first(&greedy.client).await?;
        if greed.bottleneck == Bottleneck::Inbox {
            beside(rival.flood(greed), check_equal_shares(greed, &greedy, &rival)).await?;
        }
        Ok(())
    };
    beside(greedy.flood(greed), beside(greedy.stay_alive(), checks)).await?;
    check_accounts_and_leave(rig, node, vec![greedy.client, polite.client, rival.client]).await
}

/// `background` ends only with a failure.
async fn beside(background: impl Future<Output = Check>, work: impl Future<Output = Check>) -> Check {
    select(Box::pin(background), Box::pin(work)).await.factor_first().0
}

async fn check_polite_writer(greed: Greed, greedy: &Writer<'_>, polite: &Writer<'_>, idle_us: u64) -> Check {
    let (rig, node) = (greedy.rig, &greedy.client.node);
    let rate_alone = greedy.rate(2 * greed.in_flight).await;
    // `etcdctl endpoint health` makes these two calls.
    polite.client.call("Range", async |node| node.range(get(0)).await).await?;
    polite.client.call("Alarm", async |node| node.alarm(Default::default()).await).await?;
    rig.sleep_ms(2 * TICK_MS).await;
    ensure("a health probe starts no sharing", !node.load_summary(Span::ZERO).sharing_writes)?;
    let is_remote = rig.slot(node) != rig.slot(&polite.client.node);
    let checks = async {
        polite.rate(1).await;
        // A member learns of the writers at other members only at its tick.
        if is_remote {
            rig.sleep_ms(TICK_MS).await;
        }
        greedy.rate(2 * greed.in_flight).await;
        let (greedy_from, polite_from) = (greedy.done(), polite.done());
        let rate = greedy.rate(3 * greed.in_flight).await;
        polite.rate((polite_from + SAMPLES).saturating_sub(polite.done())).await;
        let (greedy_us, polite_us) = (greedy.median_since(greedy_from), polite.median_since(polite_from));
        if node.load_summary(Span::ZERO).sharing_writes {
            rig.count("fair-writes: a greedy client is held back");
        }
        ensure(
            format_args!(
                "a polite write of {idle_us} µs does not take {polite_us} µs beside {greed:?} with {greedy_us} µs"
            ),
            polite_us <= 3 * idle_us + greedy_us / 3,
        )?;
        ensure(
            format_args!("{greed:?} keeps more than {rate} of {rate_alone} writes per second"),
            5 * rate >= rate_alone,
        )
    };
    beside(polite.flood(Greed { write: Write::Put, in_flight: 1, ..greed }), checks).await
}

async fn check_equal_shares(greed: Greed, greedy: &Writer<'_>, rival: &Writer<'_>) -> Check {
    rival.rate(greed.in_flight / 2).await;
    let before = (greedy.done(), rival.done());
    rival.rate(greed.in_flight).await;
    let (first, second) = (greedy.done() - before.0, rival.done() - before.1);
    ensure(
        format_args!("{greed:?} and its rival get equal shares, not {first} and {second}"),
        first.max(second) <= 2 * first.min(second),
    )
}

impl Greed {
    fn draw(rng: &mut Rng) -> Greed {
        use Bottleneck::{Cpu, Disks, Inbox, Links};
        let bottleneck = *rng.pick(&[Inbox, Inbox, Inbox, Cpu, Cpu, Links, Disks]);
        let (write, in_flight) = match bottleneck {
            // A simulated CPU charges only for records, so it can match the member's estimate for only one kind of write.
            Cpu => (Write::Put, 400),
            Inbox | Links | Disks => (*rng.pick(&[Write::Put, Write::Txn, Write::Delete]), 100),
        };
        Greed { bottleneck, write, in_flight, connections: *rng.pick(&[1, 1, 8, 100]) }
    }

    /// Sets up the bottleneck. Latencies have no tails, so that a few samples give the median.
    fn prepare(self, rig: &Rig, rng: &mut Rng) -> Config {
        let mut config = rig.config(MEMBERS);
        (config.limits.load.tick, config.limits.load.overload_cost) = (Span::millis(TICK_MS), 1_000);
        let (link_us, sync_us) = match self.bottleneck {
            Bottleneck::Inbox => {
                config.limits.requests.inbox = rng.between(20, 28) as usize;
                (rng.between(500, 2_000), 1_000)
            }
            Bottleneck::Cpu => (50, 200),
            Bottleneck::Links => (rng.between(5_000, 80_000), 500),
            Bottleneck::Disks => (100, rng.between(5_000, 50_000)),
        };
        let steady = |us| Latency::new(us, us / 4, 0, 0);
        rig.enter(|world| {
            world.links.set_weather(Weather { latency: steady(link_us), ..Weather::FINE });
            for slot in 0..MEMBERS {
                world.disk_mut(slot).knobs.sync = steady(sync_us);
                if self.bottleneck == Bottleneck::Cpu {
                    world.set_work_cost(slot, 15_000);
                }
            }
        });
        config
    }
}

impl Writer<'_> {
    async fn write(&self, write: Write, key: u64) -> Check {
        let (client, started_at) = (&self.client, self.rig.handle.now());
        match write {
            Write::Put => client.call("Put", async |node| node.put(put(key, 8)).await.map(drop)).await?,
            Write::Txn => {
                let request = txn((key..key + 4).map(|key| Request::RequestPut(put(key, 300))));
                client.call("Txn", async |node| node.txn(request).await).await?;
            }
            Write::Delete => {
                client
                    .call("DeleteRange", async |node| node.delete_range(delete(key, key + 1, false)).await)
                    .await?;
            }
        }
        self.latencies_us.borrow_mut().push((self.rig.handle.now() - started_at) / 1_000);
        Ok(())
    }

    async fn flood(&self, greed: Greed) -> Check {
        let mut writes = (0..).map(|number| self.write(greed.write, number % 64));
        let mut running = FuturesUnordered::from_iter(writes.by_ref().take(greed.in_flight));
        while let Some(result) = running.next().await {
            result?;
            running.extend(writes.next());
        }
        Ok(())
    }

    /// Even the greedy client's own renewals and health checks must pass.
    async fn stay_alive(&self) -> Check {
        loop {
            self.rig.sleep_ms(20).await;
            let renewal = self.client.call("LeaseKeepAlive", async |node| {
                node.lease_keep_alive(LeaseKeepAliveRequest { id: 1 }).await
            });
            ensure(
                "a renewal passes within a second",
                self.rig.within(1_000, renewal).await.transpose()?.is_some_and(|it| it.ttl > 0),
            )?;
            self.rig
                .within(1_000, self.client.node.health(&[], false))
                .await
                .ok_or("a health check takes a second")??;
        }
    }

    fn done(&self) -> usize {
        self.latencies_us.borrow().len()
    }

    /// Waits for this many further writes, and returns the writes per second.
    async fn rate(&self, writes: usize) -> u64 {
        let (from, started_at) = (self.done(), self.rig.handle.now());
        while self.done() < from + writes {
            self.rig.sleep_ms(2).await;
        }
        (self.done() - from) as u64 * Span::secs(1).0 / (self.rig.handle.now() - started_at).max(1)
    }

    fn median_since(&self, from: usize) -> u64 {
        let mut latencies = self.latencies_us.borrow()[from..].to_vec();
        latencies.sort_unstable();
        latencies[latencies.len() / 2]
    }
}
