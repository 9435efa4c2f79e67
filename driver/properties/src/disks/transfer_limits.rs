//! Connects a snapshot sender to a receiver without members, to reach limits that a member meets only with gigabytes.
use super::{
    bench::{MEMBER, PEER},
    data::{self, Writes},
    peer::{TERM, message},
    transfers::INDEX,
};
use detcd_core::{Input, Limits, SnapshotSendResult, Span, checkpoint::MemberFiles};
use detcd_driver::{
    Budgets, Net as _, Runtime as _,
    observe::meters::{Direction, Meters},
    snapshot_transfer::{Receiver, Sender, SenderCommand},
    sync::{latch::Latch, mailbox::Mailbox},
};
use detcd_proto::raftpb::{Message, MessageType, Snapshot, SnapshotMetadata};
use detcd_runtime_sim::{Latency, Sim, founder, links::Weather};
use detcd_testkit::{
    property::{Context, Stage, same},
    shared::Shared,
};
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
};

const PIECE_BYTES: usize = 1024;
const PIECE_TIMEOUT_MS: u64 = 1000;
const INSTALL_TIMEOUT_MS: u64 = 2000;
/// The sender's pause after a piece that had to wait long. All else in a transfer takes a fraction of it.
const PAUSE_MS: u64 = 20;

/// The receiver begins late, so the sender is blocked in the middle of the image when the conditions change.
#[derive(Debug)]
struct Case {
    image_bytes: usize,
    bytes_max: usize,
    stall_ms: u64,
    /// The sender's disk needs the space of the pages that the view pins.
    needs_space: bool,
    sender_stops: bool,
}

pub fn play(context: &mut Context) -> Result<(), String> {
    context.in_world(2, false, async |stage, rng| {
        // More pieces than the connection buffers.
        let MemberFiles { view, mut log_position, .. } =
            Writes::generate(1 + rng.index(3), PIECE_BYTES).restore(2);
        (log_position.index, log_position.term) = (INDEX, TERM);
        let image = data::image(&view, &log_position).to_vec();
        let image_bytes = image.len();
        let case = Case {
            image_bytes,
            bytes_max: image_bytes - rng.pick(&[0, 0, 0, 0, 1, 8 * PIECE_BYTES]),
            stall_ms: PIECE_TIMEOUT_MS / 10 * rng.pick(&[1, 2, 5, 9, 11]),
            needs_space: rng.below(4) == 0,
            sender_stops: rng.below(8) == 0,
        };
        case.check(stage, view, log_position.metadata(), image)
            .await
            .map_err(|why| format!("{why} ({case:?})"))
    })
}

/// Returns the runtimes of the sender and of the receiver.
async fn connect(stage: &Stage) -> [Sim; 2] {
    let (booted, fast) = (Shared::new(BTreeMap::new()), Latency::new(5, 40, 0, 1));
    stage.handle.enter(|world| {
        let booted = booted.clone();
        world.is_calm = true;
        world.links.set_weather(Weather { latency: fast, ..Weather::FINE });

        world.set_boot(Arc::new(move |sim| {
            booted.lock().insert(sim.member(), sim);
            Box::pin(async { Ok(()) })
        }));
        for slot in [MEMBER, PEER] {
            let knobs = &mut world.disk_mut(slot).knobs;
            [knobs.append, knobs.sync, knobs.answer] = [fast; 3];
            world.start(slot);
        }
    });
    while booted.with(|booted| booted.len()) < 2 {
        stage.sleep_ms(1).await;
    }
    [(PEER, MEMBER), (MEMBER, PEER)].map(|(slot, other)| {
        let sim = booted.lock().remove(&slot).expect("both have booted");
        sim.net().set_peers(&[founder(other)], &[]);
        sim
    })
}

