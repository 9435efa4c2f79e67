//! The kinds of faults, with their names and descriptions. `plan::draw` draws them, and `world::nemesis` injects them.
use super::{Field, Names};
use detcd_runtime_sim::{Slot, fuse::Effect, links::Weather};
use serde::{Deserialize, Serialize};
use std::fmt;

/// One fault with its parameters. A link is a pair of sender and receiver. A `place` picks a position among the bytes
/// that are on disk when the fault begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FaultKind {
    /// Processes crash and restart. Their machines keep running, so no written data is lost.
    Crash { members: Vec<Slot> },
    /// Machines lose power: unsynced data is lost, torn or reordered.
    PowerLoss { members: Vec<Slot>, extent: Extent },
    /// Processes are paused and resume without noticing, as in a frozen virtual machine.
    Pause { members: Vec<Slot> },
    /// Members are restarted `pause_ns` apart. One that does not shut down within `patience_ns` is killed.
    Restart { members: Vec<Slot>, pause_ns: u64, patience_ns: u64 },
    /// A member crashes repeatedly, also while it boots. `lives_ns` has the times between the crashes.
    RestartStorm { member: Slot, lives_ns: Vec<u64>, power: bool },
    /// A member crashes at an append, sync or message, after `skip` of them, counted from now or from a reboot.
    Fuse { member: Slot, effect: Effect, skip: u64, power: bool, from_boot: bool },
    /// These links are cut.
    Partition { shape: Shape, cuts: Vec<(Slot, Slot)> },
    /// All links lose, repeat and delay more messages.
    Weather { weather: Weather },
    /// A link goes up and down every few milliseconds, as with a bad switch port.
    Flapping { a: Slot, b: Slot, down_ns: u64, up_ns: u64 },
    /// Clogs the members' links one member at a time, then unclogs them in another order. Messages are not lost, but
    /// arrive late and in a burst. `of` is the cluster size.
    Swizzle { clogged: Vec<Slot>, unclogged: Vec<Slot>, of: usize },
    /// One link, or one direction of it, is much slower than the others.
    SlowLink { from: Slot, to: Slot, both_ways: bool, slowness_ns: u64 },
    /// A member's links carry only `window` messages at a time, and lose the others.
    FullBuffers { member: Slot, others: Vec<Slot>, window: u32, incoming: bool },
    /// One end of a connection notices that it is lost, the other goes on sending.
    HalfOpen { noticing: Slot, other: Slot },
    /// Everything that these links deliver during the fault is delivered again at its end, possibly in another term.
    Echo { links: Vec<(Slot, Slot)> },
    /// Messages between two members also reach a third one, as with a reused address. It must ignore them.
    Misrouted { from: Slot, to: Slot, stray: Slot },
    /// An operator transfers the leadership to a member that may crash at that moment.
    #[serde(rename = "Handover")]
    LeadershipTransfer { to: Slot, dies: bool },
    /// A monotonic clock jumps forward. None goes back: operating systems promise that, and members rely on it.
    StepForward { member: Slot, by_ns: u64 },
    /// A monotonic clock stands still. With `catches_up` it then jumps to the right time, as after a suspend.
    Freeze { member: Slot, catches_up: bool },
    /// A wall clock jumps either way.
    StepWall { member: Slot, by_ns: i64 },
    /// Every operation of a disk takes `slowness` times as long.
    SlowDisk { member: Slot, slowness: u64 },
    /// A disk finishes no operation.
    StuckDisk { member: Slot, for_ns: u64 },
    /// Some fsyncs fail and drop their dirty pages. With `stay_readable`, the pages can be read until the process dies.
    FailingSyncs { member: Slot, permille: u64, stay_readable: bool },
    /// The disk is `full`, or some of its writes fail.
    FailingWrites { member: Slot, full: bool, permille: u64 },
    /// Latent sector errors: a member cannot boot, and dies if it has mmapped a checkpoint.
    FailingReads { member: Slot, reboots: bool },
    /// A bit flips in a durable WAL entry.
    BitRot { member: Slot, place: u64 },
    /// The last record of a segment is written a second time, over an older entry.
    Misdirected { member: Slot, place: u64 },
    /// A bit flips in the newest checkpoint. The member must recover without losing data.
    ImageRot { member: Slot, place: u64 },
    /// A bit flips in every checkpoint. The member must fetch from the others what its log no longer has.
    ImagesRot { member: Slot, place: u64 },
    /// Checkpoints are on a separate disk, which is full.
    FullFolder { member: Slot },
    /// Another program fills a small disk, until only `leaves_bytes` are free.
    OtherProgram { member: Slot, leaves_bytes: u64 },
    /// A disk acknowledges fsyncs without persisting the data, like a write cache that ignores flushes. Then the power
    /// fails.
    LyingDisk { member: Slot },
    /// A bit flips in a field of this kind, and the member restarts. If it refuses to, the bit is corrected.
    FlippedBit { member: Slot, field: Field, place: u64 },
    /// This bit flips in each mmapped page of a member's checkpoints. The files stay intact.
    ChangedPages { member: Slot, bit: u64, reboots: bool },
}

