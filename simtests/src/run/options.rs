//! The options of a run: all that decides it besides the seed.
use crate::check::scenarios::Scenario;
use crate::plan::{
    profile::Profile,
    token::{Engine, Token},
};
use detcd_core::SeededBugs;

/// How a seed is run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub engine: Engine,
    pub profile: Profile,
    /// The version of the profile; None for the newest.
    pub version: Option<u32>,
    pub bugs: SeededBugs,
    /// Keep the transcript's text.
    pub trace: bool,
    /// Keep everything, for `Outcome::recording`.
    pub record: bool,
    /// Use triggered faults. Otherwise as many faults happen at random times.
    pub aims: bool,
    /// Also check causes: what a member must have on disk before it sends a message.
    pub causes: bool,
    /// Report a violation as soon as the transcript has this many events, to test the reporting.
    pub canary: Option<u64>,
    /// Compare every step of Raft with its specification.
    pub spec: SpecChecks,
    /// Play only this scenario, without the seed's cluster.
    pub scenario: Option<&'static Scenario>,
    /// Run only the seed's cluster.
    pub skips_scenarios: bool,
}

/// When Raft is compared with its specification.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SpecChecks {
    /// As the plan says.
    #[default]
    Planned,
    Always,
    /// Always, and nothing else is checked.
    Only,
}

impl Options {
    /// The token of a seed under these options.
    pub fn token(self, seed: u64) -> Token {
        let newest = Token::now(seed, self.profile, self.engine);
        Token { version: self.version.unwrap_or(newest.version), ..newest }
    }
}

impl Default for Options {
    fn default() -> Options {
        Options {
            engine: Engine::default(),
            profile: Profile::All,
            version: None,
            bugs: SeededBugs::NONE,
            trace: false,
            record: false,
            aims: true,
            causes: true,
            canary: None,
            spec: SpecChecks::Planned,
            scenario: None,
            skips_scenarios: false,
        }
    }
}
