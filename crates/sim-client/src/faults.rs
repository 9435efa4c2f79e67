//! Faults during a run: which ones, how often, and what each of them does.
use crate::{journal::Journal, network::Network};
use detcd_runtime_sim::{Concern, Rng, Slot, World};
use std::{fmt, time::Duration};

/// A kind of fault. Each involves one member or one client, so a quorum of three members remains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// A member crashes and restarts. Its machine may lose power, and with it all data that was not synced.
    Crash,
    /// A member's process stands still, as after SIGSTOP.
    Pause,
    /// A member is cut off from its peers and clients, or from clients only; or a client is cut off from all members.
    Partition,
    /// A member's disk takes up to a thousand times as long.
    SlowDisk,
    /// Members carry out requests, and connections break before the answers arrive.
    LostAnswers,
    /// The leader transfers its leadership to another member.
    LeaderChange,
}

impl Fault {
    const ALL: [Fault; 6] = [
        Fault::Crash,
        Fault::Pause,
        Fault::Partition,
        Fault::SlowDisk,
        Fault::LostAnswers,
        Fault::LeaderChange,
    ];
}

/// The faults of a run. The seed determines their order, times and victims.
#[derive(Clone, Debug)]
pub struct Faults {
    kinds: Vec<Fault>,
    every: Duration,
}

impl Faults {
    pub fn none() -> Faults {
        Faults::only([])
    }

    pub fn all() -> Faults {
        Faults::only(Fault::ALL)
    }

    pub fn only(kinds: impl IntoIterator<Item = Fault>) -> Faults {
        Faults { kinds: kinds.into_iter().collect(), every: Duration::from_secs(2) }
    }

    /// The average time between the end of a fault and the next one; 2 s by default.
    pub fn every(mut self, pause: Duration) -> Faults {
        self.every = pause;
        self
    }
}

/// A fault with its victim.
#[derive(Clone, Copy)]
enum Action {
    Crash(Slot),
    LosePower(Slot),
    Pause(Slot),
    Isolate(Slot),
    CutFromClients(Slot),
    CutClient(usize),
    SlowDisk(Slot, u64),
    LoseAnswers(u64),
    Lead(Slot),
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Action::Crash(member) => write!(f, "m{} crashes", member + 1),
            Action::LosePower(member) => write!(f, "m{} loses its power", member + 1),
            Action::Pause(member) => write!(f, "m{} stands still", member + 1),
            Action::Isolate(member) => write!(f, "m{} is cut off from peers and clients", member + 1),
            Action::CutFromClients(member) => write!(f, "m{} is cut off from clients", member + 1),
            Action::CutClient(client) => write!(f, "client {} is cut off from all members", client + 1),
            Action::SlowDisk(member, times) => {
                write!(f, "m{} has a disk that is {times} times as slow", member + 1)
            }
            Action::LoseAnswers(permille) => write!(f, "{permille} of 1000 answers are lost"),
            Action::Lead(member) => write!(f, "m{} is asked to lead", member + 1),
        }
    }
}

impl Action {
    fn draw(kind: Fault, rng: &mut Rng, network: &Network) -> Action {
        // Most mistakes need a fault of the leader.
        let leader = network.leader().filter(|_| rng.coin());
        let member = rng.index(network.members());
        let victim = leader.unwrap_or(member);
        match kind {
            Fault::Crash if rng.coin() => Action::LosePower(victim),
            Fault::Crash => Action::Crash(victim),
            Fault::Pause => Action::Pause(victim),
            Fault::Partition => match (rng.weighted(&[3, 1, 4]), network.clients()) {
                (0, _) => Action::Isolate(victim),
                (1, _) | (_, 0) => Action::CutFromClients(victim),
                (_, clients) => Action::CutClient(rng.index(clients)),
            },
            Fault::SlowDisk => Action::SlowDisk(victim, *rng.pick(&[30, 200, 1000])),
            Fault::LostAnswers => Action::LoseAnswers(rng.between(50, 500)),
            Fault::LeaderChange => Action::Lead(member),
        }
    }

    fn begin(self, network: &Network) {
        let enter = |action: &dyn Fn(&mut World)| network.handle().enter(|world| action(world));
        match self {
            Action::Crash(member) => enter(&|world| world.crash(member)),
            Action::LosePower(member) => enter(&|world| world.lose_power(member)),
            Action::Pause(member) => enter(&|world| world.pause(member)),
            Action::Isolate(member) => {
                network.cut_member(member);
                enter(&|world| world.isolate(member));
            }
            Action::CutFromClients(member) => network.cut_member(member),
            Action::CutClient(client) => network.cut_client(client),
            Action::SlowDisk(member, times) => {
                enter(&|world| world.disk_mut(member).knobs.slowness = times);
            }
            Action::LoseAnswers(permille) => network.lose_answers(permille),
            Action::Lead(member) => enter(&|world| world.transfer_leadership(member)),
        }
    }

    fn end(self, network: &Network) {
        let enter = |action: &dyn Fn(&mut World)| network.handle().enter(|world| action(world));
        match self {
            Action::Crash(member) | Action::LosePower(member) => enter(&|world| world.start(member)),
            Action::Pause(member) => enter(&|world| world.resume(member)),
            Action::Isolate(member) => {
                network.mend_member(member);
                enter(&|world| world.reconnect(member));
            }
            Action::CutFromClients(member) => network.mend_member(member),
            Action::CutClient(client) => network.mend_client(client),
            Action::SlowDisk(member, _) => {
                enter(&|world| world.disk_mut(member).knobs.slowness = 1);
            }
            Action::LoseAnswers(_) => network.lose_answers(0),
            Action::Lead(_) => {}
        }
    }
}

/// Draws the duration of a fault: mostly short, sometimes longer than a lease.
fn duration_ns(rng: &mut Rng) -> u64 {
    let (low_ms, high_ms) = *rng.pick(&[(100, 1_000), (100, 1_000), (1_000, 4_000), (4_000, 15_000)]);
    rng.between(low_ms, high_ms) * 1_000_000
}

/// Begins and ends one fault after another, until everything is healed.
pub(crate) async fn inject(faults: Faults, seed: u64, network: Network, journal: Journal) {
    let mut rng = Rng::new(seed, Concern::Faults);
    // Without a pause, faults that take no time would stop the clock.
    let every_ns = u64::try_from(faults.every.as_nanos()).unwrap_or(u64::MAX).clamp(1_000_000, u64::MAX / 4);
    while !faults.kinds.is_empty() {
        network.handle().sleep(rng.between(every_ns / 2, every_ns * 3 / 2)).await;
        if network.is_calm() {
            return;
        }
        let kind = *rng.pick(&faults.kinds);
        let action = Action::draw(kind, &mut rng, &network);
        let lasting_ns = if matches!(action, Action::Lead(_)) { 0 } else { duration_ns(&mut rng) };
        let now = network.handle().now();
        if lasting_ns > 0 {
            journal.note(now, format_args!("{action}, for {} ms", lasting_ns / 1_000_000));
        } else {
            journal.note(now, action);
        }
        action.begin(&network);
        network.handle().sleep(lasting_ns).await;
        if network.is_calm() {
            return;
        }
        action.end(&network);
    }
}
