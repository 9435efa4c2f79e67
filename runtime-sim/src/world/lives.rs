//! Lives of members: how their processes start, pause and die.
use super::{Deferred, Life, Serve, Slot, Stop, Task, TransferLeadership, World};
use crate::{
    chance::Choice,
    clock::RunningClock,
    event::{Event, WorldEvent},
    fuse::{Effect, Fuse},
    net::Endpoint,
};
use detcd_core::{MemberId, Moment, store::CORRUPT_VALUE_MESSAGE};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::Waker,
};

/// A task that reads the clock more often than this in one poll is considered to be busy-waiting.
const CLOCK_READS_MAX: u64 = 1_000_000;

const NOT_RUNNING: u64 = u64::MAX;

impl Life {
    fn new(member: Slot, number: u64, is_metered: bool) -> Life {
        Life {
            member,
            number,
            alive: AtomicBool::new(true),
            mapped: Arc::new(()),
            shown_ns: AtomicU64::new(NOT_RUNNING),
            clock_reads: AtomicU64::new(0),
            clock_changes: AtomicU64::new(0),
            has_mail: AtomicBool::new(false),
            is_metered,
            tasks: AtomicU64::new(0),
        }
    }

    /// The cached time on the member's clock; `None` unless one of its tasks is being polled.
    pub(crate) fn shown(&self) -> Option<Moment> {
        let shown = self.shown_ns.load(Ordering::Relaxed);
        (shown != NOT_RUNNING).then_some(Moment(shown))
    }

    fn show(&self, now: Moment) {
        self.shown_ns.store(now.0, Ordering::Relaxed);
    }

    /// Clears the cached time, which is valid only during a poll.
    pub(super) fn rest(&self) {
        self.show(Moment(NOT_RUNNING));
    }

    /// The number of times that the member's clock was set.
    pub(crate) fn clock_changes(&self) -> u64 {
        self.clock_changes.load(Ordering::Relaxed)
    }

    pub(crate) fn has_mail(&self) -> bool {
        self.has_mail.load(Ordering::Relaxed)
    }

    /// Counts a read of the clock. True if the running task spins.
    pub(crate) fn spins_on_clock(&self) -> bool {
        let reads = self.clock_reads.load(Ordering::Relaxed) + 1;
        self.clock_reads.store(reads, Ordering::Relaxed);
        reads > CLOCK_READS_MAX
    }
}

impl World {
    /// Starts a member that is down.
    pub fn start(&mut self, member: Slot) {
        self.defer(Deferred::Boot(member));
    }

    /// Kills the process. Its effects stop immediately, before its tasks are dropped: code in `Drop` must not reach the
    /// disk.
    pub fn crash(&mut self, member: Slot) {
        if self.end_life(member, false) {
            self.members[member].disk.lose_process(self.generators.machine(Choice::LostWrites, member));
            self.observe(&WorldEvent::Died { member, power: false });
        }
    }

    /// Cuts the machine's power, whether or not the process runs.
    pub fn lose_power(&mut self, member: Slot) {
        self.end_life(member, true);
        let loss = self.members[member].disk.lose_power(self.generators.machine(Choice::LostWrites, member));
        self.record(&Event::PowerLoss {
            member,
            bytes: loss.bytes,
            torn: loss.torn,
            holed: loss.holed,
            names: loss.names,
        });
        self.count_many("disk: unsynced bytes lost", u64::from(loss.bytes > 0));
        self.count_many("disk: torn write", loss.torn);
        self.count_many("disk: sectors reordered", loss.holed);
        self.count_many("disk: truncate forgotten", loss.truncates);
        self.count_many("disk: name lost", loss.names);
        self.count_many("disk: rename lost", loss.renames);
        self.observe(&WorldEvent::Died { member, power: true });
    }

    /// Asks the member to shut down, which may take for ever.
    pub fn stop(&mut self, member: Slot) {
        let machine = &self.members[member];
        if let (Some(life), Some(stop)) = (machine.life.clone(), machine.stop.clone()) {
            self.record(&Event::Disk { member, what: "stops", name: "" });
            self.members[member].is_stopping = true;
            self.defer(Deferred::Stop(life, stop));
        }
    }

