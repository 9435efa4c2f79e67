//! The argument that selects a run: a token, a saved failure, or a seed.
use super::{
    Error,
    args::{self, HowArgs},
};
use crate::{
    plan::{
        Plan,
        profile::Profile,
        token::{Engine, Token, parse_seed},
    },
    report::{Failure, How},
    run::{self, Choices, Options},
};
use clap::Args;
use std::{
    fs,
    path::{Path, PathBuf},
};

#[derive(Args)]
pub struct Subject {
    /// A token (9c1f-swarm-m7), a file that `run --out` or `shrink` saved, or a seed (decimal, 0x hexadecimal, a
    /// commit's hash)
    #[arg(value_name = "TOKEN|FILE|SEED")]
    pub what: String,
    /// The profile for a seed; tokens and files have their own
    #[arg(long, default_value = "swarm", value_parser = args::profile)]
    pub profile: Profile,
    /// The simulation for a seed; tokens and files have their own
    #[arg(long, value_enum, default_value = "member")]
    pub sim: Engine,
    #[command(flatten)]
    how: HowArgs,
}

/// A run that is ready to start.
pub struct Case {
    pub plan: Plan,
    pub options: Options,
    pub how: How,
    /// The saved failure, which a replay must match.
    pub saved: Option<Failure>,
    pub choices: Choices,
}

impl Subject {
    pub fn case(&self) -> Result<Case, Error> {
        case(&self.what, self.profile, self.sim, self.how.how())
    }

    /// The default path of the shrunk failure.
    pub fn beside(&self) -> PathBuf {
        let path = Path::new(&self.what);
        let stem = path.file_stem().map_or("failure".into(), |stem| stem.to_string_lossy());
        path.with_file_name(format!("{}.small.json", stem.trim_end_matches(".small")))
    }
}

pub struct Selected {
    pub token: Token,
    pub how: How,
    /// The saved failure, which a replay must match.
    pub saved: Option<Failure>,
}

/// Parses a token, the path of a saved failure, or a seed. Without a saved run, the token must be of the current
/// version.
pub fn select(text: &str, profile: Profile, engine: Engine, how: How) -> Result<Selected, Error> {
    let path = Path::new(text);
    let (token, how, saved): (Token, _, _) = if path.is_file() {
        let saved = read_failure(path)?;
        let token = saved.token.parse().map_err(|error| format!("{text}: {error}"))?;
        (token, saved.how.clone(), Some(saved))
    } else if text.contains('-') {
        (text.parse().map_err(|error| format!("{error}, and there is no such file"))?, how, None)
    } else {
        let seed = parse_seed(text).map_err(|error| format!("{text}: {error}"))?;
        (Token::now(seed, profile, engine), how, None)
    };
    let holds_run = saved.as_ref().is_some_and(|saved| saved.run.is_some());
    if let Some(why) = token.unsupported().or_else(|| token.outdated().filter(|_| !holds_run)) {
        return Err(Error::broken(why));
    }
    Ok(Selected { token, how, saved })
}

/// Like `select`, and loads or draws the plan.
pub fn case(text: &str, profile: Profile, engine: Engine, how: How) -> Result<Case, Error> {
    let Selected { token, how, saved } = select(text, profile, engine, how)?;
    let options = args::options(&how, token.profile, token.engine)?;
    let (plan, choices) = match saved.as_ref().and_then(|saved| saved.run.as_deref()) {
        Some(run) => (run.plan.clone(), Choices::Replay(run.choices.clone())),
        None => (run::plan(token.seed, options).branched(token.branches), Choices::Draw),
    };
    Ok(Case { plan, options, how, saved, choices })
}

pub fn read_failure(path: &Path) -> Result<Failure, String> {
    let text = fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
    serde_json::from_str(&text).map_err(|error| format!("{}: no saved failure: {error}", path.display()))
}
