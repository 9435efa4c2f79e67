//! Matches the calls that change users and roles with the entries of the log.
use super::{Log, password_in};
use crate::world::client::auth_call::{AuthResult, Command};
use detcd_proto::{Message as _, authpb::Permission, etcdserverpb::InternalRaftRequest, raftpb::EntryType};
use detcd_testkit::reference::from_base64;
use std::collections::BTreeMap;

/// A call that has reached a member.
pub struct Change {
    command: Command,
    /// The member's applied index when the call arrived. The call's entry has a higher index.
    after: u64,
    end: End,
}

#[derive(Clone, Copy, PartialEq)]
enum End {
    Unknown,
    Refused,
    /// The member had applied the entries up to `applied`.
    Acknowledged {
        applied: u64,
        at_ns: u64,
    },
}

/// An entry that asks for a change.
pub struct Logged {
    command: Command,
    pub has_effect: bool,
}

type Entries = BTreeMap<u64, Logged>;

impl Change {
    pub fn new(command: Command, after: u64) -> Change {
        Change { command: as_logged(command), after, end: End::Unknown }
    }

    /// The last index that the call's entry can have.
    fn last_index(&self) -> u64 {
        if let End::Acknowledged { applied, .. } = self.end { applied } else { u64::MAX }
    }

    /// The entries that this call may have proposed.
    fn entries<'a>(&'a self, entries: &'a Entries) -> impl Iterator<Item = (&'a u64, &'a Logged)> {
        let possible = entries.range(self.after + 1..).take_while(|(index, _)| **index <= self.last_index());
        possible.filter(|(_, entry)| entry.command == self.command)
    }
}

/// Records the response to a call. Calls with the same command and arrival index are interchangeable.
pub fn answer(
    changes: &mut [Change],
    command: &Command,
    (after, applied): (u64, u64),
    result: &AuthResult,
    at_ns: u64,
) {
    let command = as_logged(command.clone());
    let is_it = |change: &&mut Change| {
        change.end == End::Unknown && change.after == after && change.command == command
    };
    if let Some(change) = changes.iter_mut().rev().find(is_it) {
        change.end = match result {
            Ok(_) => End::Acknowledged { applied, at_ns },
            Err(error) if error.is_refusal() => End::Refused,
            Err(_) => End::Unknown,
        };
    }
}

/// The changes in the log after `start`, by index.
pub fn in_log(log: &Log, start: u64) -> Entries {
    let normal =
        log.range(start + 1..).filter(|(_, entry)| entry.r#type == i32::from(EntryType::EntryNormal));
    let logged = normal.filter_map(|(index, entry)| {
        let command = command_of(InternalRaftRequest::decode(entry.data.clone()?).ok()?)?;
        Some((*index, Logged { command, has_effect: false }))
    });
    logged.collect()
}

/// For each acknowledged change, the lowest index that its entry can have, and the time of its response.
pub fn acknowledged(changes: &[Change], entries: &Entries) -> Vec<(u64, u64)> {
    let place = |change: &Change| {
        let End::Acknowledged { at_ns, .. } = change.end else { return None };
        Some((*change.entries(entries).next()?.0, at_ns))
    };
    changes.iter().filter_map(place).collect()
}

/// Checks that each acknowledged call has an entry, and that each effective entry after `begin` matches a distinct call
/// that was not refused. The log ends at `end`. Returns the number of refused calls.
pub fn check(changes: &[Change], entries: &Entries, begin: u64, end: u64) -> Result<u64, String> {
    for change in changes.iter().filter(|change| change.last_index() <= end) {
        let Change { command, after, .. } = change;
        let may_repeat = matches!(command, Command::GrantRole(..) | Command::Enable | Command::Disable);
        if !change.entries(entries).any(|(_, entry)| entry.has_effect || may_repeat) {
            let last = change.last_index();
            return Err(format!(
                "a change was acknowledged, but no entry from {} to {last} makes it in the reference model ({command:?})",
                after + 1
            ));
        }
    }
    // Greedy matching: each entry takes the call whose index range ends first, leaving the most choice to later
    // entries.
    let mut unused: Vec<&Change> = changes.iter().filter(|change| change.end != End::Refused).collect();
    let refused = changes.len() - unused.len();
    unused.sort_by_key(|change| change.last_index());
    for (&index, Logged { command, .. }) in entries.range(begin + 1..).filter(|(_, entry)| entry.has_effect) {
        let fits = |change: &&Change| {
            change.after < index && index <= change.last_index() && change.command == *command
        };
        let Some(place) = unused.iter().position(fits) else {
            return Err(format!(
                "entry {index} makes a change that was refused, or makes it twice ({command:?})"
            ));
        };
        unused.remove(place);
    }
    Ok(refused as u64)
}

/// Clears the fields that the command's log entry does not carry, so that the two compare equal.
fn as_logged(command: Command) -> Command {
    match command {
        Command::Revoke(role, permission) => Command::Revoke(role, Permission { perm_type: 0, ..permission }),
        command => command,
    }
}

fn command_of(request: InternalRaftRequest) -> Option<Command> {
    Some(if let Some(add) = request.auth_user_add {
        Command::AddUser(add.name)
    } else if let Some(delete) = request.auth_user_delete {
        Command::DeleteUser(delete.name)
    } else if let Some(change) = request.auth_user_change_password {
        Command::Password(change.name, password_in(&from_base64(&change.hashed_password)?))
    } else if let Some(add) = request.auth_role_add {
        Command::AddRole(add.name)
    } else if let Some(delete) = request.auth_role_delete {
        Command::DeleteRole(delete.role)
    } else if let Some(grant) = request.auth_user_grant_role {
        Command::GrantRole(grant.user, grant.role)
    } else if let Some(revoke) = request.auth_user_revoke_role {
        Command::RevokeRole(revoke.name, revoke.role)
    } else if let Some(grant) = request.auth_role_grant_permission {
        Command::Grant(grant.name, grant.perm?)
    } else if let Some(revoke) = request.auth_role_revoke_permission {
        Command::Revoke(
            revoke.role,
            Permission { perm_type: 0, key: revoke.key, range_end: revoke.range_end },
        )
    } else if request.auth_enable.is_some() {
        Command::Enable
    } else {
        request.auth_disable.map(|_| Command::Disable)?
    })
}
