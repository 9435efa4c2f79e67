//! A run: members, an application and faults from a seed; the report of a failure, and its replay.
use crate::{
    cluster::Cluster,
    faults::{Faults, inject},
    journal::{Journal, Seconds},
    network::Network,
    witness::Requests,
};
use detcd_core::{ClusterId, Config, Member};
use detcd_runtime_sim::{
    Concern, HAS_MADSIM, Keep, Nodes, Rng, Setup, Slot, WorldHandle, clock::Clock, founder, links::Weather,
    observer, oneshot, panic_text, peer_url, perform,
};
use futures_util::FutureExt as _;
use std::{
    env, fmt,
    future::Future,
    panic::AssertUnwindSafe,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::Duration,
};

/// The variable that selects one seed of [`Simulation::seeds`].
const SEED: &str = "DETCD_SEED";

const MEMBERS_MAX: usize = 9;

/// Simulated time that members have to start.
const START_NS: u64 = 60_000_000_000;

/// How often a run looks for faults of the members themselves.
const CHECK_NS: u64 = 50_000_000;

/// The time after which a member that stopped by itself starts again.
const RESTART_NS: u64 = 500_000_000;

const FINDINGS_SHOWN: usize = 3;

const NO_MADSIM: &str = "this build cannot simulate, because it lacks `--cfg madsim`. Run: \
    RUSTFLAGS='--cfg madsim' cargo test --target-dir target/sim";

/// Runs an application on madsim, with members of detcd.
#[derive(Clone, Debug)]
pub struct Simulation {
    seed: u64,
    members: usize,
    faults: Faults,
    time_limit: Duration,
}

impl Simulation {
    /// Three members without faults. The same seed gives the same run.
    pub fn new(seed: u64) -> Simulation {
        let time_limit = Duration::from_secs(600);
        Simulation { seed, members: 3, faults: Faults::none(), time_limit }
    }

    /// One simulation for each seed, or only for that of the variable `DETCD_SEED`, which the report of a failure
    /// sets in its command.
    ///
    /// # Panics
    /// If the variable is not a number.
    pub fn seeds(seeds: impl IntoIterator<Item = u64>) -> impl Iterator<Item = Simulation> {
        let only: Option<u64> = env::var(SEED).ok().map(|text| {
            text.trim().parse().unwrap_or_else(|_| panic!("{SEED} must be a decimal number, not {text:?}"))
        });
        let seeds = seeds.into_iter().take_while(move |_| only.is_none());
        only.into_iter().chain(seeds).map(Simulation::new)
    }

    /// # Panics
    /// If `members` is 0, or more than 9.
    pub fn members(mut self, members: usize) -> Simulation {
        let is_possible = (1..=MEMBERS_MAX).contains(&members);
        assert!(is_possible, "a simulation has 1 to {MEMBERS_MAX} members, not {members}");
        self.members = members;
        self
    }

    pub fn faults(mut self, faults: Faults) -> Simulation {
        self.faults = faults;
        self
    }

    /// The simulated time after which an application that has not ended fails; ten minutes by default.
    pub fn time_limit(mut self, limit: Duration) -> Simulation {
        self.time_limit = limit;
        self
    }

