//! The argument that selects a run: a token, a saved failure, or a seed.
use super::exit::Error;
use crate::{
    plan::{
        Plan,
        profile::Profile,
        token::{Engine, Token, parse_seed},
    },
    report::{Failure, RunFlags, files},
    run::{self, Choices, Options},
};
use clap::Args;
use std::path::{Path, PathBuf};

#[derive(Args)]
pub struct Subject {
    /// A token (9c1f-all-m16), a file that `run --out` or `shrink` saved, or a seed (decimal, 0x hexadecimal, a
    /// commit hash)
    #[arg(value_name = "TOKEN|FILE|SEED")]
    pub what: String,
    /// The profile for a seed; tokens and files have their own
    #[arg(long, default_value = "all", value_parser = str::parse::<Profile>)]
    pub profile: Profile,
    /// The simulation for a seed; tokens and files have their own
    #[arg(long, value_enum, default_value = "member")]
    pub sim: Engine,
    #[command(flatten)]
    flags: RunFlags,
}

/// A run that is ready to start.
pub struct Case {
    pub plan: Plan,
    pub options: Options,
    pub flags: RunFlags,
    /// The saved failure, which a replay must match.
    pub saved: Option<Failure>,
    pub choices: Choices,
}

impl Subject {
    pub fn case(&self) -> Result<Case, Error> {
        case(&self.what, self.profile, self.sim, self.flags.clone())
    }

    /// The default path of the shrunk failure.
    pub fn shrunk_path(&self) -> PathBuf {
        let path = Path::new(&self.what);
        let stem = path.file_stem().map_or("failure".into(), |stem| stem.to_string_lossy());
        path.with_file_name(format!("{}.small.json", stem.trim_end_matches(".small")))
    }
}

pub struct Selected {
    pub token: Token,
    pub flags: RunFlags,
    /// The saved failure, which a replay must match.
    pub saved: Option<Failure>,
}

/// Parses a token, the path of a saved failure, or a seed. Without a saved run, the token must be of a version
/// that can be drawn.
pub fn select(text: &str, profile: Profile, engine: Engine, flags: RunFlags) -> Result<Selected, Error> {
    let path = Path::new(text);
    let (token, flags, saved): (Token, _, _) = if path.is_file() {
        let saved = Failure::parse(&files::read(path)?).map_err(|error| format!("{text}: {error}"))?;
        let token = saved.token.parse().map_err(|error| format!("{text}: {error}"))?;
        (token, saved.flags.clone(), Some(saved))
    } else if text.contains('-') {
        (text.parse().map_err(|error| format!("{error}, and there is no such file"))?, flags, None)
    } else {
        let seed = parse_seed(text).map_err(|error| format!("{text}: {error}"))?;
        (Token::now(seed, profile, engine), flags, None)
    };
    let holds_run = saved.as_ref().is_some_and(|saved| saved.run.is_some());
    if let Some(why) = token.unsupported().or_else(|| token.outdated().filter(|_| !holds_run)) {
        return Err(Error::broken(why));
    }
    Ok(Selected { token, flags, saved })
}

/// Like `select`, and loads or draws the plan.
pub fn case(text: &str, profile: Profile, engine: Engine, flags: RunFlags) -> Result<Case, Error> {
    let Selected { token, flags, saved } = select(text, profile, engine, flags)?;
    let options = flags.options_of(token)?;
    let (plan, choices) = match saved.as_ref().and_then(|saved| saved.run.as_deref()) {
        Some(run) => (run.plan.clone(), Choices::Replay(run.choices.clone())),
        None => (run::plan(token.seed, options).branched(token.branches), Choices::Draw),
    };
    Ok(Case { plan, options, flags, saved, choices })
}
