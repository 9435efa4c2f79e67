//! The options of a run. Together with the seed, they determine it completely.
use crate::{
    check::scenarios,
    plan::{
        feature::{PRESETS, Preset, SINCE_VERSION},
        profile::Profile,
        token::{Engine, Token},
    },
};
use detcd_core::SeededBugs;
use detcd_testkit::property::Property;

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

    /// The property of `--scenario`. A cluster runs before it only if it has a preset.
    pub property: Option<&'static Property>,
    /// After a clean run, also run the properties whose share of seeds includes this seed.
    pub with_properties: bool,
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
    pub fn preset(self) -> Option<&'static Preset> {
        let name = self.property.filter(|_| self.token(0).version >= SINCE_VERSION)?.name;
        PRESETS.iter().find(|preset| preset.name == name)
    }

    /// The property that runs in place of a cluster.
    pub fn lone_property(self) -> Option<&'static Property> {
        self.property.filter(|_| self.preset().is_none())
    }

    /// The properties that follow the clean run of a cluster.
    pub fn properties(self, seed: u64) -> impl Iterator<Item = &'static Property> {
        let has_share = self.property.is_none() && self.with_properties;
        scenarios::all().filter(move |property| has_share && property.is_in(seed)).chain(self.property)
    }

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

            property: None,
            with_properties: true,
        }
    }
}
