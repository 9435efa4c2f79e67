//! Authorization: no request succeeds that the replicated permissions forbid, and none is denied that they allow.
//!
//! The checker keeps every table of users and roles that a member showed, by its auth revision. A member decides on a
//! request under one of the revisions that it showed between arrival and response. If the request succeeded, one of
//! them must allow all of it; if it was denied, one must not. The checker computes permissions key by key, without the
//! members' intervals. Members with the same auth revision must show the same table.
use crate::world::{
    client::{
        events::{Answer, Call, ClientEvent, ClientObserver, Finding},
        restricted_user::KEYS,
    },
    cluster::Cluster,
};
use detcd_core::{
    KeyRange, StateUpdate,
    auth::{ROOT, Table},
};
use detcd_jepsen_like::history::{ClientError, Outcome, Request, TxnRequest};
use detcd_proto::authpb::permission::Type;
use detcd_testkit::shared::Shared;
use std::collections::BTreeMap;

#[derive(Clone, Default)]
pub struct Permissions(Shared<Inner>);

#[derive(Default)]
struct Inner {
    tables: BTreeMap<u64, Table>,
    checked: u64,
}

/// A user's request, with the member's states at its arrival and response.
struct Asked<'a> {
    user: &'a str,
    request: &'a Request,
    before: &'a StateUpdate,
    after: &'a StateUpdate,
    outcome: &'a Outcome,
}

impl Permissions {
    /// The number of checked responses.
    pub fn checked(&self) -> u64 {
        self.0.lock().checked
    }

    /// Compares a member's table with that of other members.
    fn check_state(&self, update: &StateUpdate) -> Option<String> {
        let table = &update.view.auth;
        let mut inner = self.0.lock();
        let known = inner.tables.entry(table.revision()).or_insert_with(|| table.clone());
        (!is_same(known, table)).then(|| {
            format!("two members show different users or roles at auth revision {}", table.revision())
        })
    }

    /// Checks a response against the permissions.
    fn check(&self, asked: &Asked<'_>) -> Option<String> {
        let mut inner = self.0.lock();
        let (before, after) = (&asked.before.view.auth, &asked.after.view.auth);
        let needs = needs(asked.request).filter(|needs| needs.iter().all(|need| !need.keys.is_empty()))?;
        let revisions = before.revision()..=after.revision();
        let tables: Vec<&Table> = inner.tables.range(revisions).map(|(_, table)| table).collect();
        let is_whole = tables.len() as u64 == after.revision() - before.revision() + 1;
        // Disabling authentication raises the auth revision without changing users or roles.
        let may_have_paused = tables.windows(2).any(|pair| is_same(pair[0], pair[1]));
        let was_on = before.is_enabled() && after.is_enabled() && !may_have_paused;
        if !was_on || !is_whole {
            return None;
        }
        let allows = |table: &&Table| needs.iter().all(|need| need.permitted(table, asked.user));
        let is_right = match asked.outcome {
            Outcome::Ok(_) => tables.iter().any(allows),
            Outcome::Failed(ClientError::Other(text)) if text.contains("permission denied") => {
                // A key range also covers keys that no client uses, so denying it may be correct.
                needs.iter().any(|need| need.is_interval) || !tables.iter().all(allows)
            }
            Outcome::Failed(_) | Outcome::Unknown(_) => return None,
        };
        inner.checked += 1;
        (!is_right).then(|| {
            format!(
                "user {} at auth revision {} to {}: {:?} came to {:?}",
                asked.user,
                before.revision(),
                after.revision(),
                asked.request,
                asked.outcome
            )
        })
    }
}

impl ClientObserver for Permissions {
    fn observe(&self, event: ClientEvent<'_>, _: &Cluster) -> Option<Finding> {
        match event {
            ClientEvent::Answering(&Answer { user, call, outcome, state: after, .. }) => {
                let (Some((user, before)), Call::Request(request)) = (user, call) else { return None };
                let asked = Asked { user: &user.name, request, before, after, outcome };
                let wrong = self
                    .check_state(before)
                    .or_else(|| self.check_state(after))
                    .or_else(|| self.check(&asked));
                return Some(("auth", wrong?));
            }
            ClientEvent::LoggedIn { user, is_right_password: false } => {
                return Some(("auth", format!("{user} logged in with a wrong password")));
            }
            _ => {}
        }
        None
    }
}

fn is_same(one: &Table, other: &Table) -> bool {
    one.users().eq(other.users()) && one.roles().eq(other.roles())
}

/// Keys that a request reads or writes.
struct Need {
    keys: Vec<&'static str>,
    writes: bool,
    is_interval: bool,
}

impl Need {
    fn of(key: &[u8], range_end: &[u8], writes: bool) -> Need {
        let range = KeyRange::new(key.to_vec().into(), range_end.to_vec().into());
        let keys = KEYS.into_iter().filter(|key| range.contains(key.as_bytes())).collect();
        Need { keys, writes, is_interval: !range.is_single() }
    }

