//! The duties of the driver's loop around each turn, and at a member's start and stop.
use crate::api::rig::{Check, Node, Rig, ensure, ensure_eq};
use detcd_archive::{Memory, restore};
use detcd_core::{ClientError, Config, Limits, Span, state::bootstrap_entries, wal::Writer};
use detcd_driver::{ArchiveSettings, ArchiveTarget, PeerCall, RequestStep};
use detcd_proto::{
    etcdserverpb::{LeaseKeepAliveRequest, Metadata},
    raftpb::{Entry, HardState},
};
use detcd_runtime_sim::{Rng, observer, wall_nanos};
use detcd_testkit::{
    property::Property,
    requests::{compact, grant, put},
    shared::Shared,
    wal::FOLDER,
};
use futures_util::future::{join, try_join_all};
use std::sync::Arc;

pub const PROPERTY: Property = Property {
    name: "event-loop",
    rule: "a member's loop yields after each turn, reports true times, frees replaced states, and starts and stops cleanly",
    share: 100,
    expected: &[],
    play: |context| {
        Rig::play(context, 1, start_and_stop)?;
        Rig::play(context, 2, serve)
    },
};

#[derive(Clone, Default)]
struct Turns {
    /// Each turn with a Raft step takes this long.
    duration: Shared<Span>,
    /// The records that the loop has visited between each two yields.
    work: Shared<Vec<u64>>,
}

observer! {
    impl Observer for Turns (&mut self, world) {
        Stepped { member, .. } => { world.set_clock(member, |clock, now| clock.step(now, self.duration.lock().0)) }
        Worked { task, work, .. } if task.name == "turns" => { self.work.lock().push(work.records) }
    }
}

/// A member starts only on its own WAL, if it can apply the committed entries. It can stop before it has any state.
async fn start_and_stop(rig: &Rig, rng: &mut Rng) -> Check {
    let (mut config, flaw) = (rig.config(2), rng.below(7));
    let mut metadata = Metadata { node_id: config.me.id.0, cluster_id: config.cluster_id.0 };
    let mut entries = bootstrap_entries(&config.bootstrap);
    match flaw {
        0 => metadata.node_id ^= 1,
        1 => metadata.cluster_id ^= 1,
        2 => config.limits.requests.inbox = 1,
        3 | 4 => entries.push(Entry { index: 3, term: 2, data: Some(vec![0xff].into()), ..Entry::default() }),
        _ => entries.clear(),
    }
    let mut writer = Writer::create(&metadata, config.segment_bytes);
    writer.save(&entries, Some(&HardState { term: 2, vote: 0, commit: entries.len() as u64 }));
    let wal = writer.take_write().map(|(name, bytes)| (format!("{FOLDER}/{name}"), bytes.to_vec()));
    rig.enter(|world| world.replace_files(0, wal.into_iter().collect()));
    let started = detcd_runtime_sim::Nodes::start_unlisted(rig.bare_runtime().await, config).await;
    ensure_eq(format_args!("a start with flaw {flaw} succeeds"), started.is_ok(), entries.is_empty())?;
    if let Ok(node) = started { stop(rig, &node).await } else { Ok(()) }
}

async fn stop(rig: &Rig, node: &Node) -> Check {
    let (_requests, mut replies) = node.watch(false)?;
    let ended = rig.within(20_000, join(node.stop(), replies.next())).await;
    ensure_eq(
        "the end of a watch at a stop",
        ended.and_then(|((), reply)| reply.err()),
        Some(ClientError::Stopped),
    )
}

