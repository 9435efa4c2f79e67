//! The archive's feed beside a follower whose log generated leaders extend, overwrite and commit.
use detcd_archive::Timed;
use detcd_core::{Effect, Effects, Input, Moment, Replica, Span, StateUpdate};
use detcd_core_properties::state::entries;
use detcd_driver::{ArchiveFeed, ArchiveSettings, FeedWriter, Runtime as _, UploadBacklog};
use detcd_proto::{
    etcdserverpb::{InternalRaftRequest, PutRequest},
    raftpb::{Entry, Message, MessageType},
};
use detcd_runtime_sim::{Rng, Sim, founder};
use detcd_testkit::property::{Context, Stage, same};
use futures_util::FutureExt as _;

struct Follower {
    sim: Sim,
    replica: Replica,
    effects: Effects,
    writer: Option<FeedWriter>,
    /// The leader's log by index, with the times of arrival here.
    log: Vec<Timed>,
    commit: u64,
    leader_term: u64,
    entry_term: u64,
    /// The arrival times of appends that were cut. Their remaining entries may get a later time.
    cut_appends: Vec<u64>,
    /// The index and revision of each update that the feed got.
    updates: Vec<(u64, i64)>,
}

pub fn play(context: &mut Context) -> Result<(), String> {
    context.in_world(1, false, async |stage, rng| {
        let mut follower = Follower::boot(stage.bare_runtime().await);
        (0..rng.between(1, 5)).for_each(|_| follower.receive(rng));
        let (sim, started_ms) = (follower.sim.clone(), follower.now_ms());
        let (start_term, start_index) = (follower.entry_term, follower.log.len() as u64 - 1);
        let settings = ArchiveSettings {
            always: true,
            file_bytes: rng.between(500, 3_000),
            slice_entries: 1 + rng.index(4),
            ..ArchiveSettings::default()
        };
        let feed = follower.writer.insert(FeedWriter::new(&sim, &mut follower.replica, settings)).feed();
        let (is_woken, mut uploaded) = (|| feed.wait(&sim, None).now_or_never().is_some(), follower.commit);
        ensure!(is_woken(), "a new uploader is not woken");
        feed.mark_uploaded(uploaded, true);
        let mut checked = 0;
        for _ in 0..25 {
            stage.sleep_ms(5).await;
            let (before, commit) = (feed.backlog_after(uploaded), follower.commit);
            follower.receive(rng);
            let backlog = feed.backlog_after(uploaded);
            let is_overdue = matches!(backlog, UploadBacklog::DueAt(at) if at <= sim.now());
            same(
                format_args!("the wake-up from {before:?} to {backlog:?}"),
                is_woken(),
                backlog != before || is_overdue && follower.commit > commit,
            )?;
            same(
                "whether the archive lags",
                feed.status(sim.now() + Span(1)).lag > Span::ZERO,
                uploaded < follower.commit,
            )?;
            while let Some((file, _)) = feed.next_file_entries(checked) {
                for Timed { entry, time, is_late } in file {
                    checked += 1;
                    let sent = &follower.log[checked as usize];
                    same("the next entry", &entry, &sent.entry)?;
                    let pins_buffer = entry
                        .data
                        .iter()
                        .zip(&sent.entry.data)
                        .any(|(ours, theirs)| ours.as_ptr() == theirs.as_ptr());
                    ensure!(!pins_buffer, "the feed keeps the buffer of a message alive");
                    let is_recovered = sent.time == started_ms;
                    let is_exact = if is_recovered {
                        entry.term == start_term
                    } else {
                        !follower.cut_appends.contains(&sent.time)
                    };
                    let latest = if is_exact { sent.time } else { follower.now_ms() };
                    ensure!((sent.time..=latest).contains(&time), "{sent:?} gets the time {time}");
                    let looks_recovered = entry.term < start_term && entry.index <= start_index;
                    ensure!(
                        is_late == is_recovered || is_late && looks_recovered,
                        "{sent:?} is marked as late: {is_late}"
                    );
                }
            }
            same("the last entry of the feed", checked, follower.commit)?;
            if rng.permille(300) {
                uploaded = checked;
                feed.mark_uploaded(uploaded, true);
            }
        }
        follower.check_backlog_files(&feed, settings)?;
        // A snapshot skips entries, and the same update may have the entries that follow it.
        let mut jump = StateUpdate::clone(&follower.replica.last_update());
        jump.log_position.index += rng.between(2, 4);
        let last = Entry { index: jump.log_position.index, ..Entry::default() };
        jump.entries = rng.coin().then_some(last).into_iter().collect();
        let has_chain = rng.coin();
        if !has_chain {
            feed.leave_chain();
        }
        follower.writer.iter_mut().for_each(|writer| writer.publish(&sim, &jump, sim.now()));
        same(
            "backlog and wake-up after a snapshot",
            (feed.backlog_after(uploaded), is_woken()),
            (UploadBacklog::Evicted, has_chain),
        )
    })
}