    /// Whether the member runs and has finished its boot.
    pub fn has_booted(&self, member: Slot) -> bool {
        self.members[member].serve.is_some()
    }

    pub fn is_stopping(&self, member: Slot) -> bool {
        self.is_up(member) && self.members[member].is_stopping
    }

    /// Asks every member to transfer leadership to this one; only the leader will.
    pub fn transfer_leadership(&mut self, to: Slot) {
        let target = self.members[to].id;
        for slot in 0..self.members.len() {
            let machine = &self.members[slot];
            if let (Some(life), Some(transfer)) = (machine.life.clone(), machine.transfer_leadership.clone())
            {
                self.defer(Deferred::TransferLeadership(life, transfer, target));
            }
        }
    }

    /// Pauses the process while time goes on, as SIGSTOP does.
    pub fn pause(&mut self, member: Slot) {
        let machine = &mut self.members[member];
        let Some(life) = &machine.life else { return };
        if !std::mem::replace(&mut machine.paused, true) {
            let life = life.clone();
            self.record(&Event::Paused { member });
            self.defer(Deferred::Pause(life));
        }
    }

    pub fn resume(&mut self, member: Slot) {
        let machine = &mut self.members[member];
        let Some(life) = &machine.life else { return };
        if std::mem::replace(&mut machine.paused, false) {
            let life = life.clone();
            self.record(&Event::Resumed { member });
            self.defer(Deferred::Resume(life));
        }
    }

    /// The member reports a fault that it cannot survive.
    pub(crate) fn halt(&mut self, life: &Life, why: &str) {
        if !self.is_alive(life) {
            return;
        }
        self.record(&Event::Halted { member: life.member, why });
        self.count("member: halted");
        self.observe(&WorldEvent::Halted { member: life.member, why });
        self.crash(life.member);
    }

    /// Simulates an I/O error on an mmapped page: halts the member if it holds any mapping.
    pub fn lose_mapped_page(&mut self, member: Slot) {
        if let Some(life) = self.members[member].life.clone()
            && Arc::strong_count(&life.mapped) > 1
        {
            self.count("disk: mapped page lost");
            self.halt(&life, "reading a mapped file: input/output error");
        }
    }

    pub(super) fn panicked(&mut self, member: Slot, life: u64, what: &str, place: &str) {
        if self.members[member].lives != life || self.members[member].life.is_none() {
            return;
        }
        if what.contains(CORRUPT_VALUE_MESSAGE)
            && self.disk(member).has_changed_pages()
            && let Some(life) = self.members[member].life.clone()
        {
            self.count("member: stopped at a changed page");
            return self.halt(&life, CORRUPT_VALUE_MESSAGE);
        }
        self.record(&Event::Panicked { member, what });
        let before = self.violations.len();
        self.report_violation("panic", format!("m{} {what}", member + 1));
        // Keep the source location out of the transcript: any edit of that file would change the digest.
        if let Some(violation) = self.violations.get_mut(before) {
            violation.text.push_str(place);
        }
        self.crash(member);
    }

    pub(crate) fn is_alive(&self, life: &Life) -> bool {
        life.alive.load(Ordering::Relaxed)
    }

    /// Whether the member has not booted again since this life.
    pub(super) fn is_latest(&self, life: &Life) -> bool {
        self.members[life.member].lives == life.number
    }

    /// Raises the poll budget, for plans that require a long wait. An exhausted budget stays exhausted.
    pub fn extend_budget(&mut self, polls: u64) {
        if self.budget > 0 {
            self.budget = self.budget.saturating_add(polls);
        }
    }

    /// Whether a task of this life may be polled. Takes the poll from the budget.
    pub(super) fn may_poll(&mut self, life: &Life, task: Task, waker: &Waker) -> bool {
        let machine = &self.members[life.member];
        if machine.lives != life.number || machine.life.is_none() {
            return false;
        }
        if self.budget == 0 {
            if !self.over {
                self.over = true;
                self.report_violation(
                    "event-budget",
                    "more happened than any sane run needs: a storm or a loop",
                );
            }
            return false;
        }
        if life.is_metered && !self.acquire_thread(life.member, task, waker) {
            return false;
        }
        self.budget -= 1;
        if task.thread != super::Thread::Worker || self.overrides.clock_read.is_none() {
            life.show(self.clock_of(life.member).read(self.now()));
        }
        life.clock_reads.store(0, Ordering::Relaxed);
        life.has_mail.store(self.members[life.member].endpoint.packets.has_news(), Ordering::Relaxed);
        true
    }