/// How many machines lose power.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Extent {
    One,
    Some,
    All,
}

/// The shape of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shape {
    Halves,
    /// Two halves, and one member that is connected to both.
    Bridge,
    OneWay,
}

impl FaultKind {
    /// The name under which the fault is counted.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Crash { .. } => "crash",
            Self::PowerLoss { extent: Extent::One, .. } => "power loss of one",
            Self::PowerLoss { extent: Extent::Some, .. } => "power loss of some",
            Self::PowerLoss { extent: Extent::All, .. } => "power loss of all",
            Self::Pause { members } if members.len() == 1 => "pause",
            Self::Pause { .. } => "pause of all but one",
            Self::Restart { members, .. } if members.len() == 1 => "restart",
            Self::Restart { .. } => "rolling restart",
            Self::RestartStorm { .. } => "restart storm",
            Self::Fuse { effect: Effect::Append, .. } => "crash at an append",
            Self::Fuse { effect: Effect::Sync, .. } => "crash at a sync",
            Self::Fuse { effect: Effect::Send, .. } => "crash at a message",
            Self::Partition { shape: Shape::Halves, .. } => "partition",
            Self::Partition { shape: Shape::Bridge, .. } => "partition with a bridge",
            Self::Partition { shape: Shape::OneWay, .. } => "one-way cut",
            Self::Weather { .. } => "bad weather",
            Self::Flapping { .. } => "flapping link",
            Self::Swizzle { .. } => "swizzled clogging",
            Self::SlowLink { .. } => "slow link",
            Self::FullBuffers { .. } => "full buffers",
            Self::HalfOpen { .. } => "half-open peers",
            Self::Echo { .. } => "repeated burst",
            Self::Misrouted { .. } => "misrouted link",
            Self::LeadershipTransfer { .. } => "handover",
            Self::StepForward { .. } => "clock steps forward",
            Self::Freeze { catches_up: true, .. } => "clock freezes and catches up",
            Self::Freeze { .. } => "clock freezes",
            Self::StepWall { by_ns: ..0, .. } => "wall clock steps back",
            Self::StepWall { .. } => "wall clock steps forward",
            Self::SlowDisk { .. } => "slow disk",
            Self::StuckDisk { .. } => "stuck disk",
            Self::FailingSyncs { .. } => "failing syncs",
            Self::FailingWrites { full: true, .. } => "full disk",
            Self::FailingWrites { .. } => "failing writes",
            Self::FailingReads { .. } => "latent sector error",
            Self::BitRot { .. } => "bit rot",
            Self::Misdirected { .. } => "misdirected write",
            Self::ImageRot { .. } => "bit rot in a checkpoint",
            Self::ImagesRot { .. } => "bit rot in every checkpoint",
            Self::FullFolder { .. } => "full disk for checkpoints",
            Self::OtherProgram { .. } => "another program fills the disk",
            Self::LyingDisk { .. } => "lying disk",
            Self::FlippedBit { .. } => "flipped bit",
            Self::ChangedPages { .. } => "changed pages",
        }
    }

    /// The members that the fault involves. A plan is invalid if it lacks one of them.
    pub fn members(&self) -> Vec<Slot> {
        match self {
            Self::Crash { members }
            | Self::PowerLoss { members, .. }
            | Self::Pause { members }
            | Self::Restart { members, .. } => members.clone(),
            Self::Partition { cuts: links, .. } | Self::Echo { links } => {
                links.iter().flat_map(|&(from, to)| [from, to]).collect()
            }
            Self::Weather { .. } => Vec::new(),
            Self::Flapping { a, b, .. } => vec![*a, *b],
            Self::Swizzle { of, .. } => (0..*of).collect(),
            Self::SlowLink { from, to, .. } => vec![*from, *to],
            Self::FullBuffers { member, others, .. } => others.iter().copied().chain([*member]).collect(),
            Self::HalfOpen { noticing, other } => vec![*noticing, *other],
            Self::Misrouted { from, to, stray } => vec![*from, *to, *stray],
            Self::LeadershipTransfer { to, .. } => vec![*to],
            Self::RestartStorm { member, .. }
            | Self::Fuse { member, .. }
            | Self::OtherProgram { member, .. }
            | Self::StepForward { member, .. }
            | Self::Freeze { member, .. }
            | Self::StepWall { member, .. }
            | Self::SlowDisk { member, .. }
            | Self::StuckDisk { member, .. }
            | Self::FailingSyncs { member, .. }
            | Self::FailingWrites { member, .. }
            | Self::FailingReads { member, .. }
            | Self::BitRot { member, .. }
            | Self::Misdirected { member, .. }
            | Self::ImageRot { member, .. }
            | Self::ImagesRot { member, .. }
            | Self::FullFolder { member }
            | Self::FlippedBit { member, .. }
            | Self::ChangedPages { member, .. }
            | Self::LyingDisk { member } => vec![*member],
        }
    }
}

