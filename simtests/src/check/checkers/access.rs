//! Access control: a member rejects calls that the caller has no permission for, and a rejected change has no effect.
//!
//! The checker records the calls of non-root clients, and all changes of users and roles. After the run, the [reference
//! model](detcd_testkit::reference) applies the log, which yields users, tokens and leases at every index.
//!
//! - **Permissions.** A member decides on a call in some state between the call's arrival and its response. An allowed
//!   call needs one such state with a valid token, and one with the permission. A denied call needs a state without the
//!   permission. So a lagging member may still accept an invalidated token, as in etcd. Key writes and linearizable
//!   reads are stricter: they must see every change that was acknowledged before they arrived.
//! - **Logins.** The password must be correct as of the entry that created the token. At the end of the run, no member
//!   holds an invalidated token.
//! - **Changes** (`changes`). Each acknowledged change is in the log, and no rejected change takes effect. The same
//!   holds for leases. The linearizability checker covers rejected key writes.
mod changes;
mod needs;
#[cfg(test)]
mod tests;

use self::{changes::Change, needs::Need};
use crate::world::{
    client::{
        Short,
        auth_call::{AuthCall, AuthResult, User},
        events::{Answer, AuthAnswer, Call, ClientEvent, ClientObserver, Finding},
    },
    cluster::Cluster,
};
use detcd_core::{ClientError, Span};
use detcd_driver::Caller;
use detcd_jepsen_like::history::{self, Outcome, Request};
use detcd_proto::raftpb::Entry;
use detcd_runtime_sim::Slot;
use detcd_testkit::{reference::Model, shared::Shared};
use std::collections::BTreeMap;

/// The default of `--auth-token-ttl`.
const TOKEN_TTL: Span = Span::secs(300);

type Log = BTreeMap<u64, Entry>;

/// How often each kind of response was judged.
pub type Judged = BTreeMap<&'static str, u64>;

/// Errors that a member returns only after the caller has passed authorization.
const POST_AUTH_ERRORS: [ClientError; 17] = [
    ClientError::FutureRev,
    ClientError::LeaseNotFound,
    ClientError::UserAlreadyExist,
    ClientError::RoleAlreadyExist,
    ClientError::RoleNotFound,
    ClientError::RoleNotGranted,
    ClientError::PermissionNotGranted,
    ClientError::MemberNotFound,
    ClientError::PeerURLExist,
    ClientError::TooManyLearners,
    ClientError::MemberNotEnoughStarted,
    ClientError::Unhealthy,
    ClientError::NotLeader,
    ClientError::BadLeaderTransferee,
    ClientError::InvalidDowngradeTargetVersion,
    ClientError::ElectionNoLeader,
    ClientError::ElectionNotLeader,
];

#[derive(Clone, Default)]
pub struct Access(Shared<Notes>);

#[derive(Default)]
struct Notes {
    decisions: Vec<Decision>,
    changes: Vec<Change>,
    /// Successful logins, by the index of the entry that created the token.
    logins: BTreeMap<u64, Login>,
    /// The leases whose grant was refused. Clients never request an ID twice.
    refused_leases: Vec<i64>,
}

struct Login {
    user: String,
    password: String,
    token: String,
}

/// A member's response to a client that is not root.
struct Decision {
    member: Slot,
    user: User,
    asked: Asked,
    arrived_ns: u64,
    /// The first and the last index at which the member can have decided.
    applied: (u64, u64),
    ruling: Ruling,
}

enum Asked {
    Recorded(Call),
    Other(AuthCall),
}

#[derive(Clone, Copy, PartialEq)]
enum Ruling {
    Passed,
    Denied,
    /// The member rejected the credentials. That is always legal, because a restart invalidates tokens.
    Unidentified,
}

impl Ruling {
    fn of_text(error: &str) -> Option<Ruling> {
        let is = |known: &ClientError| known.text() == error;
        if is(&ClientError::PermissionDenied) {
            Some(Ruling::Denied)
        } else if [ClientError::InvalidAuthToken, ClientError::UserEmpty].iter().any(is) {
            Some(Ruling::Unidentified)
        } else {
            POST_AUTH_ERRORS.iter().any(is).then_some(Ruling::Passed)
        }
    }

    fn of_result(result: &AuthResult) -> Option<Ruling> {
        result.as_ref().map_or_else(|error| Ruling::of_text(&error.message()), |_| Some(Ruling::Passed))
    }

    fn of_outcome(outcome: &Outcome) -> Option<Ruling> {
        match outcome {
            Outcome::Failed(history::ClientError::Other(text)) | Outcome::Unknown(text) => {
                Ruling::of_text(text)
            }
            Outcome::Ok(_) | Outcome::Failed(_) => Some(Ruling::Passed),
        }
    }
}

impl ClientObserver for Access {
    fn observe(&self, event: ClientEvent<'_>, cluster: &Cluster) -> Option<Finding> {
        match event {
            ClientEvent::Answering(answer) if answer.user.is_some() => self.0.lock().note_recorded(answer),
            ClientEvent::ChangeArrived { command, applied } => {
                self.0.lock().changes.push(Change::new(command.clone(), applied));
            }
            ClientEvent::Idled(span) if span >= TOKEN_TTL => {
                return Some(("access", self.surviving_token(cluster, span)?));
            }
            ClientEvent::AuthAnswering(answer) => {
                let now_ns = cluster.handle().now();
                self.0.lock().note_other(answer, now_ns);
            }
            _ => {}
        }
        None
    }
}

