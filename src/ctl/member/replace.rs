//! `member replace`: replaces a member by a new one. Not in etcdctl.
//!
//! Adds a learner, waits until it has caught up, promotes it, and removes the old member last, so that the cluster never has
//! fewer voters. Progress is read from the member list: running the command again resumes an interrupted replacement.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use detcd_core::ClientError;
use detcd_proto::etcdserverpb::{Member, MemberAddRequest, MemberListRequest};
use tokio::time::{Instant, sleep};

use super::{add, parse_id, peer_urls};
use crate::cli::{Exit, write_out};
use crate::client::{CallError, Client, Settings, Timeout};
use crate::ctl::context::Context;
use crate::go;

const AFTER_HELP: &str = "\
Start the new member with the settings that this command prints; it waits until the member has caught up. To resume an
interrupted replacement, run the same command again.

Example:
  etcdctl member replace 8211f1d0f64f3269 http://10.0.0.9:2380 --name m4";

/// Interval between attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Replaces a member with a new member
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP, override_usage = "etcdctl member replace <member ID> <peer URLs> [options]")]
pub struct ReplaceArgs {
    /// The new member's name, for the printed settings [default: the old member's]
    #[arg(long, default_value = "")]
    name: String,
    /// Maximum time for the new member to catch up; 0s means no limit
    #[arg(long = "wait", default_value = "0s")]
    wait: String,
    /// Remove the old member first: if it is down, if too few members are up to add another, or to reuse its peer URLs
    #[arg(long = "remove-first")]
    remove_first: bool,
    /// The old member's ID in hexadecimal, and the new member's peer URLs
    #[arg(value_name = "MEMBER ID, PEER URLS")]
    words: Vec<OsString>,
}

const NOT_FOUND: &str = ClientError::MemberNotFound.text();
const NOT_LEARNER: &str = ClientError::MemberNotLearner.text();
/// How temporary errors begin: the learner catches up, links are too young to count as healthy, an election is held.
const TEMPORARY: [&str; 6] = [
    ClientError::LearnerNotReady.text(),
    ClientError::Unhealthy.text(),
    ClientError::Timeout.text(),
    ClientError::NoLeader.text(),
    ClientError::LeaderChanged.text(),
    ClientError::MemberNotEnoughStarted.text(),
];

impl ReplaceArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let [old, urls] = self.words.as_slice() else {
            return Err(Exit::bad_args("member replace needs a member ID and the new member's peer URLs"));
        };
        let (old, given) = (parse_id(old)?, urls.to_string_lossy().into_owned());
        let urls = peer_urls(&given)?;
        let wait = go::parse_duration(&self.wait).map_err(Exit::bad_args)?;
        let deadline = (!wait.is_zero()).then(|| Instant::now() + wait);
        let settings = context.options()?.settings;
        let mut replacement = Replacement { settings, old, urls, given, name: self.name, deadline };
        replacement.run(self.remove_first).await
    }
}

struct Replacement {
    settings: Settings,
    old: u64,
    urls: Vec<String>,
    given: String,
    name: String,
    deadline: Option<Instant>,
}

impl Replacement {
    async fn run(&mut self, remove_first: bool) -> Result<(), Exit> {
        let members = self.members().await?;
        let old = members.iter().find(|member| member.id == self.old);
        if self.name.is_empty() {
            self.name = old.map(|old| old.name.clone()).unwrap_or_default();
        }
        let owner = members.iter().find(|member| self.is_new(member));
        let is_same_place = owner.is_some_and(|owner| owner.id == self.old);
        if is_same_place && !remove_first {
            return Err(Exit::bad_args(format!(
                "the old member uses {}; add --remove-first to reuse its peer URLs",
                self.given
            )));
        }
        // An interrupted run with --remove-first may have removed it already.
        if owner.is_none() && !remove_first && old.is_none() {
            return Err(Exit::error(NOT_FOUND));
        }
        let owner = owner.filter(|_| !is_same_place);
        if self.name.is_empty() && owner.is_none() {
            return Err(Exit::bad_args("the cluster does not know the old member's name; add --name"));
        }
        if remove_first {
            self.remove_old().await?;
        }
        let (new, is_learner) = match owner {
            Some(owner) => {
                if owner.name.is_empty() && !self.name.is_empty() {
                    self.print_settings(owner.id, &members)?;
                }
                (owner.id, owner.is_learner)
            }
            None => (self.add().await?, true),
        };
        if is_learner {
            self.promote(new).await?;
        }
        self.remove_old().await?;
        print_line(format_args!("Member {:16x} replaced by {new:16x}", self.old))
    }