impl Case {
    async fn check(
        &self,
        stage: &Stage,
        view: detcd_core::View,
        metadata: SnapshotMetadata,
        image: Vec<u8>,
    ) -> Result<(), String> {
        let snapshot = Snapshot { metadata, ..Snapshot::default() };

        let (sender, receiver) = self.endpoints(connect(stage).await);
        let message = Box::new(Message { snapshot: Some(snapshot), ..message(MessageType::MsgSnap, TERM) });
        sender.work.push_completion(SenderCommand::Send {
            to: receiver.me,
            message,
            view: Some(Box::new(view)),
        });
        sender.rt.spawn("sender", sender.clone().run());

        stage.sleep_ms(self.stall_ms).await;
        let outgoing = sender.meters.snapshots(Direction::Outgoing, receiver.me);
        let times_out = self.stall_ms > PIECE_TIMEOUT_MS;
        same("transfers after the stall", outgoing.inflight.get(), u64::from(!times_out))?;
        sender.budgets.needs_pinned_space.store(self.needs_space, Relaxed);
        if self.sender_stops {
            sender.stopping.open();
        }
        receiver.rt.spawn("receiver", receiver.clone().run());
        stage.sleep_ms(PAUSE_MS - 1).await;
        same("snapshots that arrive without a pause after the stall", receiver.inbox.len(), 0)?;

        stage.sleep_ms(PAUSE_MS).await;
        let arrives =
            !(times_out || self.sender_stops || self.needs_space || self.image_bytes > self.bytes_max);
        let stored = || Vec::from_iter(stage.handle.enter(|world| world.disk(MEMBER).files()).into_values());
        same("snapshots that arrive", receiver.inbox.len(), usize::from(arrives))?;
        same("transfers that await an ack", outgoing.inflight.get(), u64::from(arrives))?;
        ensure!(stored().iter().all(|file| file.len() <= self.bytes_max), "the receiver exceeds its limit");

        // No core installs the snapshot, so even a complete transfer fails in the end.
        stage.sleep_ms(INSTALL_TIMEOUT_MS).await;
        ensure!(
            stored() == Vec::from_iter(arrives.then_some(image)),
            "the receiver is left with wrong files"
        );
        let fails = times_out || !self.sender_stops;
        let report = sender.inbox.pop_if(|input| {
            matches!(input, Input::CheckpointSent { index: INDEX, shipment: SnapshotSendResult::Failed, .. })
        });
        same(
            "the report of a failure, and other reports",
            (report.is_some(), sender.inbox.len()),
            (fails, 0),
        )?;
        let incoming = receiver.meters.snapshots(Direction::Incoming, founder(PEER).id);
        same(
            "complete, failed and open transfers of sender and receiver",
            [outgoing, incoming]
                .map(|meter| [meter.succeeded.get(), meter.failed.get(), meter.inflight.get()]),
            [[0, fails.into(), 0], [arrives.into(), (!arrives).into(), 0]],
        )
    }

    fn endpoints(&self, [source, target]: [Sim; 2]) -> (Sender<Sim>, Receiver<Sim>) {
        let limits = Limits::default().with(|it| {
            it.snapshots.piece_bytes = PIECE_BYTES;
            it.snapshots.piece_timeout = Span::millis(PIECE_TIMEOUT_MS);
            it.snapshots.install_timeout = Span::millis(INSTALL_TIMEOUT_MS);
            it.snapshots.resume_timeout = Span::millis(5);
            it.snapshots.partial_ttl = Span::millis(INSTALL_TIMEOUT_MS / 2);
        });
        let meters = Arc::new(Meters::default());
        let sender = Sender {
            rt: source,
            work: Mailbox::bounded(4),
            inbox: Mailbox::bounded(4),
            stopping: Latch::default(),
            meters: meters.clone(),
            limits,
            budgets: Arc::new(Budgets::new(&Stage::config(PEER, 2))),
        };
        let receiver = Receiver {
            rt: target,
            inbox: Mailbox::bounded(4),
            stopping: Latch::default(),
            meters,
            budgets: Arc::default(),
            received_snapshots: Default::default(),
            me: founder(MEMBER).id,
            bytes_max: self.bytes_max as u64,
            limits,
            inbound_streams: Default::default(),
        };
        (sender, receiver)
    }
}