    pub(super) fn may_boot(&self, member: Slot) -> bool {
        let machine = &self.members[member];
        !self.over && !machine.has_failed_permanently && !machine.is_kept_down && machine.life.is_none()
    }

    pub(super) fn begin_life(&mut self, member: Slot) -> Arc<Life> {
        let machine = &mut self.members[member];
        machine.lives += 1;
        machine.paused = false;
        machine.is_stopping = false;
        let unread = std::mem::take(&mut machine.streams);
        let number = machine.lives;
        let life = Arc::new(Life::new(member, number, machine.record_ns.is_some()));
        machine.life = Some(life.clone());
        self.defer(Deferred::Drop(Box::new(unread)));
        self.replace_endpoint(member);
        self.reset_threads(member);
        self.record(&Event::Boot { member, life: number });
        self.observe(&WorldEvent::Booting { member });
        life
    }

    fn end_life(&mut self, member: Slot, power: bool) -> bool {
        let machine = &mut self.members[member];
        // Dropping these handlers may run code of the member, so it happens outside the lock.
        let held = (machine.serve.take(), machine.stop.take(), machine.transfer_leadership.take());
        machine.paused = false;
        self.defer(Deferred::Drop(Box::new(held)));
        let machine = &mut self.members[member];
        let Some(life) = machine.life.take() else { return false };
        life.alive.store(false, Ordering::Relaxed);
        life.rest();
        self.record(&Event::Died { member, power });
        self.defer(Deferred::Kill(life));
        self.close_endpoint(member);
        true
    }

    pub(crate) fn replace_endpoint(&mut self, member: Slot) -> Endpoint {
        let machine = &mut self.members[member];
        std::mem::replace(&mut machine.endpoint, Endpoint::new(machine.id, self.link_settings))
    }

    pub(crate) fn set_serve(&mut self, life: &Life, serve: Serve) {
        if self.is_alive(life) {
            self.members[life.member].serve = Some(serve);
        }
    }

    pub(crate) fn set_transfer_leadership(&mut self, life: &Life, transfer: TransferLeadership) {
        if self.is_alive(life) {
            self.members[life.member].transfer_leadership = Some(transfer);
        }
    }

    pub(crate) fn set_stop(&mut self, life: &Life, stop: Stop) {
        if self.is_alive(life) {
            self.members[life.member].stop = Some(stop);
        }
    }

    pub(crate) fn server_of(&self, member: Slot) -> Option<(Serve, Arc<Life>)> {
        let machine = &self.members[member];
        Some((machine.serve.clone()?, machine.life.clone()?))
    }

    pub fn clock_of(&self, member: Slot) -> &RunningClock {
        &self.members[member].clock
    }

    /// Changes a member's clock, and wakes the tasks that sleep by it.
    pub fn set_clock(&mut self, member: Slot, change: impl FnOnce(&mut RunningClock, u64)) {
        let now = self.now();
        let machine = &mut self.members[member];
        change(&mut machine.clock, now);
        if let Some(life) = &machine.life {
            life.clock_changes.fetch_add(1, Ordering::Relaxed);
            if life.shown().is_some() {
                life.show(machine.clock.read(now));
            }
        }
        self.timers.wake_all_of(member);
    }

    /// The member crashes and never starts again, as after the loss of its disk.
    pub fn fail_permanently(&mut self, member: Slot) {
        self.members[member].has_failed_permanently = true;
        self.crash(member);
    }

    pub fn has_failed_permanently(&self, member: Slot) -> bool {
        self.members[member].has_failed_permanently
    }

