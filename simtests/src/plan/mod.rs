//! The plan of a run: the cluster, its world, its clients, and what goes wrong when. Drawn from the seed before the run
//! begins (`draw`), and plain data: a plan can be printed, saved, shrunk and run again.
pub mod archive;
pub mod auto_compaction;
pub mod branch;
pub mod burst;
pub mod clients;
pub mod crowd;
mod draw;
pub mod epilogue;
pub mod faults;
pub mod feature;
pub mod heavy;
mod limits;
pub mod links;
pub mod machine;
pub mod membership;
pub mod memory;
pub mod mix;
pub mod operation;
pub(crate) mod parts;
pub mod profile;
pub mod settings;
pub mod token;
pub mod watch;

pub use draw::{plan, with_features};

use self::{
    archive::Archive,
    branch::Branches,
    burst::Burst,
    clients::{ClientSettings, Contest},
    crowd::Crowd,
    epilogue::Epilogue,
    faults::{Fault, FaultKind, PermanentFailures, TriggeredFault},
    heavy::Heavy,
    membership::PlannedChange,
    mix::Mix,
    settings::Settings,
    watch::WatchOptions,
};
use detcd_runtime_sim::{clock::Clock, disk::Knobs, links::Weather};
use detcd_testkit::origin::plan::Origin;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A limit for uncommitted entries that no run reaches.
pub(crate) const UNBOUNDED_BYTES: u64 = 1 << 30;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    pub seed: u64,
    pub settings: Settings,
    pub clocks: Vec<Clock>,
    pub weather: Weather,
    pub disk: Knobs,
    pub clients: u32,
    /// Clients that send nothing, so that one can be left out while the others keep their numbers and choices.
    #[serde(default)]
    pub idle_clients: Vec<u32>,
    pub keys: u64,
    /// Thousandths of the values that fill several sectors.
    pub large_permille: u64,
    pub mix: Mix,
    /// The contest of each lock client.
    #[serde(rename = "contenders", default)]
    pub lock_clients: Vec<Contest>,
    /// Lock clients use the Lock and Election services instead of leases and transactions.
    #[serde(default)]
    pub services: bool,
    /// A client polls members for their status.
    #[serde(rename = "looks_on", default)]
    pub polls_status: bool,
    /// Users with restricted permissions. Authentication is enabled if there are any.
    #[serde(default)]
    pub users: u32,
    /// If there are users, a client tries every kind of request without permission.
    #[serde(default)]
    pub has_intruder: bool,
    #[serde(rename = "manners")]
    pub client_settings: ClientSettings,
    pub watchers: Vec<WatchOptions>,
    /// How long faults happen, in nanoseconds. Then everything heals.
    pub storm_ns: u64,
    #[serde(rename = "strikes")]
    pub faults: Vec<Fault>,
    #[serde(rename = "traps")]
    pub triggered_faults: Vec<TriggeredFault>,
    #[serde(rename = "doom")]
    pub permanent: PermanentFailures,
    #[serde(rename = "reforms", default)]
    pub membership_changes: Vec<PlannedChange>,
    #[serde(default)]
    pub origin: Origin,
    /// Members are compared with a reference model.
    #[serde(default)]
    pub has_model: bool,
    /// Clients that renew a lease late, while the leader checkpoints its remaining TTL.
    #[serde(default)]
    pub lease_keepers: u32,
    /// Measures the pace after everything has healed.
    #[serde(default)]
    pub burst: Burst,
    /// Every step of Raft is compared with its specification.
    #[serde(default)]
    pub checks_raft_spec: bool,
    #[serde(default)]
    pub branches: Branches,
    /// Watchers close the streams that they leave, and the run ends with a check for leaks.
    #[serde(default)]
    pub checks_leaks: bool,
    #[serde(default)]
    pub crowd: Option<Crowd>,
    #[serde(default)]
    pub archive: Option<Archive>,
    /// For each machine, the time that visiting one record costs during the storm. Empty: work is free.
    #[serde(default)]
    pub record_ns: Vec<u64>,
    #[serde(default)]
    pub heavy: Option<Heavy>,
    #[serde(default)]
    pub epilogue: Option<Epilogue>,
    /// None: the defaults of the transport.
    #[serde(default)]
    pub links: Option<links::TightLinks>,
    /// Members account and queue requests by client, as they do behind a real transport.
    #[serde(default)]
    pub accounts_calls: bool,
    /// The storm continues until this many requests have succeeded, and every checker has had work. 0: it ends on time.
    #[serde(default)]
    pub answers_min: u64,
    #[serde(default)]
    pub operations: Vec<operation::PlannedOperation>,
    #[serde(default)]
    pub lasting_fault: Option<faults::LastingFault>,
    /// Clients reuse the IDs of ended leases and the keys of released locks.
    #[serde(default)]
    pub has_stale_handles: bool,
    /// Clients make the calls that plans before version 16 lack: the workload as any user, physical compactions, repeated and
    /// endless lock calls, and watches that go on after a compaction.
    #[serde(default)]
    pub has_full_grammar: bool,
    /// The live data may exceed a limit. If NOSPACE outlasts the storm, the operator deletes everything and compacts.
    #[serde(default)]
    pub may_overfill: bool,
    /// At the end, the cluster must come to rest: no open call, no capacity in use, and no history that is due for compaction.
    #[serde(default)]
    pub checks_rest: bool,
}

impl Plan {
    pub fn has_leadership_transfers(&self) -> bool {
        self.faults.iter().any(|fault| matches!(fault.kind, FaultKind::LeadershipTransfer { .. }))
    }

