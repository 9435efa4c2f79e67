//! Log entries as text, each with the client that asked for it.
use super::{EntryKind, requests};
use detcd_core::MemberId;
use detcd_jepsen_like::history::{History, Request, Response, messages};
use detcd_proto::{
    Message as _,
    authpb::permission,
    etcdserverpb::{self as pb, InternalRaftRequest},
    raftpb::{ConfChange, ConfChangeType, Entry, EntryType},
};
use detcd_testkit::quoted::Quoted;
use std::collections::BTreeMap;

/// Maximum length of a request's text. Nested transactions can be very long.
const CHARS_MAX: usize = 80;

/// A request of the history.
struct Asked {
    operation: usize,
    client: u32,
    /// The revision of its response.
    revision: Option<i64>,
}

pub struct EntryTexts {
    /// The writes of the history, by their encoding in an entry without a header.
    asked: BTreeMap<Vec<u8>, Vec<Asked>>,
    /// The member on each machine.
    ids: Vec<MemberId>,
}

impl EntryTexts {
    pub fn new(history: &History, ids: Vec<MemberId>) -> EntryTexts {
        let mut asked: BTreeMap<Vec<u8>, Vec<Asked>> = BTreeMap::new();
        for (operation, op) in history.ops().iter().enumerate() {
            let Some(request) = proposal(&op.request) else { continue };
            let revision = op.response().map(Response::revision);
            asked.entry(request.encode_to_vec()).or_default().push(Asked {
                operation,
                client: op.client,
                revision,
            });
        }
        EntryTexts { asked, ids }
    }

    /// Returns `entry 16 of term 2 (put k0=a; #31 of c1, proposed by m2)`. `revision` is the one after the entry.
    pub fn of(&self, entry: &Entry, revision: i64) -> (EntryKind, String) {
        let (kind, content) = self.content(entry, revision);
        (kind, format!("entry {} of term {} ({content})", entry.index, entry.term))
    }

    fn content(&self, entry: &Entry, revision: i64) -> (EntryKind, String) {
        let data = entry.data.as_deref().unwrap_or_default();
        if entry.r#type == EntryType::EntryConfChange as i32 {
            let text = ConfChange::decode(data).map(|change| self.change(&change));
            return (EntryKind::Members, text.unwrap_or_else(|_| "a membership change".to_owned()));
        }
        if data.is_empty() {
            return (EntryKind::Other, "a new leader's first".to_owned());
        }
        let Ok(mut request) = InternalRaftRequest::decode(data) else {
            return (EntryKind::Other, "a request of etcd 2".to_owned());
        };
        let header = request.header.take().unwrap_or_default();
        let id = std::mem::take(&mut request.id).max(header.id);
        let user = Some(header.username).filter(|name| !name.is_empty()).map(|name| format!("as {name}"));
        let from = [self.client(&request, revision), user, self.proposer(id)];
        let from: Vec<String> = from.into_iter().flatten().collect();
        let (kind, mut text) = match about_users(&request) {
            Some(text) => (EntryKind::Users, text),
            None if request.compaction.is_some() => (EntryKind::Compaction, requests::text(&request)),
            None => (EntryKind::Other, requests::text(&request)),
        };
        if let Some((end, _)) = text.char_indices().nth(CHARS_MAX) {
            text.replace_range(end.., " …");
        }
        (kind, if from.is_empty() { text } else { format!("{text}; {}", from.join(", ")) })
    }

    /// The operation that became this entry. Equal requests are told apart by the revisions of their responses.
    fn client(&self, request: &InternalRaftRequest, revision: i64) -> Option<String> {
        let mut equal: Vec<&Asked> = self.asked.get(&request.encode_to_vec())?.iter().collect();
        if equal.len() > 1 {
            let is_answered = equal.iter().any(|asked| asked.revision == Some(revision));
            equal.retain(|asked| asked.revision == is_answered.then_some(revision));
        }
        match equal[..] {
            [only] => Some(format!("#{} of c{}", only.operation, only.client)),
            [first, ..] if equal.iter().all(|other| other.client == first.client) => {
                Some(format!("of c{}", first.client))
            }
            _ => None,
        }
    }

    /// A request's ID begins with the low 16 bits of the ID of the member that proposed it.
    fn proposer(&self, request: u64) -> Option<String> {
        let slot = self.ids.iter().position(|id| request != 0 && id.0 & 0xffff == request >> 48)?;
        Some(format!("proposed by m{}", slot + 1))
    }

    fn change(&self, change: &ConfChange) -> String {
        let name = format!("{:x}", change.node_id);
        let context = String::from_utf8_lossy(change.context.as_deref().unwrap_or_default());
        let what = match change.r#type() {
            ConfChangeType::ConfChangeAddNode if context.contains("\"isPromote\":true") => "promote",
            ConfChangeType::ConfChangeAddNode => "add the voter",
            ConfChangeType::ConfChangeAddLearnerNode => "add the learner",
            ConfChangeType::ConfChangeRemoveNode => "remove",
            ConfChangeType::ConfChangeUpdateNode => "change the URLs of",
        };
        let proposer = self.proposer(change.id).map_or(String::new(), |text| format!("; {text}"));
        format!("{what} {name}{proposer}")
    }
}

