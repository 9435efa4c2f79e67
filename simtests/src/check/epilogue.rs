//! Plays an [`Epilogue`] and judges it. A lost disk breaks the assumptions of Raft, so no other checker applies meanwhile.
use crate::{plan::epilogue::Epilogue, world::cluster::Cluster};
use bytes::Bytes;
use detcd_core::{KeyRange, store::Keyspace};
use detcd_proto::{
    etcdserverpb::{PutRequest, RangeRequest},
    raftpb::{Message, MessageType},
};
use detcd_runtime_sim::{Concern, Rng, Slot, World, observer, oneshot};
use detcd_testkit::wal::backend;
use detcd_testkit::{origin::try_load, shared::Shared};

const CHECKER: &str = "lost-data";

/// Observes the members that lost their disks, and their peers.
#[derive(Clone, Default)]
struct Witness {
    /// The member with a wiped disk, which must not vote, acknowledge entries or lead.
    empty: Option<Slot>,
    /// The members that have logged a conflict, once for each line.
    reports: Shared<Vec<(Slot, String)>>,
}

impl Witness {
    fn sending(&self, from: Slot, message: &Message, world: &mut World) {
        let kinds = [MessageType::MsgVoteResp, MessageType::MsgAppResp, MessageType::MsgApp];
        if !message.reject && kinds.iter().any(|kind| *kind as i32 == message.r#type) {
            let text = format!("m{} has lost its disk, and takes part in Raft under its old ID", from + 1);
            world.report_violation(CHECKER, text);
        }
    }
}

observer! {
    impl Observer for Witness (&mut self, world) {
        Sending { from, message, .. } if self.empty == Some(from) => { self.sending(from, message, world) }
        Noted { member, line } if line.contains("two histories") || line.contains("has lost its data") => {
            self.reports.lock().push((member, line.to_owned()));
        }
    }
}

struct Play<'a> {
    cluster: &'a Cluster,
    rng: Rng,
    /// All members, in a random order.
    slots: Vec<Slot>,
}

/// `Err` stops the epilogue early: `Some` is a violation, and `None` means that its preconditions could not be set up.
type Outcome<T = ()> = Result<T, Option<String>>;

fn require(holds: bool, violation: impl FnOnce() -> String) -> Outcome {
    if holds { Ok(()) } else { Err(Some(violation())) }
}

pub async fn play(epilogue: Epilogue, cluster: &Cluster, seed: u64) {
    let mut rng = Rng::named(seed, Concern::Faults, "epilogue");
    let mut slots = cluster.living();
    let is_whole = slots.len() == cluster.len() && slots.iter().all(|slot| cluster.update(*slot).is_some());
    let is_damaged = |world: &mut World| {
        world.is_excused(CHECKER) || slots.iter().any(|slot| world.disk(*slot).was_damaged())
    };
    if !is_whole || cluster.handle().enter(is_damaged) {
        return;
    }
    let first = rng.index(slots.len());
    slots.rotate_left(first);
    cluster.handle().enter(|world| (world.only_checker, world.is_in_epilogue) = (Some(CHECKER), true));
    let mut play = Play { cluster, rng, slots };
    // Give the members time to persist what they know about their peers.
    play.pause(3).await;
    let outcome = match epilogue {
        Epilogue::OneLostVolume => play.one_lost_volume().await.map(|()| "judged: one lost disk"),
        Epilogue::TwoLostVolumes => play.two_lost_volumes().await.map(|()| "judged: two lost disks"),
        Epilogue::RolledBackVolume => {
            play.rolled_back_volume().await.map(|()| "judged: a disk that was rolled back")
        }
        Epilogue::CopiedBackend => play.copied_backend().await.map(|()| "judged: a copy of member/snap/db"),
    };
    cluster.handle().enter(|world| match outcome {
        Ok(judged) => world.count(judged),
        Err(Some(violation)) => world.report_violation(CHECKER, violation),
        Err(None) => {}
    });
}