    /// When the last timed fault ends.
    pub fn faults_end_ns(&self) -> u64 {
        self.faults.iter().map(|fault| fault.at_ns + fault.lasting_ns).max().unwrap_or(0)
    }

    pub fn flips_bits(&self) -> bool {
        self.faults.iter().any(|fault| matches!(fault.kind, FaultKind::FlippedBit { .. }))
    }

    pub fn stops_clocks(&self) -> bool {
        self.faults.iter().any(|fault| matches!(fault.kind, FaultKind::Freeze { .. }))
    }

    /// Whether a leader may reject proposals because too many bytes wait for a quorum.
    pub fn fills_leaders(&self) -> bool {
        self.settings.max_uncommitted_bytes < UNBOUNDED_BYTES
    }

    /// Checks that the plan can be run. One that was edited or shrunk may be inconsistent.
    pub fn check(&self) -> Result<(), String> {
        let (founders, members) = (self.settings.members, self.settings.slots());
        if founders == 0 || self.clocks.len() != members {
            return Err(format!("{members} members and {} clocks", self.clocks.len()));
        }
        if self.keys == 0 {
            return Err("no keys".to_string());
        }
        if self.settings.compaction_batch == 0 {
            return Err("compactions that visit no record never end".to_string());
        }
        self.settings.limits.check()?;
        if self.links.is_some_and(|links| links.timeout_ms == 0 || links.interval_ms == 0) {
            return Err("links without a timeout or an interval never rest".to_string());
        }
        match self.faults.iter().find(|fault| fault.kind.members().iter().any(|&slot| slot >= members)) {
            Some(fault) => Err(format!("there are {members} members, and a fault is: {fault}")),
            None => self.permanent.check(founders, &self.faults),
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed      {:#x}", self.seed)?;
        writeln!(f, "settings  {}", self.settings)?;
        if self.origin != Origin::New {
            writeln!(f, "origin    {}", self.origin)?;
        }
        writeln!(f, "weather   {}", self.weather)?;
        if let Some(links) = self.links {
            writeln!(f, "links     {links}")?;
        }
        writeln!(f, "disk      append {}; sync {}", self.disk.append, self.disk.sync)?;
        for (member, size) in (1..).zip(&self.settings.sizes) {
            writeln!(f, "machine   m{member} has {size}")?;
        }
        if let Some(limit) = self.settings.client_limit {
            writeln!(f, "limits    {limit}")?;
        }
        if self.has_stale_handles {
            writeln!(f, "handles   lease IDs and lock keys are used again after their end")?;
        }
        writeln!(f, "clients   {} on {} keys: {}", self.clients, self.keys, self.mix)?;
        if !self.idle_clients.is_empty() {
            let names: Vec<String> = self.idle_clients.iter().map(|client| format!("c{client}")).collect();
            writeln!(f, "idle      {}", names.join(" "))?;
        }
        writeln!(f, "requests  {}", self.client_settings)?;
        if let Some(contest) = self.lock_clients.first() {
            let by = if self.services { " by the members' services" } else { "" };
            writeln!(f, "turns     {} contend for {contest}{by}", self.lock_clients.len())?;
        }
        if self.lease_keepers > 0 {
            writeln!(f, "keepers   {} renew their leases late", self.lease_keepers)?;
        }
        if self.polls_status {
            writeln!(f, "poller    one")?;
        }
        if self.users > 0 {
            let intruder = if self.has_intruder { ", and an intruder" } else { "" };
            writeln!(f, "users     {}{intruder}", self.users)?;
        }
        for watcher in &self.watchers {
            writeln!(f, "watcher   {watcher}")?;
        }
        if self.has_model {
            writeln!(f, "model     members are compared with it")?;
        }
        writeln!(f, "storm     {} ms", self.storm_ns / 1_000_000)?;
        if self.answers_min > 0 {
            writeln!(f, "until     {} requests have succeeded", self.answers_min)?;
        }
        writeln!(f, "permanent {}", self.permanent)?;
        for fault in &self.faults {
            writeln!(f, "fault     {fault}")?;
        }
        for triggered in &self.triggered_faults {
            writeln!(f, "trigger   {triggered}")?;
        }
        for step in &self.membership_changes {
            writeln!(f, "change    {step}")?;
        }
        for planned in &self.operations {
            writeln!(f, "operator  at {} ms: {}", planned.at_ns / 1_000_000, planned.operation)?;
        }
        if let Some(fault) = self.lasting_fault {
            writeln!(f, "lasting   {fault}")?;
        }
        if self.burst.requests > 0 {
            writeln!(f, "burst     {}", self.burst)?;
        }
        if let Some(crowd) = self.crowd {
            writeln!(f, "crowd     {crowd}")?;
        }
        if !self.record_ns.is_empty() {
            let costs: Vec<String> = self.record_ns.iter().map(|ns| (ns / 1_000).to_string()).collect();
            writeln!(f, "work      a record takes {} us", costs.join(", "))?;
        }
        if let Some(heavy) = self.heavy {
            writeln!(f, "heavy     {heavy}")?;
        }
        if let Some(archive) = &self.archive {
            writeln!(f, "archive   {archive}")?;
            writeln!(f, "store     {}", archive.store)?;
        }
        if self.checks_leaks {
            writeln!(f, "leaks     are looked for at the end")?;
        }
        if let Some(epilogue) = self.epilogue {
            writeln!(f, "epilogue  {epilogue}")?;
        }
        for branch in self.branches.iter() {
            let aims = if branch.aims { ", and faults that wait for something in flight" } else { "" };
            writeln!(f, "branch    at {} us with seed {:#x}{aims}", branch.at_us, branch.seed)?;
        }
        Ok(())
    }
}