    fn permitted(&self, table: &Table, user: &str) -> bool {
        let Some(user) = table.user(user) else { return false };
        let kinds = [if self.writes { Type::Write } else { Type::Read }, Type::Readwrite].map(i32::from);
        let permissions = || {
            let roles = user.roles().iter().filter_map(|role| table.role(role));
            roles
                .flat_map(|role| role.permissions())
                .filter(|permission| kinds.contains(&permission.perm_type))
        };
        let covers = |key: &&str| {
            permissions().any(|permission| {
                let range = KeyRange::new(permission.key.clone(), permission.range_end.clone());
                range.contains(key.as_bytes())
            })
        };
        user.has_role(ROOT) || self.keys.iter().all(covers)
    }
}

/// The key permissions that a request needs; `None` for requests that only [`Access`](super::Access) judges.
fn needs(request: &Request) -> Option<Vec<Need>> {
    Some(match request {
        Request::Put(put) if put.prev_kv || put.lease != 0 => return None,
        Request::Delete(delete) if delete.prev_kv => return None,
        Request::Range(range) => vec![Need::of(&range.key, &range.range_end, false)],
        Request::Put(put) => vec![Need::of(&put.key, &[], true)],
        Request::Delete(delete) => vec![Need::of(&delete.key, &delete.range_end, true)],
        Request::Txn(txn) => txn_needs(txn)?,
        Request::Compact { .. } | Request::LeaseGrant { .. } | Request::LeaseRevoke { .. } => return None,
    })
}

fn txn_needs(txn: &TxnRequest) -> Option<Vec<Need>> {
    let mut all: Vec<Need> =
        txn.compares.iter().map(|guard| Need::of(&guard.key, &guard.range_end, false)).collect();
    for request in txn.success.iter().chain(&txn.failure) {
        all.extend(needs(request)?);
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use detcd_core::{RaftStatus, View, store::Store};
    use detcd_jepsen_like::history::{PutResponse, Response};
    use detcd_proto::authpb::Permission;

    fn update(table: &Table) -> StateUpdate {
        let view = View {
            keyspace: Store::default().keyspace().clone(),
            leases: Default::default(),
            auth: table.clone(),
            members: Default::default(),
            removed: Default::default(),
            alarms: Default::default(),
            cluster_version: None,
            downgrade: None,
        };
        StateUpdate {
            view,
            changes: Vec::new(),
            entries: Vec::new(),
            is_from_snapshot: false,
            raft_status: RaftStatus::default(),
            log_position: Default::default(),
            tally: Default::default(),
        }
    }

    /// `ann` may write one key.
    fn table() -> Table {
        let mut table = Table::default();
        let added = [table.add_user(ROOT, Bytes::new(), None), table.add_user("ann", Bytes::new(), None)];
        let perm = Permission { perm_type: Type::Write.into(), key: KEYS[1].into(), ..Default::default() };
        let roles = [table.add_role("r"), table.grant_role("ann", "r"), table.grant_role(ROOT, ROOT)];
        let granted = [table.grant_permission("r", Some(perm)), table.enable()];
        assert!([&added[..], &roles, &granted].concat().iter().all(Result::is_ok));
        table
    }

    fn wrong(before: &Table, after: &Table, request: &Request, outcome: &Outcome) -> Option<String> {
        let (permissions, before, after) = (Permissions::default(), update(before), update(after));
        assert_eq!(permissions.check_state(&before).or_else(|| permissions.check_state(&after)), None);
        let user = "ann";
        permissions.check(&Asked { user, request, before: &before, after: &after, outcome })
    }

    #[test]
    fn answers_follow_the_permissions() {
        let table = table();
        let done = Outcome::Ok(Response::Put(PutResponse::default()));
        let denied = Outcome::Failed(ClientError::Other("etcdserver: permission denied".into()));
        let put = |key: &str| Request::put(key, "v");
        assert_eq!(wrong(&table, &table, &put(KEYS[1]), &done), None);
        assert_eq!(wrong(&table, &table, &put(KEYS[2]), &denied), None);
        assert!(wrong(&table, &table, &put(KEYS[2]), &done).is_some());
        assert!(wrong(&table, &table, &put(KEYS[1]), &denied).is_some());
        assert!(wrong(&table, &table, &Request::get(KEYS[1]), &done).is_some(), "it may only write");
        let both = TxnRequest {
            compares: Vec::new(),
            success: vec![put(KEYS[1])],
            failure: vec![Request::get(KEYS[1])],
        };
        assert!(wrong(&table, &table, &Request::Txn(both), &done).is_some());
        // The permissions changed during the request, so both outcomes are right.
        let mut changed = table.clone();
        assert_eq!(changed.revoke_role("ann", "r"), Ok(()));
        for outcome in [&done, &denied] {
            assert_eq!(wrong(&table, &changed, &put(KEYS[1]), outcome), None);
        }
    }

    #[test]
    fn one_revision_has_one_table() {
        let (one, mut other) = (table(), table());
        assert_eq!(other.change_password("ann", Bytes::from_static(b"other")), Ok(()));
        let mut same_revision = one.clone();
        assert_eq!(same_revision.change_password("ann", Bytes::from_static(b"new")), Ok(()));
        let permissions = Permissions::default();
        assert_eq!(permissions.check_state(&update(&other)), None);
        assert!(permissions.check_state(&update(&same_revision)).is_some());
    }
}
