//! The flags that change a run and are not part of its token. A saved failure holds them.
use crate::{
    check::scenarios,
    plan::{
        profile::Profile,
        token::{Engine, Token},
    },
    run::{Options, SpecChecks},
};
use clap::Args;
use detcd_core::{SeededBug, SeededBugs};
use detcd_runtime_sim::HAS_MADSIM;
use serde::{Deserialize, Serialize};
use std::ops::Not;

#[derive(Args, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunFlags {
    /// Seed a known bug in every member
    #[arg(long = "seeded-bug", value_name = "BUG", value_parser = SeededBug::ALL.map(SeededBug::name), hide_possible_values = true)]
    #[serde(rename = "plant", skip_serializing_if = "Option::is_none")]
    pub bug: Option<String>,
    /// Check consequences only: not whether a member sent a message before its fsync completed, or served a read
    /// without a quorum, but whether that did harm
    #[arg(long)]
    #[serde(skip_serializing_if = "Not::not")]
    pub consequences_only: bool,
    /// Replace triggered faults with as many at random times
    #[arg(long)]
    #[serde(skip_serializing_if = "Not::not")]
    pub no_aim: bool,
    /// Report a violation at this event, to test the reporting
    #[arg(long, value_name = "EVENT", hide = true)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub canary: Option<u64>,
    /// Compare Raft with its specification in every run, whatever the profile
    #[arg(long)]
    #[serde(skip_serializing_if = "Not::not")]
    pub spec: bool,
    /// Compare Raft with its specification in every run, and check nothing else
    #[arg(long, conflicts_with = "spec")]
    #[serde(skip_serializing_if = "Not::not")]
    pub spec_only: bool,
    /// Aim every seed at one topic: its preset of plans, if it has one, and then its property test
    #[arg(long, value_name = "NAME", value_parser = Vec::from_iter(scenarios::all().map(|scenario| scenario.name)))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scenario: Option<String>,
}

impl RunFlags {
    /// Errors: the seeded bug is unknown, or not compiled in.
    pub fn options(&self, profile: Profile, engine: Engine) -> Result<Options, String> {
        let bugs = match &self.bug {
            None => SeededBugs::NONE,
            Some(name) => seeded(name)?,
        };
        let named = |name| scenarios::named(name).ok_or_else(|| format!("there is no scenario {name}"));
        Ok(Options {
            property: self.scenario.as_deref().map(named).transpose()?,
            engine,
            profile,
            bugs,
            aims: !self.no_aim,
            causes: !self.consequences_only,
            canary: self.canary,
            spec: match (self.spec, self.spec_only) {
                (_, true) => SpecChecks::Only,
                (true, false) => SpecChecks::Always,
                (false, false) => SpecChecks::Planned,
            },
            ..Options::default()
        })
    }

    /// The options that repeat the run of a token. Errors: as for [`RunFlags::options`].
    pub fn options_of(&self, token: Token) -> Result<Options, String> {
        Ok(Options { version: Some(token.version), ..self.options(token.profile, token.engine)? })
    }

    /// Names the kind of runs in a summary: a token without its seed, and the flags.
    pub fn label(&self, options: Options) -> String {
        let token = options.token(0).to_string();
        let mut label = match &self.scenario {
            Some(name) => format!("the scenario {name}"),
            None => token.trim_start_matches("0-").to_string(),
        };
        if let Some(bug) = &self.bug {
            label.push_str(&format!(" with {bug}"));
        }
        if self.consequences_only {
            label.push_str(" by consequences only");
        }
        if self.no_aim {
            label.push_str(" without aiming");
        }
        if self.spec || self.spec_only {
            label.push_str(if self.spec {
                " with Raft's specification"
            } else {
                " by Raft's specification only"
            });
        }
        label
    }

    /// The program that repeats the run: an alias of cargo in a checkout, where madsim is.
    pub fn tool(&self) -> &'static str {
        match (HAS_MADSIM, &self.bug) {
            (false, _) => "etcdsim",
            (true, None) => "cargo etcdsim",
            (true, Some(_)) => "cargo etcdsim-bugs",
        }
    }

    /// The flags as command-line arguments.
    pub fn arguments(&self) -> String {
        let mut arguments = String::new();

        if let Some(name) = &self.scenario {
            arguments.push_str(&format!(" --scenario {name}"));
        }
        if let Some(bug) = &self.bug {
            arguments.push_str(&format!(" --seeded-bug {bug}"));
        }
        if self.consequences_only {
            arguments.push_str(" --consequences-only");
        }
        if self.no_aim {
            arguments.push_str(" --no-aim");
        }
        if let Some(event) = self.canary {
            arguments.push_str(&format!(" --canary {event}"));
        }
        if self.spec {
            arguments.push_str(" --spec");
        }
        if self.spec_only {
            arguments.push_str(" --spec-only");
        }
        arguments
    }
}

/// Finds a seeded bug by its name.
pub fn seeded(name: &str) -> Result<SeededBugs, String> {
    if !cfg!(feature = "seeded-bugs") {
        return Err("this etcdsim was built without seeded bugs. With them: cargo etcdsim …, or\n  \
             cargo run --release -p detcd-simtests --features seeded-bugs --bin etcdsim -- …"
            .to_string());
    }
    let bug = SeededBug::ALL.into_iter().find(|bug| bug.name() == name);
    bug.map(SeededBugs::only).ok_or_else(|| format!("there is no seeded bug {name}"))
}
