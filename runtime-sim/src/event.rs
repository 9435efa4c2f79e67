//! Everything that can happen, in two forms: an [`Event`] is a line of the transcript; a [`WorldEvent`] is shown to
//! observers, who may still prevent it.
use crate::Milestone;
use detcd_core::{Replica, raft::trace::Step};
use detcd_proto::raftpb;
use serde::{Deserialize, Serialize};
use std::fmt;

/// One line of the transcript. Members are slots, counted from 0 and printed from m1.
///
/// `S` is `&str` while the event is recorded and hashed, and `String` where it is kept. The digest depends on the order
/// of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "snake_case")]
pub enum Event<S> {
    Boot {
        member: usize,
        life: u64,
    },
    /// The process died; with `power`, because its machine lost power.
    Died {
        member: usize,
        power: bool,
    },
    PowerLoss {
        member: usize,
        bytes: u64,
        torn: u64,
        holed: u64,
        names: u64,
    },
    Halted {
        member: usize,
        why: S,
    },
    Panicked {
        member: usize,
        what: S,
    },
    Paused {
        member: usize,
    },
    Resumed {
        member: usize,
    },
    Send {
        from: usize,
        to: usize,
        kind: i32,
        term: u64,
        index: u64,
        bytes: u64,
        #[serde(with = "hex")]
        sum: u64,
    },
    /// A message was lost.
    Drop {
        from: usize,
        to: usize,
        why: S,
    },
    Deliver {
        from: usize,
        to: usize,
        kind: i32,
        #[serde(with = "hex")]
        sum: u64,
    },
    Link {
        from: usize,
        to: usize,
        up: bool,
    },
    Append {
        member: usize,
        file: usize,
        bytes: u64,
        #[serde(with = "hex")]
        sum: u64,
    },
    Sync {
        member: usize,
        file: usize,
        ok: bool,
    },
    Disk {
        member: usize,
        what: S,
        name: S,
    },
    Note {
        member: usize,
        line: S,
    },
    Client {
        client: usize,
        line: S,
    },
    /// The nemesis or a checker did something.
    #[serde(rename = "story")]
    Harness {
        line: S,
    },
}

impl<S: AsRef<str>> Event<S> {
    pub fn borrowed(&self) -> Event<&str> {
        self.map(AsRef::as_ref)
    }

    pub fn owned(&self) -> Event<String> {
        self.map(|text| text.as_ref().to_owned())
    }

    fn map<'a, T>(&'a self, text: impl Fn(&'a S) -> T) -> Event<T> {
        match *self {
            Event::Boot { member, life } => Event::Boot { member, life },
            Event::Died { member, power } => Event::Died { member, power },
            Event::PowerLoss { member, bytes, torn, holed, names } => {
                Event::PowerLoss { member, bytes, torn, holed, names }
            }
            Event::Halted { member, ref why } => Event::Halted { member, why: text(why) },
            Event::Panicked { member, ref what } => Event::Panicked { member, what: text(what) },
            Event::Paused { member } => Event::Paused { member },
            Event::Resumed { member } => Event::Resumed { member },
            Event::Send { from, to, kind, term, index, bytes, sum } => {
                Event::Send { from, to, kind, term, index, bytes, sum }
            }
            Event::Drop { from, to, ref why } => Event::Drop { from, to, why: text(why) },
            Event::Deliver { from, to, kind, sum } => Event::Deliver { from, to, kind, sum },
            Event::Link { from, to, up } => Event::Link { from, to, up },
            Event::Append { member, file, bytes, sum } => Event::Append { member, file, bytes, sum },
            Event::Sync { member, file, ok } => Event::Sync { member, file, ok },
            Event::Disk { member, ref what, ref name } => {
                Event::Disk { member, what: text(what), name: text(name) }
            }
            Event::Note { member, ref line } => Event::Note { member, line: text(line) },
            Event::Client { client, ref line } => Event::Client { client, line: text(line) },
            Event::Harness { ref line } => Event::Harness { line: text(line) },
        }
    }
}

/// Serializes checksums as hex strings: many JSON readers lose digits of 64-bit numbers.
mod hex {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub fn serialize<S: Serializer>(sum: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format!("{sum:016x}"))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
        let text = String::deserialize(deserializer)?;
        u64::from_str_radix(&text, 16).map_err(D::Error::custom)
    }
}