impl Access {
    fn surviving_token(&self, cluster: &Cluster, idle: Span) -> Option<String> {
        let notes = self.0.lock();
        (0..cluster.len()).find_map(|slot| {
            let (node, _) = cluster.node(slot)?;
            let Login { user, token, .. } = notes
                .logins
                .values()
                .find(|login| node.with_caller(Caller::with_token(&login.token)).user_name().is_some())?;
            Some(format!(
                "m{} accepts the token {token:?} of {user} after {} idle seconds",
                slot + 1,
                idle.as_millis() / 1_000
            ))
        })
    }

    /// Judges all calls. `model` has applied the entries up to `start`.
    pub fn check(
        &self,
        cluster: &Cluster,
        (mut model, start): (Model, u64),
        log: &Log,
    ) -> Result<Judged, String> {
        let mut notes = std::mem::take(&mut *self.0.lock());
        let judged = notes.check(&mut model, start, log)?;
        let end = log.last_key_value().map_or(start, |(index, _)| *index);
        let logins = notes.logins.range(..=end).map(|(_, login)| login);
        let ended: Vec<&Login> =
            logins.filter(|login| !model.auth.tokens.contains_key(&login.token)).collect();
        for (slot, _) in cluster.updates().filter(|(_, update)| update.raft_status.applied >= end) {
            let Some((node, _)) = cluster.node(slot) else { continue };
            let is_known =
                |login: &&&Login| node.with_caller(Caller::with_token(&login.token)).user_name().is_some();
            if let Some(Login { user, token, .. }) = ended.iter().find(is_known) {
                return Err(format!("m{} still knows the ended token {token:?} of {user}", slot + 1));
            }
        }
        Ok(judged)
    }
}

impl Notes {
    fn note_recorded(&mut self, &Answer { member, call, arrived_ns, outcome, state, user, .. }: &Answer<'_>) {
        let (Some((user, before)), Some(ruling)) = (user, Ruling::of_outcome(outcome)) else { return };
        if let Call::Request(request) = call
            && let Request::LeaseGrant { id, .. } = **request
            && ruling != Ruling::Passed
        {
            self.refused_leases.push(id);
        }
        let applied = (before.raft_status.applied, state.raft_status.applied);
        let (user, asked) = (user.clone(), Asked::Recorded(call.clone()));
        self.decisions.push(Decision { member, user, asked, arrived_ns, applied, ruling });
    }

    fn note_other(&mut self, answer: &AuthAnswer<'_>, now_ns: u64) {
        let &AuthAnswer { member, user, call, arrived_ns, applied, result } = answer;
        match (call, result) {
            (AuthCall::Change(command), _) => {
                changes::answer(&mut self.changes, command, applied, result, now_ns)
            }
            (AuthCall::Login { name, password }, Ok(Some(token))) => {
                let login = Login { user: name.clone(), password: password.clone(), token: token.clone() };
                self.logins.insert(token_index(token).unwrap_or(applied.1), login);
                return;
            }
            (AuthCall::Login { .. }, _) => return,
            (AuthCall::Probe(_), _) => {}
        }
        if let (Some(user), Some(ruling)) = (user, Ruling::of_result(result)) {
            let (user, asked) = (user.clone(), Asked::Other(call.clone()));
            self.decisions.push(Decision { member, user, asked, arrived_ns, applied, ruling });
        }
    }

    fn check(&mut self, model: &mut Model, start: u64, log: &Log) -> Result<Judged, String> {
        let mut entries = changes::in_log(log, start);
        let acknowledged = changes::acknowledged(&self.changes, &entries);
        self.decisions.retain(|decision| decision.applied.0 >= start);
        for decision in self.decisions.iter_mut().filter(|decision| decision.asked.is_ordered()) {
            let earlier = acknowledged.iter().filter(|(_, at_ns)| *at_ns < decision.arrived_ns);
            let (from, to) = decision.applied;
            decision.applied.0 = earlier.map(|(index, _)| *index).fold(from, u64::max).min(to);
        }
        self.decisions.sort_by_key(|decision| decision.applied.0);

        let (mut waiting, mut open) = (self.decisions.iter().peekable(), Vec::new());
        let (mut judged, mut enabled_at) = (Judged::new(), model.auth.is_enabled.then_some(start));
        for index in start.. {
            while let Some(decision) = waiting.next_if(|decision| decision.applied.0 == index) {
                *judged.entry(decision.counted(model)).or_default() += 1;
                open.push(Judging::new(decision));
            }
            open.retain_mut(|judging| !judging.is_explained_by(model));
            if let Some(judging) = open.iter().find(|judging| judging.decision.applied.1 <= index) {
                return Err(judging.complaint());
            }
            if let Some(login) = self.logins.get(&index) {
                login.check(model, index)?;
                *judged.entry("judged: logins").or_default() += 1;
            }
            let Some(entry) = log.get(&(index + 1)) else { break };
            let before = (model.auth.is_enabled, model.auth.revision);
            model.apply(entry).map_err(|_| format!("entry {} holds a password in the clear", entry.index))?;
            if let Some(change) = entries.get_mut(&entry.index) {
                change.has_effect = before != (model.auth.is_enabled, model.auth.revision);
            }
            enabled_at = enabled_at.or(model.auth.is_enabled.then_some(entry.index));
            if let Some(id) = self.refused_leases.iter().find(|id| model.leases.contains_key(id)) {
                return Err(format!(
                    "entry {} grants lease {id}, although the grant was refused",
                    entry.index
                ));
            }
        }
        let end = log.last_key_value().map_or(start, |(index, _)| *index);
        // An imported log may end with changes that no client of this run requested. Enabling authentication is the
        // last of them, so the check starts there.
        let refused = changes::check(&self.changes, &entries, enabled_at.unwrap_or(end), end)?;
        judged.insert("judged: refused changes of users and roles", refused);
        Ok(judged)
    }
}