/// The parameters of the fault, without its name.
impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Crash { members } | Self::PowerLoss { members, .. } | Self::Pause { members } => {
                Names(members).fmt(f)
            }
            Self::Restart { members, pause_ns, .. } => {
                write!(f, "{}, one every {} ms", Names(members), pause_ns / 1_000_000)
            }
            Self::RestartStorm { member, lives_ns, power } => {
                let how = if *power { "power loss" } else { "crash" };
                write!(f, "m{}, a {how} after", member + 1)?;
                lives_ns.iter().try_for_each(|ns| write!(f, " {}", ns / 1_000))?;
                f.write_str(" us")
            }
            Self::Fuse { member, effect, skip, power, from_boot } => {
                let since = if *from_boot { " after a boot" } else { "" };
                let with = if *power { ", with its machine" } else { "" };
                // `{:#}` is the form that the digests of saved failures cover.
                let what = match effect {
                    _ if f.alternate() => &format!("{effect:?}"),
                    Effect::Append => "append number",
                    Effect::Sync => "fsync number",
                    Effect::Send => "message number",
                };
                write!(f, "m{} at {what} {}{since}{with}", member + 1, skip + 1)
            }
            Self::Partition { cuts, .. } => write_links(f, "from ", cuts),
            Self::Weather { weather } => weather.fmt(f),
            Self::Flapping { a, b, down_ns, up_ns } => {
                write!(
                    f,
                    "m{} and m{}, {} us down and {} us up",
                    a + 1,
                    b + 1,
                    down_ns / 1_000,
                    up_ns / 1_000
                )
            }
            Self::Swizzle { clogged, unclogged, .. } => {
                write!(f, "{}, then free {}", Names(clogged), Names(unclogged))
            }
            Self::SlowLink { from, to, both_ways, slowness_ns } => {
                let way = if *both_ways { "and back" } else { "only" };
                write!(f, "m{} to m{} {way}, {} ms more", from + 1, to + 1, slowness_ns / 1_000_000)
            }
            Self::FullBuffers { member, window, incoming, .. } => {
                let way = if *incoming { "to" } else { "from" };
                write!(f, "{way} m{}, {window} messages on each link", member + 1)
            }
            Self::HalfOpen { noticing, other } => {
                write!(f, "m{} and m{}, which does not notice", noticing + 1, other + 1)
            }
            Self::Echo { links } => write_links(f, "of ", links),
            Self::Misrouted { from, to, stray } => {
                write!(f, "m{} to m{} reaches m{} too", from + 1, to + 1, stray + 1)
            }
            Self::LeadershipTransfer { to, dies } => {
                write!(f, "to m{}{}", to + 1, if *dies { ", which dies" } else { "" })
            }
            Self::StepForward { member, by_ns } => write!(f, "m{}, by {} ms", member + 1, by_ns / 1_000_000),
            Self::Freeze { member, catches_up } => {
                let then = if *catches_up { "catches up" } else { "goes on from there" };
                write!(f, "m{}, then it {then}", member + 1)
            }
            Self::StepWall { member, by_ns } => write!(f, "m{}, by {} ms", member + 1, by_ns / 1_000_000),
            Self::SlowDisk { member, slowness } => write!(f, "m{}, {slowness} times as slow", member + 1),
            Self::StuckDisk { member, for_ns } => write!(f, "m{}, for {} ms", member + 1, for_ns / 1_000_000),
            Self::FailingSyncs { member, permille, stay_readable } => {
                let readable = if *stay_readable { ", what they drop can still be read" } else { "" };
                write!(f, "m{}, {permille} in 1000{readable}", member + 1)
            }
            Self::FailingWrites { member, full: false, permille } => {
                write!(f, "m{}, {permille} in 1000", member + 1)
            }
            Self::FailingReads { member, reboots: true }
            | Self::ChangedPages { member, reboots: true, .. } => {
                write!(f, "m{}, which boots again", member + 1)
            }
            Self::OtherProgram { member, leaves_bytes } => {
                write!(f, "m{}, all but {leaves_bytes} bytes", member + 1)
            }
            Self::FlippedBit { member, field, .. } => write!(f, "m{}, {}", member + 1, field.name()),
            Self::FailingWrites { member, .. }
            | Self::FailingReads { member, .. }
            | Self::BitRot { member, .. }
            | Self::Misdirected { member, .. }
            | Self::ImageRot { member, .. }
            | Self::ImagesRot { member, .. }
            | Self::FullFolder { member }
            | Self::ChangedPages { member, .. }
            | Self::LyingDisk { member } => write!(f, "m{}", member + 1),
        }
    }
}

fn write_links(f: &mut fmt::Formatter<'_>, prefix: &str, links: &[(Slot, Slot)]) -> fmt::Result {
    for (i, (from, to)) in links.iter().enumerate() {
        write!(f, "{}m{} to m{}", if i == 0 { prefix } else { ", " }, from + 1, to + 1)?;
    }
    Ok(())
}