impl<S: AsRef<str>> fmt::Display for Event<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.borrowed() {
            Event::Boot { member, life } => write!(f, "{} boots, life {life}", M(member)),
            Event::Died { member, power: false } => write!(f, "{} dies", M(member)),
            Event::Died { member, power: true } => write!(f, "{} dies with its machine", M(member)),
            Event::PowerLoss { member, bytes, torn, holed, names } => write!(
                f,
                "{} lost unsynced: {bytes} bytes, {torn} files torn, {holed} with holes, {names} names",
                M(member)
            ),
            Event::Halted { member, why } => write!(f, "{} halts: {why}", M(member)),
            Event::Panicked { member, what } => write!(f, "{} panics: {what}", M(member)),
            Event::Paused { member } => write!(f, "{} stands still", M(member)),
            Event::Resumed { member } => write!(f, "{} goes on", M(member)),
            Event::Send { from, to, kind, term, index, bytes, sum } => write!(
                f,
                "{} > {} {} term={term} index={index} bytes={bytes} sum={sum:016x}",
                M(from),
                M(to),
                kind_name(kind)
            ),
            Event::Drop { from, to, why } => write!(f, "{} x {} {why}", M(from), M(to)),
            Event::Deliver { from, to, kind, sum } => {
                write!(f, "{} < {} {} sum={sum:016x}", M(to), M(from), kind_name(kind))
            }
            Event::Link { from, to, up } => {
                write!(f, "{} - {} link {}", M(from), M(to), if up { "up" } else { "down" })
            }
            Event::Append { member, file, bytes, sum } => {
                write!(f, "{} append file={file} bytes={bytes} sum={sum:016x}", M(member))
            }
            Event::Sync { member, file, ok } => {
                write!(f, "{} sync file={file} {}", M(member), if ok { "ok" } else { "failed" })
            }
            Event::Disk { member, what, name } => write!(f, "{} {what} {name}", M(member)),
            Event::Note { member, line } => write!(f, "{} note {line}", M(member)),
            Event::Client { client, line } => write!(f, "c{client} {line}"),
            Event::Harness { line } => write!(f, "-- {line}"),
        }
    }
}

struct M(usize);

impl fmt::Display for M {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{}", self.0 + 1)
    }
}

pub fn kind_name(kind: i32) -> &'static str {
    raftpb::MessageType::try_from(kind).map_or("Msg?", |kind| kind.as_str_name())
}

/// Something that a member or its world is about to do. An observer that crashes the member prevents it, except where
/// the variant says that it is done.
#[derive(Clone, Copy, Debug)]
pub enum WorldEvent<'a> {
    Booting {
        member: usize,
    },
    /// The harness has read the member's applied index.
    Looked {
        member: usize,
        applied: u64,
    },
    /// The machine has an empty disk now, and runs another member from now on.
    Wiped {
        member: usize,
    },
    /// The process is dead; with `power`, its disk has lost unsynced data.
    Died {
        member: usize,
        power: bool,
    },
    Halted {
        member: usize,
        why: &'a str,
    },
    Sending {
        from: usize,
        to: usize,
        message: &'a raftpb::Message,
    },
    Delivering {
        from: usize,
        to: usize,
        message: &'a raftpb::Message,
    },
    Appending {
        member: usize,
        name: &'a str,
        bytes: &'a [u8],
    },
    /// Pages of a backend were written from `offset` on, and are not synced yet.
    PagesWritten {
        member: usize,
        name: &'a str,
        offset: u64,
    },
    /// A WAL segment was truncated to repair a torn write, and not synced yet.
    Truncated {
        member: usize,
    },
    /// A file was renamed to `name`. The rename is not durable yet.
    Renamed {
        member: usize,
        name: &'a str,
    },
    /// A file was removed. The removal is not durable yet.
    Removed {
        member: usize,
        name: &'a str,
    },
    SyncIssued {
        member: usize,
    },
    /// The file is durable, but fsync has not returned yet.
    Synced {
        member: usize,
        name: &'a str,
    },
    SyncFailed {
        member: usize,
    },
    /// A directory's entries are durable, but fsync has not returned yet.
    FolderSynced {
        member: usize,
        folder: &'a str,
    },
    Answering {
        member: usize,
        write: bool,
        /// The member's applied index.
        applied: u64,
    },
    /// The member has applied a compaction, and is about to answer the client.
    Compacted {
        member: usize,
    },
    Noted {
        member: usize,
        line: &'a str,
    },
    /// The member has renewed a lease, and is about to answer the client.
    Renewed {
        member: usize,
        lease: i64,
    },
    /// The member took a turn, with these Raft steps. Its effects have not been executed yet. Only with
    /// [`World::traces_raft`](crate::World::traces_raft).
    Stepped {
        member: usize,
        steps: &'a [Step],
    },
    /// A turn reached a milestone of a read or a membership change. Observers must not intervene.
    Reached {
        member: usize,
        milestone: Milestone<'a>,
        replica: &'a Replica,
    },
    /// A task has done this work in one poll. Only for members with
    /// [`World::set_work_cost`](crate::World::set_work_cost).
    Worked {
        member: usize,
        task: crate::Task,
        work: detcd_core::meter::Work,
        /// The task runs on a worker thread, and the task that spawned it has ended.
        is_orphan: bool,
    },
}

macro_rules! kinds {
    ($($kind:ident)*) => {
        /// A kind of [`WorldEvent`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Kind {
            $($kind),*
        }

        impl Kind {
            pub const ALL: &'static [Kind] = &[$(Kind::$kind),*];
        }

        impl WorldEvent<'_> {
            pub fn kind(&self) -> Kind {
                match self {
                    $(WorldEvent::$kind { .. } => Kind::$kind),*
                }
            }
        }
    };
}

kinds! {
    Booting Looked Wiped Died Halted
    Sending Delivering
    Appending PagesWritten Truncated Renamed Removed SyncIssued Synced SyncFailed FolderSynced
    Answering Compacted Noted Renewed Stepped Reached Worked
}