    /// Gives the machine to another member.
    ///
    /// # Panics
    /// If the machine runs.
    pub fn rename(&mut self, member: Slot, id: MemberId) {
        assert!(!self.is_up(member), "a running member keeps its id");
        let before = std::mem::replace(&mut self.members[member].id, id);
        if before != id {
            self.members[member].other_ids.push(before);
        }
    }

    /// Gives the machine an empty disk.
    ///
    /// # Panics
    /// If the machine runs.
    pub fn wipe(&mut self, member: Slot) {
        assert!(!self.is_up(member), "a running machine is not wiped");
        let before = std::mem::take(&mut self.members[member].disk);
        self.members[member].disk.knobs = before.knobs;
        self.members[member].disk.space.size = before.space.size;
        self.record(&Event::Disk { member, what: "wiped", name: "" });
        self.observe(&WorldEvent::Wiped { member });
    }

    /// Gives the machine a disk with these files, all of them durable.
    ///
    /// # Panics
    /// If the machine runs.
    pub fn replace_files(&mut self, member: Slot, files: BTreeMap<String, Vec<u8>>) {
        self.wipe(member);
        self.members[member].disk.fill(files);
    }

    /// Sets the peer URL of a machine.
    pub fn set_address(&mut self, member: Slot, address: String) {
        self.members[member].address = address;
    }

    /// Whether a dial to `url` reaches this machine. Routing is by member ID, so any URL does, except the machine's
    /// address with a suffix, which stands for a wrong port.
    pub(crate) fn listens_at(&self, member: Slot, url: &str) -> bool {
        let address = &self.members[member].address;
        address.is_empty() || url.strip_prefix(address).is_none_or(str::is_empty)
    }

    /// Routes an unknown member ID to the machine that has one of its `addresses`.
    pub(crate) fn learn_address(&mut self, id: MemberId, addresses: &[String]) {
        if self.slot_of(id).is_none()
            && let Some(machine) =
                self.members.iter_mut().find(|machine| addresses.contains(&machine.address))
        {
            machine.other_ids.push(id);
        }
    }

    /// While `down`, the member does not start.
    pub fn keep_down(&mut self, member: Slot, down: bool) {
        self.members[member].is_kept_down = down;
    }

    /// Handles a voluntary exit of the process, and increments the counter `counted`.
    pub(crate) fn exited(&mut self, life: &Life, counted: &'static str) {
        if self.is_alive(life) {
            self.count(counted);
            self.crash(life.member);
        }
    }

    /// Marks a running member that checkers no longer expect to respond or catch up. Invariants still apply to it.
    pub fn exclude(&mut self, member: Slot) {
        self.members[member].is_excluded = true;
    }

    pub fn is_excluded(&self, member: Slot) -> bool {
        self.members[member].is_excluded
    }

    /// Lets `skip` effects of this kind pass, then kills the member just before the next. With `power`, the machine
    /// loses power too.
    pub fn light_fuse(&mut self, member: Slot, effect: Effect, skip: u64, power: bool) {
        self.members[member].fuse = Some(Fuse { effect, left: skip, power });
    }

    pub fn put_out_fuse(&mut self, member: Slot) {
        self.members[member].fuse = None;
    }

    pub(super) fn burn_fuse(&mut self, what: &WorldEvent<'_>) {
        let Some((member, effect)) = Effect::of(what) else { return };
        let Some(fuse) = self.members[member].fuse.as_mut().filter(|fuse| fuse.effect == effect) else {
            return;
        };
        if fuse.left > 0 {
            fuse.left -= 1;
            return;
        }
        let power = fuse.power;
        self.members[member].fuse = None;
        self.count("process: died at an effect");
        self.record(&Event::Harness { line: "a fuse has burnt down" });
        if power {
            self.lose_power(member);
        } else {
            self.crash(member);
        }
    }

    pub(crate) fn draw_secret(&mut self, member: Slot) -> [u8; 32] {
        let mut secret = [0; 32];
        for eight in secret.chunks_exact_mut(8) {
            eight.copy_from_slice(&self.generators.machine(Choice::Secret, member).u64().to_le_bytes());
        }
        secret
    }

    pub(crate) fn draw_entropy(&mut self, member: Slot) -> u64 {
        self.generators.machine(Choice::Entropy, member).u64()
    }
}