impl Play<'_> {
    async fn pause(&self, election_timeouts: u64) {
        self.cluster.handle().sleep(election_timeouts * self.cluster.settings().election.as_nanos()).await;
    }

    /// Repeats an attempt for as long as a cluster may need to recover.
    async fn until<T>(&self, attempt: impl AsyncFn() -> Option<T>) -> Option<T> {
        let handle = self.cluster.handle();
        let deadline = handle.now() + 40 * self.cluster.settings().election.as_nanos() + 20_000_000_000;
        loop {
            match attempt().await {
                None if handle.now() < deadline && !self.cluster.has_violation() => self.pause(1).await,
                result => return result,
            }
        }
    }

    fn each(&self, slots: &[Slot], action: fn(&mut World, Slot)) {
        self.cluster.handle().enter(|world| slots.iter().for_each(|slot| action(world, *slot)));
    }

    /// Starts the members in a random order, each up to an election timeout after the last.
    async fn start(&mut self, mut slots: Vec<Slot>) {
        while !slots.is_empty() {
            let slot = slots.swap_remove(self.rng.index(slots.len()));
            self.each(&[slot], World::start);
            self.cluster.handle().sleep(self.rng.below(self.cluster.settings().election.as_nanos())).await;
        }
    }

    /// Fails without a violation if the cluster rejects writes, for example because its quota is exceeded.
    async fn put(&self, slot: Slot, key: &'static str) -> Outcome {
        let put = async || {
            let request = PutRequest { key: Bytes::from_static(key.as_bytes()), ..PutRequest::default() };
            self.cluster.node(slot)?.0.put(request).await.ok()
        };
        self.until(put).await.map(drop).ok_or(None)
    }

    fn keyspace(&self, slot: Slot) -> Option<Keyspace> {
        Some(self.cluster.update(slot)?.view.keyspace.clone())
    }

    async fn one_lost_volume(&mut self) -> Outcome {
        let slots = self.slots.clone();
        // The lagging members and the wiped member together form a quorum.
        let (lagging, writers) = slots.split_at(slots.len() / 2);
        let (empty, holders) = (writers[0], &writers[1..]);
        self.each(lagging, World::crash);
        self.put(empty, "paid").await?;
        self.each(writers, World::lose_power);
        self.each(&[empty], World::wipe);
        self.cluster
            .handle()
            .enter(|world| world.add_observer(Witness { empty: Some(empty), ..Witness::default() }));
        self.start([lagging, &[empty]].concat()).await;
        self.pause(4).await;
        self.start(holders.to_vec()).await;
        let read = async || {
            let request = RangeRequest { key: Bytes::from_static(b"paid"), ..RangeRequest::default() };
            self.cluster.node(lagging[0])?.0.range(request).await.ok()
        };
        let found = self
            .until(read)
            .await
            .ok_or_else(|| format!("without m{}, the others do not recover", empty + 1))?;
        require(found.count == 1, || format!("an acknowledged write is lost with the disk of m{}", empty + 1))
    }

    async fn two_lost_volumes(&mut self) -> Outcome {
        let slots = self.slots.clone();
        let (survivor, empty, witness) = (slots[0], &slots[1..], Witness::default());
        self.put(survivor, "old").await?;
        // A second write makes the first write's commit index durable.
        self.put(survivor, "old too").await?;
        self.each(&slots, World::lose_power);
        self.each(empty, World::wipe);
        self.start(empty.to_vec()).await;
        for _ in 0..=self.rng.below(40) {
            self.put(empty[0], "new").await?;
        }
        // Let the wiped members finish starting first. Otherwise their start-up hash check against the survivor could
        // make them exit, which is safe too.
        for slot in empty {
            self.put(*slot, "new").await?;
            self.cluster.node(*slot).ok_or(None)?.0.ready().await;
        }
        let lives = |slots: &[Slot]| -> Vec<_> {
            self.cluster
                .handle()
                .enter(|world| slots.iter().map(|slot| (world.life_of(*slot), world.is_up(*slot))).collect())
        };
        self.cluster.handle().enter(|world| world.add_observer(witness.clone()));
        let lives_before = lives(empty);
        self.each(&[survivor], World::start);
        let old = self.until(async || self.keyspace(survivor)).await.ok_or(None)?;
        let has_told = async || {
            slots.iter().all(|slot| witness.reports.lock().iter().any(|(by, _)| by == slot)).then_some(())
        };
        let told = self.until(has_told).await;
        self.pause(4).await;

        let has = |slot, key: &[u8]| self.keyspace(slot).is_some_and(|keys| keys.get(key, 0).is_some());
        let is_kept = has(survivor, b"old") && !has(survivor, b"new");
        let knows_leader =
            self.cluster.update(survivor).is_some_and(|update| update.raft_status.leader.is_some());
        let is_unchanged = self.keyspace(survivor).is_some_and(|keys| keys.revision() == old.revision());
        require(is_kept && is_unchanged && !knows_leader, || {
            format!("m{} has the only copy, and joins a second history", survivor + 1)
        })?;
        let is_new_kept = has(empty[0], b"new") && !has(empty[0], b"old") && lives(empty) == lives_before;
        require(is_new_kept, || {
            "the second history is overwritten, or one of its members has ended".to_owned()
        })?;
        told.ok_or_else(|| "the members do not report two histories".to_owned())?;
        let holder = format!("remote-peer-id={}", self.cluster.member_ids()[survivor]);
        let reports = witness.reports.lock().clone();
        for slot in empty {
            let lines: Vec<_> = reports.iter().filter(|(by, _)| by == slot).collect();
            let is_right = matches!(&lines[..], [(_, line)] if line.contains(&holder));
            require(is_right, || {
                format!("m{} must name m{} once, and has logged {lines:?}", slot + 1, survivor + 1)
            })?;
        }
        Ok(())
    }

    /// Restarts a follower from an old copy of its disk. It may exit, as etcd does. Otherwise it must catch up before
    /// it serves a linearizable read.
    async fn rolled_back_volume(&mut self) -> Outcome {
        let (ids, handle) = (self.cluster.member_ids(), self.cluster.handle());
        let slot = *self.slots.iter().find(|slot| Some(ids[**slot]) != self.cluster.leader()).ok_or(None)?;
        let earlier = handle.enter(|world| world.disk(slot).files());
        for _ in 0..=self.rng.below(10) {
            self.put(slot, "filler").await?;
        }
        self.put(slot, "paid").await?;
        // Wait until every member has the write: Raft guarantees nothing if its quorum depends on the rolled-back disk.
        let has_all =
            async || self.slots.iter().try_for_each(|slot| self.keyspace(*slot)?.get(b"paid", 0).map(drop));
        self.until(has_all).await.ok_or(None)?;
        let life = handle.enter(|world| {
            world.crash(slot);
            world.replace_files(slot, earlier);
            world.start(slot);
            world.life_of(slot)
        });
        for &reader in &self.slots {
            let read = async || {
                if reader == slot && handle.enter(|world| world.life_of(slot)) != life {
                    return Some(true);
                }
                let (node, (done, mut count)) = (self.cluster.node(reader)?.0, oneshot());
                let request = RangeRequest { key: Bytes::from_static(b"paid"), ..RangeRequest::default() };
                handle.spawn_on(reader, "request", async move {
                    done.send(node.range(request).await.map(|found| found.count))
                });
                Some(count.until(handle, handle.now() + 1_000_000_000).await?.ok()? == 1)
            };
            let has_write = self.until(read).await.ok_or_else(|| {
                format!("after the rollback of m{}, m{} serves no read", slot + 1, reader + 1)
            })?;
            require(has_write, || {
                format!("after the rollback of m{}, m{} lacks an acknowledged write", slot + 1, reader + 1)
            })?;
        }
        Ok(())
    }

    async fn copied_backend(&mut self) -> Outcome {
        let (slot, handle) = (self.slots[0], self.cluster.handle());
        self.put(slot, "running").await?;
        let is_copied = async || {
            handle
                .enter(|world| try_load(backend(world, slot)))
                .ok()?
                .view
                .keyspace
                .get(b"running", 0)
                .map(drop)
        };
        self.until(is_copied)
            .await
            .ok_or_else(|| format!("m{} runs, and member/snap/db keeps an old state", slot + 1))?;
        self.put(slot, "last").await?;
        let before = self.keyspace(slot).ok_or(None)?;
        self.each(&[slot], World::stop);
        let is_down = async || handle.enter(|world| !world.is_up(slot)).then_some(());
        self.until(is_down).await.ok_or_else(|| format!("m{} does not stop", slot + 1))?;
        self.each(&[slot], World::lose_power);
        let copy = handle.enter(|world| backend(world, slot).to_vec());
        let copy = try_load(&copy)
            .map(|loaded| loaded.view.keyspace)
            .map_err(|why| format!("member/snap/db of the stopped m{} is unusable: {why}", slot + 1))?;
        // Leases may have expired since, and compactions may have followed.
        let every_key = KeyRange::all();
        let is_current = copy.get(b"last", 0).is_some()
            && (copy.revision() > before.revision()
                || copy.range(&every_key, 0).eq(before.range(&every_key, 0)));
        require(is_current, || format!("member/snap/db of the stopped m{} is not its state", slot + 1))?;
        self.each(&[slot], World::start);
        let has_started = async || self.keyspace(slot)?.get(b"last", 0).map(drop);
        self.until(has_started)
            .await
            .ok_or_else(|| Some(format!("m{} does not start after a clean stop", slot + 1)))
    }
}