/// The request as a member proposes it. None for a read.
fn proposal(request: &Request) -> Option<InternalRaftRequest> {
    let mut proposal = InternalRaftRequest::default();
    match *request {
        Request::Range(_) => return None,
        Request::Put(ref put) => proposal.put = Some(messages::put(put)),
        Request::Delete(ref delete) => proposal.delete_range = Some(messages::delete(delete)),
        Request::Txn(ref txn) => proposal.txn = Some(messages::txn(txn)),
        Request::Compact { revision } => {
            proposal.compaction = Some(pb::CompactionRequest { revision, physical: false })
        }
        Request::LeaseGrant { id, ttl } => proposal.lease_grant = Some(pb::LeaseGrantRequest { id, ttl }),
        Request::LeaseRevoke { id } => proposal.lease_revoke = Some(pb::LeaseRevokeRequest { id }),
    }
    Some(proposal)
}

/// A request that changes users, roles or tokens.
fn about_users(request: &InternalRaftRequest) -> Option<String> {
    let keys = |key: &[u8], end: &[u8]| match end {
        [] => Quoted(key).to_string(),
        _ => format!("{}..{}", Quoted(key), Quoted(end)),
    };
    let granted = request.auth_role_grant_permission.as_ref().and_then(|grant| {
        let perm = grant.perm.as_ref()?;
        let kind = permission::Type::try_from(perm.perm_type).map_or("?", |kind| kind.as_str_name());
        Some(format!("grant {kind} on {} to role {}", keys(&perm.key, &perm.range_end), grant.name))
    });
    let revoked = request.auth_role_revoke_permission.as_ref();
    let texts = [
        request.auth_enable.as_ref().map(|_| "enable authentication".to_owned()),
        request.auth_disable.as_ref().map(|_| "disable authentication".to_owned()),
        request.authenticate.as_ref().map(|it| format!("log in {}", it.name)),
        request.auth_user_add.as_ref().map(|it| format!("add user {}", it.name)),
        request.auth_user_delete.as_ref().map(|it| format!("delete user {}", it.name)),
        request.auth_user_change_password.as_ref().map(|it| format!("change the password of {}", it.name)),
        request.auth_user_grant_role.as_ref().map(|it| format!("grant role {} to {}", it.role, it.user)),
        request.auth_user_revoke_role.as_ref().map(|it| format!("revoke role {} from {}", it.role, it.name)),
        request.auth_role_add.as_ref().map(|it| format!("add role {}", it.name)),
        request.auth_role_delete.as_ref().map(|it| format!("delete role {}", it.role)),
        granted,
        revoked.map(|it| format!("revoke {} from role {}", keys(&it.key, &it.range_end), it.role)),
    ];
    texts.into_iter().flatten().next()
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_jepsen_like::history::{Outcome, PutResponse};

    fn entry(request: InternalRaftRequest) -> Entry {
        let header = Some(pb::RequestHeader { id: 0xbeef << 48 | 9, ..Default::default() });
        let data = Some(InternalRaftRequest { header, ..request }.encode_to_vec().into());
        Entry { r#type: 0, term: 2, index: 16, data }
    }

    #[test]
    fn equal_requests_are_told_apart_by_their_revisions() {
        let (mut history, put) = (History::new(), Request::put("k", "a"));
        for (client, revision) in [(1, 5), (2, 6)] {
            let operation = history.call(client, u64::from(client) * 2, put.clone());
            let answer = Response::Put(PutResponse { revision, prev_kv: None });
            history.ret(operation, u64::from(client) * 2 + 1, Outcome::Ok(answer));
        }
        let texts = EntryTexts::new(&history, vec![MemberId(1), MemberId(0x7_beef)]);
        let entry = entry(proposal(&put).unwrap());
        assert_eq!(texts.of(&entry, 6).1, "entry 16 of term 2 (put k=a; #1 of c2, proposed by m2)");
        assert_eq!(texts.of(&entry, 7).1, "entry 16 of term 2 (put k=a; proposed by m2)");
    }
}
