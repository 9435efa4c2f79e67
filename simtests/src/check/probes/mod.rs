//! Probes count events that a good run should contain: a simulator that never sees a log being truncated does not test
//! truncation. The summary shows them, and those that are missing.
//!
//! All are observed from outside: on the wire, on the disk, in log lines, and by clients.
mod clients;
mod disk;
mod notes;
pub mod together;
mod wire;

pub use clients::ClientProbes;

use detcd_runtime_sim::observer;
use detcd_testkit::wal::is_log;

pub struct Probes {
    wire: wire::Wire,
    disk: disk::Disks,
}

impl Probes {
    /// `max_inflight_messages` is the most appends that a leader may have in flight to one member.
    pub fn new(members: usize, max_inflight_messages: usize) -> Probes {
        Probes { wire: wire::Wire::new(members, max_inflight_messages), disk: disk::Disks::new(members) }
    }
}

observer! {
    impl Observer for Probes (&mut self, world) {
        Sending { from, to, message } => { self.wire.sending(from, to, message, world) }
        Delivering { from, to, message } => { self.wire.delivering(from, to, message, world) }
        Noted { line, .. } => { notes::noted(line, world) }
        Appending { member, name, bytes } if is_log(name) => {
            self.disk.appending(member, name, bytes, world);
        }
        SyncIssued { member } => { self.disk.syncs(member, true) }
        Synced { member, .. } => { self.disk.syncs(member, false) }
        SyncFailed { member } => {
            self.disk.syncs(member, false);
            world.count("seen: a member is told that its sync failed");
        }
        Truncated { .. } => { world.count("seen: the end of a log is cut off") }
        Booting { member } => {
            self.wire.booting(member);
            self.disk.booting(member, world);
        }
        Died { member, power } => {
            self.wire.died(member, world);
            self.disk.died(member, power, world);
        }
        Halted { .. } => { world.count("seen: a member gives up") }
        Answering { write: true, .. } => { world.count("seen: a write is answered") }
    }
}