    /// Runs the application until its future ends. Tasks that it started end with it, except on madsim nodes that it
    /// created: it must kill these first.
    ///
    /// # Panics
    /// With a report of the failure, if the application or one of its tasks panics or exceeds the time limit.
    #[track_caller]
    pub fn run<T, A, F>(self, application: A) -> T
    where
        T: Send + 'static,
        A: FnOnce(Cluster) -> F + Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        match self.try_run(application) {
            Ok(output) => output,
            Err(failure) => panic!("{failure}"),
        }
    }

    /// Like [`Simulation::run`], but returns the failure.
    ///
    /// # Panics
    /// In a build without `--cfg madsim`.
    #[track_caller]
    pub fn try_run<T, A, F>(self, application: A) -> Result<T, Failure>
    where
        T: Send + 'static,
        A: FnOnce(Cluster) -> F + Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        if !HAS_MADSIM {
            panic!("{NO_MADSIM}");
        }
        let (seed, journal, requests) = (self.seed, Journal::default(), Requests::new());
        let ended = Arc::new(Mutex::new(None));
        let (noted, witnessed, ending) = (journal.clone(), requests.clone(), ended.clone());
        let ran = perform(seed, move || self.simulate(application, noted, witnessed, ending));
        // A task may panic while the simulation is taken down. That says nothing about the application.
        let ended = ended.lock().unwrap_or_else(PoisonError::into_inner).take();
        let why = match (ended, ran) {
            (Some(Ok(output)), _) => return Ok(output),
            (Some(Err(why)), _) | (None, Err(why)) => why,
            (None, Ok(())) => unreachable!("a run that ends has an outcome"),
        };
        Err(Failure {
            seed,
            why,
            events: journal.take(),
            findings: requests.findings(),
            replay: replay(seed),
        })
    }

    async fn simulate<T, A, F>(self, application: A, journal: Journal, requests: Requests, ended: Ended<T>)
    where
        T: Send + 'static,
        A: FnOnce(Cluster) -> F + Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let Simulation { seed, members, faults, time_limit } = self;
        let network = start(seed, members, journal.clone(), requests.clone());
        network.make_current();
        let handle = network.handle().clone();
        let outcome = if is_ready(&network).await {
            handle.spawn(inject(faults, seed, network.clone(), journal.clone()));
            let limit_ns = u64::try_from(time_limit.as_nanos()).unwrap_or(u64::MAX);
            run_application(application, &network, limit_ns).await
        } else {
            Err(format!("the members did not start within {}", Seconds(START_NS)))
        };
        if outcome.is_err() {
            journal.note(handle.now(), "the run fails");
            requests.end(handle.now());
        }
        *ended.lock().unwrap_or_else(PoisonError::into_inner) = Some(outcome);
        network.nodes().clear();
        handle.end().await;
    }
}

/// The outcome of a run, known before the simulation is taken down.
type Ended<T> = Arc<Mutex<Option<Result<T, String>>>>;

/// Creates the world, and starts the members.
fn start(seed: u64, members: usize, journal: Journal, requests: Requests) -> Network {
    let mut rng = Rng::new(seed, Concern::Clocks);
    let mut clock = || Clock {
        origin_ns: rng.below(1_000_000_000_000),
        drift_ppm: rng.below(201) as i64 - 100,
        wall_offset_ns: rng.below(1_000_000_000),
    };
    let handle = WorldHandle::new(Setup {
        seed,
        members: (0..members).map(|slot| founder(slot).id).collect(),
        clocks: (0..members).map(|_| clock()).collect(),
        weather: Weather::FINE,
        keep: Keep::Nothing,
        budget: u64::MAX,
    });
    let nodes = Nodes::new(members);
    handle.enter(|world| {
        world.add_observer(Supervisor);
        nodes.boot_with(world, move |slot| config(slot, members));
        for slot in 0..members {
            world.set_address(slot, peer_url(slot));
            world.start(slot);
        }
    });
    Network::new(seed, members, handle, nodes, journal, requests)
}

/// The configuration of a member, with etcd's defaults.
fn config(slot: Slot, members: usize) -> Config {
    let founders: Vec<Member> = (0..members).map(founder).collect();
    let cluster_id = ClusterId::from_members(founders.iter().map(|member| member.id));
    // Members publish their names and client URLs themselves.
    let unnamed = |member: Member| Member { name: String::new(), client_urls: Vec::new(), ..member };
    Config::new(founder(slot), cluster_id, founders.into_iter().map(unnamed).collect())
}

/// Restarts members that stop by themselves, as an init system does.
struct Supervisor;

observer! {
    impl Observer for Supervisor (&mut self, world) {
        Halted { member, .. } => { world.after(RESTART_NS, move |world| world.start(member)) }
    }
}

/// Waits until every member serves clients and follows the leader.
async fn is_ready(network: &Network) -> bool {
    let handle = network.handle();
    while handle.now() < START_NS {
        if network.agreed_term().is_some() {
            return true;
        }
        handle.sleep(CHECK_NS).await;
    }
    false
}