impl Follower {
    fn boot(sim: Sim) -> Follower {
        let mut effects = Effects::default();
        let replica = Replica::boot(Stage::config(0, 2), None, 0, Moment(0), &mut effects);
        let (time, founding) = (sim.wall_nanos().div_ceil(1_000_000), replica.raft().entries().cloned());
        let log = [Entry::default()]
            .into_iter()
            .chain(founding)
            .map(|entry| Timed { entry, time, is_late: false })
            .collect();
        let mut follower = Follower {
            sim,
            replica,
            effects,
            writer: None,
            log,
            commit: 2,
            leader_term: 100,
            entry_term: 100,
            cut_appends: Vec::new(),
            updates: Vec::new(),
        };
        follower.run(Vec::new());
        follower
    }

    /// A file of a backlog ends with the first update after four times the usual size, and has that update's revision.
    fn check_backlog_files(&self, feed: &ArchiveFeed, settings: ArchiveSettings) -> Result<(), String> {
        // An entry takes between 240 and 250 bytes of the ring.
        let (entries_min, entries_max) = (4 * settings.file_bytes / 250, 4 * settings.file_bytes / 240 + 2);
        for &(after, _) in &self.updates {
            let Some((file, revision)) = feed.next_file_entries(after) else { continue };
            let last = after + file.len() as u64;
            ensure!(
                self.updates.contains(&(last, revision)),
                "no update has entry {last} and revision {revision}"
            );
            let is_long = self.updates.iter().any(|(index, _)| (after + entries_max..last).contains(index));
            let is_short = last < self.commit.min(after + entries_min);
            ensure!(!is_long && !is_short, "a file has {} entries, and {entries_min} fill it", file.len());
        }
        Ok(())
    }

    fn now_ms(&self) -> u64 {
        self.sim.wall_nanos().div_ceil(1_000_000)
    }

    fn receive(&mut self, rng: &mut Rng) {
        let (is_new_leader, time) = (rng.permille(300), self.now_ms());
        if is_new_leader {
            let kept = rng.between(self.commit + 1, self.log.len() as u64) as usize;
            self.cut_appends.extend(self.log.drain(kept..).map(|timed| timed.time));
            self.leader_term += 100;
            // The new leader may have entries of an unseen term, which is lower than that of the overwritten entries.
            let unseen = self.log[kept - 1].entry.term / 100 * 100 + 1 + self.leader_term / 100;
            self.entry_term = if rng.coin() { unseen } else { self.leader_term };
        }
        let Entry { index, term: log_term, .. } = self.log[self.log.len() - 1].entry;
        let last = index + rng.between(u64::from(log_term != self.entry_term), 3);
        let put = InternalRaftRequest {
            put: Some(PutRequest { key: "k".into(), ..Default::default() }),
            ..Default::default()
        };
        let entries = Vec::from_iter(
            (index + 1..=last)
                .map(|index| Entry { term: self.entry_term, ..entries::of_request(index, &put) }),
        );
        self.log.extend(entries.iter().map(|entry| Timed { entry: entry.clone(), time, is_late: false }));
        if rng.coin() {
            self.commit = rng.between(self.commit, last);
        }
        let (from, to, r#type) = (founder(1).id, self.replica.config().me.id.0, MessageType::MsgApp.into());
        let (term, commit) = (self.leader_term, self.commit);
        let message = Message {
            r#type,
            from: from.0,
            to,
            term,
            log_term,
            index,
            entries,
            commit,
            ..Message::default()
        };
        self.run(vec![Input::Receive { from, message: Box::new(message) }]);
    }

    /// Takes turns until the WAL is durable. The replica's clock stands still, so it never campaigns.
    fn run(&mut self, mut inputs: Vec<Input>) {
        loop {
            let wake = self.replica.turn(Moment(0), inputs.drain(..), &mut self.effects);
            self.writer.iter_mut().for_each(|writer| writer.after_turn(&self.sim, &self.replica));
            for effect in self.effects.drain() {
                match (effect, &mut self.writer) {
                    (Effect::Persist { upto, .. }, _) => inputs.push(Input::Persisted { upto }),
                    (Effect::Publish(update), Some(writer)) => {
                        self.updates.push((update.log_position.index, update.view.keyspace.revision()));
                        writer.publish(&self.sim, &update, self.sim.now())
                    }
                    _ => {}
                }
            }
            if inputs.is_empty() && wake != Some(Moment(0)) {
                return;
            }
        }
    }
}