/// The index of the entry that created a simple token. The token itself contains the preceding index.
fn token_index(token: &str) -> Option<u64> {
    token.split_once('.')?.1.parse::<u64>().ok()?.checked_add(1)
}

/// Extracts the password from a simulated hash, which is just the password with a prefix.
fn password_in(hash: &[u8]) -> String {
    String::from_utf8_lossy(hash.rsplit(|byte| *byte == b'$').next().unwrap_or_default()).into_owned()
}

impl Login {
    fn check(&self, model: &Model, index: u64) -> Result<(), String> {
        let Login { user, password, token } = self;
        if model.auth.tokens.get(token) != Some(user) {
            return Err(format!(
                "{user} got the token {token:?}, which entry {index} does not give to that user"
            ));
        }
        let right = model.auth.users.get(user).map(|user| password_in(&user.password)).unwrap_or_default();
        if right == *password {
            return Ok(());
        }
        Err(format!(
            "{user} got a token for the password {password:?} at entry {index}, where it is {right:?}"
        ))
    }
}

impl Decision {
    fn is_identified(&self, model: &Model) -> bool {
        self.user.token.as_ref().is_some_and(|token| model.auth.tokens.contains_key(token))
    }

    /// The counter for this decision. `model` is the earliest state in which the member can have made it.
    fn counted(&self, model: &Model) -> &'static str {
        match self.ruling {
            Ruling::Passed => "judged: calls that users may make",
            Ruling::Denied => "judged: calls without the right",
            Ruling::Unidentified if self.user.token.is_none() => "judged: calls without a token",
            Ruling::Unidentified if self.user.name.is_empty() => "judged: calls with a made-up token",
            Ruling::Unidentified if self.is_identified(model) => {
                "judged: calls with a token that a member forgot"
            }
            Ruling::Unidentified => "judged: calls with an ended token",
        }
    }
}

/// The progress of checking one decision against successive states. A member may authenticate the caller in one state
/// and authorize the call in a later state.
struct Judging<'a> {
    decision: &'a Decision,
    need: Need,
    is_identified: bool,
    has_right: bool,
}

impl<'a> Judging<'a> {
    fn new(decision: &'a Decision) -> Judging<'a> {
        Judging { decision, need: decision.asked.need(), is_identified: false, has_right: false }
    }

    /// Takes the next state. Returns whether the states so far allow the decision.
    fn is_explained_by(&mut self, model: &Model) -> bool {
        let (Decision { user, ruling, .. }, is_on) = (self.decision, model.auth.is_enabled);
        match ruling {
            Ruling::Unidentified => true,
            Ruling::Denied => {
                self.need.may_be_denied_elsewhere() || is_on && !self.need.is_met(model, &user.name)
            }
            Ruling::Passed => {
                let is_open = matches!(self.need, Need::Nothing) && user.token.is_none();
                self.is_identified |= is_open || self.decision.is_identified(model);
                self.has_right |= self.need.is_met(model, &user.name);
                !is_on || self.is_identified && self.has_right
            }
        }
    }

    fn complaint(&self) -> String {
        let Decision { member, user: User { name, token }, asked, applied: (from, to), ruling, .. } =
            self.decision;
        let asked = match asked {
            Asked::Recorded(Call::Request(request)) => Short(request).to_string(),
            Asked::Recorded(Call::KeepAlive(lease)) => format!("keep-alive {lease}"),
            Asked::Other(call) => format!("{call:?}"),
        };
        let what = match (ruling, token) {
            (Ruling::Denied, _) => format!("denied a call of {name}, who has the right"),
            _ if self.is_identified => format!("allowed a call of {name}, who lacks the right"),
            (_, None) => "allowed a call without a token".into(),
            (_, Some(token)) if name.is_empty() => format!("allowed a call with the made-up token {token:?}"),
            (_, Some(token)) => format!("allowed a call with the ended token {token:?} of {name}"),
        };
        format!("m{} {what}, with {from} to {to} entries applied ({asked})", member + 1)
    }
}