/// Runs the application to its end. Err says why it failed.
async fn run_application<T, A, F>(application: A, network: &Network, limit_ns: u64) -> Result<T, String>
where
    T: Send + 'static,
    A: FnOnce(Cluster) -> F + Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    let handle = network.handle();
    let cluster = Cluster::new(network.clone());
    let (sender, mut ended) = oneshot();
    handle.spawn(async move {
        let running = AssertUnwindSafe(async move { application(cluster).await });
        sender.send(running.catch_unwind().await);
    });
    let deadline = handle.now().saturating_add(limit_ns);
    loop {
        if let Some(ended) = ended.until(handle, deadline.min(handle.now() + CHECK_NS)).await {
            return ended.map_err(|panic| panic_text(panic.as_ref()));
        }
        if let Some(violation) = handle.enter(|world| world.violations().first().cloned()) {
            let what = format!("{}: {}", violation.checker, violation.text);
            return Err(format!("a member failed by a bug of detcd, not of the application: {what}"));
        }
        if handle.now() >= deadline {
            return Err(format!("the application did not end within {}", Seconds(limit_ns)));
        }
    }
}

/// The failure of a run. `Display` shows the reason, the faults before it, the findings, and the command that repeats it.
pub struct Failure {
    seed: u64,
    why: String,
    events: Vec<String>,
    findings: Vec<String>,
    replay: String,
}

impl Failure {
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// The text of the panic, or another reason.
    pub fn reason(&self) -> &str {
        &self.why
    }

    /// The faults of the run with their simulated times, oldest first.
    pub fn events(&self) -> &[String] {
        &self.events
    }

    /// The mistakes and questions that the rules of `jepsen-like serve` find in the application's requests, in several lines
    /// each. Mistakes come first.
    pub fn findings(&self) -> &[String] {
        &self.findings
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {} fails: {}", self.seed, self.why)?;
        for event in &self.events {
            writeln!(f, "  {event}")?;
        }
        for finding in self.findings.iter().take(FINDINGS_SHOWN) {
            f.write_str(finding)?;
        }
        if self.findings.len() > FINDINGS_SHOWN {
            writeln!(f, "and {} more findings", self.findings.len() - FINDINGS_SHOWN)?;
        }
        write!(f, "replay: {}", self.replay)
    }
}

/// Writes the same text as `Display`, since `unwrap` and `expect` print it.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}

/// The command that runs this test or program again with one seed.
fn replay(seed: u64) -> String {
    let flags = env::var("RUSTFLAGS").map_or(String::new(), |flags| format!("RUSTFLAGS='{flags}' "));
    let current = thread::current();
    // The test harness names each thread after its test.
    let command = match current.name().filter(|name| *name != "main") {
        Some(test) => {
            let package = env::var("CARGO_PKG_NAME").map_or(String::new(), |name| format!(" -p {name}"));
            let build = env::current_exe().map_or(String::new(), |program| build_flags(&program));
            format!("cargo test{package}{build} {test} -- --exact")
        }
        None => {
            let words: Vec<String> = env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
            words.join(" ")
        }
    };
    format!("{SEED}={seed} {flags}{command}")
}

/// The flags with which cargo finds a test program again, instead of building it anew.
fn build_flags(program: &Path) -> String {
    // Cargo marks its target directory with this file.
    let Some(target) = program.ancestors().find(|folder| folder.join(".rustc_info.json").is_file()) else {
        return String::new();
    };
    let mut flags = String::new();
    if program.ancestors().take_while(|folder| *folder != target).any(|folder| folder.ends_with("release")) {
        flags += " --release";
    }
    let is_default = target.ends_with("target") && target.with_file_name("Cargo.toml").is_file();
    if !is_default {
        // A test runs in the folder of its package, and the user may be in another.
        flags += &format!(" --target-dir '{}'", target.display().to_string().replace('\'', r"'\''"));
    }
    flags
}

#[cfg(test)]
mod tests {
    use super::build_flags;
    use std::fs;

    #[test]
    fn the_replay_uses_the_build_that_has_failed() {
        let root = std::env::temp_dir().join(format!("detcd-sim-client-{}", std::process::id()));
        fs::create_dir_all(root.join("target/sim")).unwrap();
        for file in ["Cargo.toml", "target/.rustc_info.json", "target/sim/.rustc_info.json"] {
            fs::write(root.join(file), "").unwrap();
        }
        let flags =
            ["target/debug/deps/t", "target/sim/release/deps/t"].map(|path| build_flags(&root.join(path)));
        assert_eq!(
            flags,
            [String::new(), format!(" --release --target-dir '{}/target/sim'", root.display())]
        );
        fs::remove_dir_all(root).unwrap();
    }
}