async fn serve(rig: &Rig, rng: &mut Rng) -> Check {
    let limits = Limits::default().with(|it| it.requests.inputs_per_turn = 1 + rng.index(3));
    let config = Config { limits, lease_checkpoint_interval: Span::secs(1), ..rig.config(2) };
    let (turns, polls, store) = (Turns::default(), Shared::new(0), Arc::new(Memory::default()));
    let target = ArchiveTarget { store: store.clone(), settings: ArchiveSettings::default(), directory: 0 };
    rig.enter(|world| {
        (0..2).for_each(|slot| world.set_work_cost(slot, 0));
        world.traces_raft = true;
        world.archive = Some(Arc::new(move |_| target.clone()));
        world.add_observer(turns.clone());
    });
    rig.intercept(polls.clone(), |polls, _, call, served| {
        *polls.lock() += u64::from(matches!(call, PeerCall::Version));
        served
    });
    let [node, follower] = rig.boot_all(&config).await?;
    let (slot, started_at) = (rig.slot(&node), rig.handle.now());
    *polls.lock() = 0;
    turns.work.lock().clear();
    // A grant without an ID costs one search when it is proposed.
    let id = try_join_all((0..10).map(|_| node.lease_grant(grant(0)))).await?[0].id;
    let work = turns.work.lock()[0];
    ensure(
        "the loop yields to the peer links after each turn",
        work <= 2 * limits.requests.inputs_per_turn as u64,
    )?;

    // The loop retains few states, and other tasks may hold some, so one round of several must succeed.
    let mut outlives_reader = false;
    for compactions in 1..=4 {
        let held = node.latest();
        let revision = check_trace(rig, &node, &turns.duration, rng).await?;
        rig.settle().await;
        let replaced = Arc::downgrade(&held);
        drop(held);
        outlives_reader |= replaced.strong_count() > 0;
        node.compact(compact(revision)).await?;
        rig.until("a replaced state is freed", || replaced.strong_count() == 0).await?;
        if compactions > 2 {
            // The lease has a checkpoint by now. Clearing it needs an immediate turn, which is not late.
            node.lease_keep_alive(LeaseKeepAliveRequest { id }).await?;
        }
        ensure_eq("logged compactions", rig.logged(slot, "finished scheduled compaction"), compactions)?;
    }
    ensure("the loop frees a replaced state, and not its last reader", outlives_reader)?;
    ensure_eq("late heartbeats of a punctual leader", node.meters().late_heartbeats.get(), 0)?;
    // The version monitor and the downgrade monitor have the same period.
    let periods = Span(rig.handle.now() - started_at).as_millis() / limits.cluster.version_poll.as_millis();
    ensure("writes cause no version polls", *polls.lock() <= 2 * (periods + 1))?;

    let (peer, wall_ms) = (rig.slot(&follower), || rig.enter(|world| wall_nanos(world, slot)) / 1_000_000);
    rig.enter(|world| world.links.of_mut(peer, slot).slowness_ns = Span::millis(300).0);
    let (sent_ms, header) = (wall_ms(), node.put(put(0, 1)).await?.header.unwrap_or_default());
    stop(rig, &node).await?;
    let request = restore::Request { target: restore::Target::Time(sent_ms + 100), ..Default::default() };
    let restored =
        restore::restore(&*store, request, &mut Vec::new()).await.map_err(|error| error.to_string())?;
    ensure_eq("the archive's revision while a put is replicated", restored.point.revision, header.revision)
}

/// The apply phase of a put's trace lasts as long as its turn. Returns the put's revision.
async fn check_trace(rig: &Rig, node: &Node, duration: &Shared<Span>, rng: &mut Rng) -> Check<i64> {
    let took = Span::micros(rng.between(1000, 5000));
    *duration.lock() = took;
    rig.enter(|world| world.overrides.request_steps = Some(Vec::new()));
    let header = node.put(put(0, 1)).await?.header.unwrap_or_default();
    *duration.lock() = Span::ZERO;
    let steps = rig.enter(|world| world.overrides.request_steps.take()).unwrap_or_default();
    let apply =
        steps.windows(2).rfind(|pair| pair[1].0 == RequestStep::Apply).map(|pair| pair[1].1 - pair[0].1);
    ensure_eq("the apply phase of a trace", apply, Some(took)).map(|()| header.revision)
}