    /// Opens a client for one step, so that each step has its own command timeout.
    async fn client(&self) -> Result<Client, Exit> {
        Client::open(&self.settings, Timeout::Command).await
    }

    async fn members(&self) -> Result<Vec<Member>, Exit> {
        let request = MemberListRequest { linearizable: true };
        Ok(self.client().await?.member_list(request).await?.members)
    }

    async fn add(&self) -> Result<u64, Exit> {
        loop {
            let request = MemberAddRequest { peer_urls: self.urls.clone(), is_learner: true };
            match self.client().await?.member_add(request).await {
                Ok(response) => {
                    let id = response.member.map_or(0, |member| member.id);
                    self.print_settings(id, &response.members)?;
                    return Ok(id);
                }
                // The request may have been applied nevertheless.
                Err(error) if is_temporary(&error) => {
                    let members = self.members().await?;
                    if let Some(new) = members.iter().find(|member| self.is_new(member)) {
                        self.print_settings(new.id, &members)?;
                        return Ok(new.id);
                    }
                    self.pause(&error).await?;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn is_new(&self, member: &Member) -> bool {
        member.peer_urls.iter().any(|url| self.urls.contains(url))
    }

    /// Prints how to start the new member.
    fn print_settings(&self, new: u64, members: &[Member]) -> Result<(), Exit> {
        print_line(format_args!("Member {new:16x} added as learner; start it with:"))?;
        write_out(
            add::start_lines(&self.name, new, &self.given, &named_apart(&self.name, new, members)).as_bytes(),
        )
    }

    async fn promote(&self, new: u64) -> Result<(), Exit> {
        loop {
            match self.client().await?.member_promote(new).await {
                Ok(_) => return print_line(format_args!("Member {new:16x} promoted")),
                // It was promoted otherwise, for example by --promote-learners.
                Err(error) if error.to_string() == NOT_LEARNER => return Ok(()),
                Err(error) if is_temporary(&error) => self.pause(&error).await?,
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn remove_old(&self) -> Result<(), Exit> {
        loop {
            match self.client().await?.member_remove(self.old).await {
                Ok(_) => break,
                Err(error) if error.to_string() == NOT_FOUND => return Ok(()),
                // The request may have reached the old member, which stops before it can answer.
                Err(error) if error.is_unavailable() || is_temporary(&error) => {
                    if !self.has_old(&error).await? {
                        break;
                    }
                    self.pause(&error).await?;
                }
                Err(error) => return Err(error.into()),
            }
        }
        print_line(format_args!("Member {:16x} removed", self.old))
    }

    /// Whether the cluster still has the old member.
    async fn has_old(&self, error: &CallError) -> Result<bool, Exit> {
        loop {
            let request = MemberListRequest { linearizable: true };
            match self.client().await?.member_list(request).await {
                Ok(response) => return Ok(response.members.iter().any(|member| member.id == self.old)),
                Err(other) if other.is_unavailable() || is_temporary(&other) => self.pause(error).await?,
                Err(other) => return Err(other.into()),
            }
        }
    }

    async fn pause(&self, error: &CallError) -> Result<(), Exit> {
        if self.deadline.is_some_and(|deadline| Instant::now() + RETRY_INTERVAL > deadline) {
            return Err(error.clone().into());
        }
        sleep(RETRY_INTERVAL).await;
        Ok(())
    }
}

/// A list for `--initial-cluster`, in which two members with one name would be one member. The old member has the name until
/// it is removed; other members are found by their URLs, so that any other name will do for it.
fn named_apart(name: &str, new: u64, members: &[Member]) -> Vec<Member> {
    let mut members = members.to_vec();
    for member in members.iter_mut().filter(|member| member.id != new && member.name == name) {
        member.name = format!("{:x}", member.id);
    }
    members
}

fn is_temporary(error: &CallError) -> bool {
    let text = error.to_string();
    matches!(error, CallError::DeadlineExceeded)
        || TEMPORARY.iter().any(|temporary| text.starts_with(temporary))
}

fn print_line(line: std::fmt::Arguments<'_>) -> Result<(), Exit> {
    write_out(format!("{line}\n").as_bytes())
}
