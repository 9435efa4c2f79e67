//! The reply or error of a request, with etcd's order of checks. The model is in the state before the request.
use super::{
    Auth, Model,
    apply::{TTL_MAX, puts},
    from_base64,
    responses::{self, header},
    users::ROOT,
};
use detcd_core::{ClientError as Error, Outcome, Reply};
use detcd_proto::{
    authpb::Permission,
    etcdserverpb::{
        self as pb, AlarmMember, AlarmType, InternalRaftRequest, RequestOp, request_op::Request,
        response_op::Response,
    },
};

fn require(condition: bool, error: Error) -> Result<(), Error> {
    if condition { Ok(()) } else { Err(error) }
}

/// The validation of an operation before it is proposed, without the check for duplicate keys.
pub fn validate(op: &RequestOp, ops_max: usize) -> Result<(), Error> {
    match op.request.as_ref().ok_or(Error::KeyNotFound)? {
        Request::RequestRange(range) => {
            require(!range.key.is_empty(), Error::EmptyKey)?;
            require(
                (0..3).contains(&range.sort_order) && (0..5).contains(&range.sort_target),
                Error::InvalidSortOption,
            )
        }
        Request::RequestPut(put) => {
            require(!put.key.is_empty(), Error::EmptyKey)?;
            require(!put.ignore_value || put.value.is_empty(), Error::ValueProvided)?;
            require(!put.ignore_lease || put.lease == 0, Error::LeaseProvided)
        }
        Request::RequestDeleteRange(delete) => require(!delete.key.is_empty(), Error::EmptyKey),
        Request::RequestTxn(txn) => {
            let ops = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
            require(ops <= ops_max, Error::TooManyOps)?;
            require(txn.compare.iter().all(|guard| !guard.key.is_empty()), Error::EmptyKey)?;
            txn.success.iter().chain(&txn.failure).try_for_each(|op| validate(op, ops_max - ops))
        }
    }
}

/// The put, delete or transaction in a request.
pub fn write_in(request: &InternalRaftRequest) -> Option<Request> {
    let delete = request.delete_range.clone().map(Request::RequestDeleteRange);
    request.put.clone().map(Request::RequestPut).or(delete).or(request.txn.clone().map(Request::RequestTxn))
}

pub fn reply(response: Response) -> Reply {
    match response {
        Response::ResponsePut(put) => Reply::Put(put),
        Response::ResponseDeleteRange(delete) => Reply::DeleteRange(delete),
        Response::ResponseTxn(txn) => Reply::Txn(txn),
        Response::ResponseRange(_) => Reply::Done,
    }
}

/// The error for a user who lacks a right. `revision` is the auth revision at which the user was identified.
pub fn denial(model: &Model, revision: u64) -> Error {
    match revision {
        0 => Error::UserEmpty,
        _ if revision < model.auth.revision => Error::AuthOldRevision,
        _ => Error::PermissionDenied,
    }
}

/// The outcome of the entry at `index`, without a quota.
pub fn outcome(model: &Model, index: u64, request: &InternalRaftRequest) -> Outcome {
    let pb::RequestHeader { username, auth_revision, .. } = request.header.clone().unwrap_or_default();
    let (rights, now) = (model.rights(&username, auth_revision), header(model.revision));
    let admit = |takes_space: bool, is_allowed| {
        require(!model.has_alarm(AlarmType::Corrupt), Error::Corrupt)?;
        require(!(takes_space && model.has_alarm(AlarmType::Nospace)), Error::NoSpace)?;
        require(is_allowed, denial(model, auth_revision))
    };
    Ok(if let Some(write) = write_in(request) {
        let txn = responses::all_of(std::slice::from_ref(&write));
        admit(puts(&txn), rights.may_run(&txn))?;
        reply(responses::write(model, &write)?)
    } else if let Some(compaction) = request.compaction {
        admit(false, true)?;
        Reply::Compaction(pb::CompactionResponse {
            header: responses::compaction(model, compaction.revision)?,
        })
    } else if let Some(pb::LeaseGrantRequest { id, ttl }) = request.lease_grant {
        admit(true, true)?;
        require(ttl <= TTL_MAX, Error::LeaseTTLTooLarge)?;
        require(id != 0, Error::LeaseNotFound)?;
        require(!model.leases.contains_key(&id), Error::LeaseExist)?;
        Reply::LeaseGrant(pb::LeaseGrantResponse {
            header: now,
            id,
            ttl: ttl.max(model.ttl_min),
            ..Default::default()
        })
    } else if let Some(pb::LeaseRevokeRequest { id }) = request.lease_revoke {
        admit(false, rights.may_change_lease(id))?;
        require(model.leases.contains_key(&id), Error::LeaseNotFound)?;
        Reply::LeaseRevoke(pb::LeaseRevokeResponse {
            header: header(model.revision + i64::from(!model.keys_of(id).is_empty())),
        })
    } else if let Some(pb::AlarmRequest { action, member_id, alarm }) = request.alarm {
        let named = AlarmMember { member_id, alarm };
        let active = alarms(model).into_iter();
        let alarms = match action {
            0 => active.filter(|active| alarm == 0 || active.alarm == alarm).collect(),
            1 => Vec::from_iter((alarm != 0).then_some(named)),
            2 => active.filter(|active| *active == named).collect(),
            _ => return Err(Error::NotBuilt("an alarm action of this number")),
        };
        Reply::Alarm(pb::AlarmResponse { header: now, alarms })
    } else if request.lease_checkpoint.is_some() || request.range.is_some() {
        Reply::Done
    } else {
        model.auth.outcome(index, &username, request, now)?
    })
}

pub fn alarms(model: &Model) -> Vec<AlarmMember> {
    model.alarms.iter().map(|&(member_id, alarm)| AlarmMember { member_id, alarm }).collect()
}

type Header = Option<pb::ResponseHeader>;

impl Auth {
    fn outcome(&self, index: u64, caller: &str, request: &InternalRaftRequest, header: Header) -> Outcome {
        let is_open = request.authenticate.is_some()
            || request.auth_status.is_some()
            || request.auth_user_get.as_ref().is_some_and(|get| get.name == caller)
            || request.auth_role_get.as_ref().is_some_and(|get| self.holds(caller, &get.role));
        if self.is_enabled && !is_open {
            require(!caller.is_empty(), Error::UserEmpty)?;
            require(self.users.contains_key(caller), Error::UserNotFound)?;
            require(self.is_root(caller), Error::PermissionDenied)?;
        }
        Ok(if let Some(login) = &request.authenticate {
            require(self.is_enabled, Error::AuthNotEnabled)?;
            require(
                self.users.get(&login.name).is_some_and(|user| !user.has_no_password),
                Error::AuthFailed,
            )?;
            let token = if login.simple_token.is_empty() {
                String::new()
            } else {
                format!("{}.{}", login.simple_token, index - 1)
            };
            Reply::Authenticate(pb::AuthenticateResponse { header, token })
        } else if request.auth_status.is_some() {
            Reply::AuthStatus(pb::AuthStatusResponse {
                header,
                enabled: self.is_enabled,
                auth_revision: self.revision,
            })
        } else if request.auth_enable.is_some() {
            require(self.users.contains_key(ROOT), Error::RootUserNotExist)?;
            require(self.is_root(ROOT), Error::RootRoleNotExist)?;
            Reply::AuthEnable(pb::AuthEnableResponse { header })
        } else if request.auth_disable.is_some() {
            Reply::AuthDisable(pb::AuthDisableResponse { header })
        } else {
            self.user_outcome(request, header)?
        })
    }

    fn user_outcome(&self, request: &InternalRaftRequest, header: Header) -> Outcome {
        let user = |name: &String| self.users.get(name).ok_or(Error::UserNotFound);
        let password =
            |is_unused: bool, hash| require(is_unused || from_base64(hash).is_some(), Error::NoPasswordUser);
        Ok(if let Some(add) = &request.auth_user_add {
            require(!add.name.is_empty(), Error::UserEmpty)?;
            require(user(&add.name).is_err(), Error::UserAlreadyExist)?;
            password(add.options.is_some_and(|options| options.no_password), &add.hashed_password)?;
            Reply::UserAdd(pb::AuthUserAddResponse { header })
        } else if let Some(get) = &request.auth_user_get {
            Reply::UserGet(pb::AuthUserGetResponse { header, roles: user(&get.name)?.roles.clone() })
        } else if let Some(delete) = &request.auth_user_delete {
            require(!self.is_protected(&delete.name), Error::InvalidAuthMgmt)?;
            user(&delete.name)?;
            Reply::UserDelete(pb::AuthUserDeleteResponse { header })
        } else if let Some(change) = &request.auth_user_change_password {
            password(user(&change.name)?.has_no_password, &change.hashed_password)?;
            Reply::UserChangePassword(pb::AuthUserChangePasswordResponse { header })
        } else if let Some(grant) = &request.auth_user_grant_role {
            user(&grant.user)?;
            require(grant.role == ROOT || self.roles.contains_key(&grant.role), Error::RoleNotFound)?;
            Reply::UserGrantRole(pb::AuthUserGrantRoleResponse { header })
        } else if let Some(revoke) = &request.auth_user_revoke_role {
            require(!(self.is_protected(&revoke.name) && revoke.role == ROOT), Error::InvalidAuthMgmt)?;
            require(user(&revoke.name)?.roles.contains(&revoke.role), Error::RoleNotGranted)?;
            Reply::UserRevokeRole(pb::AuthUserRevokeRoleResponse { header })
        } else if request.auth_user_list.is_some() {
            Reply::UserList(pb::AuthUserListResponse { header, users: self.users.keys().cloned().collect() })
        } else {
            self.role_outcome(request, header)?
        })
    }

    fn role_outcome(&self, request: &InternalRaftRequest, header: Header) -> Outcome {
        let role = |name: &String| self.roles.get(name).ok_or(Error::RoleNotFound);
        Ok(if let Some(add) = &request.auth_role_add {
            require(!add.name.is_empty(), Error::RoleEmpty)?;
            require(role(&add.name).is_err(), Error::RoleAlreadyExist)?;
            Reply::RoleAdd(pb::AuthRoleAddResponse { header })
        } else if let Some(get) = &request.auth_role_get {
            let (held, all) =
                (role(&get.role)?, Permission { perm_type: 2, key: "".into(), range_end: "\0".into() });
            Reply::RoleGet(pb::AuthRoleGetResponse {
                header,
                perm: if get.role == ROOT { vec![all] } else { held.clone() },
            })
        } else if let Some(delete) = &request.auth_role_delete {
            require(!self.is_protected(&delete.role), Error::InvalidAuthMgmt)?;
            role(&delete.role)?;
            Reply::RoleDelete(pb::AuthRoleDeleteResponse { header })
        } else if let Some(grant) = &request.auth_role_grant_permission {
            let Permission { key, range_end, .. } = grant.perm.as_ref().ok_or(Error::PermissionNotGiven)?;
            require(
                !key.is_empty() && (matches!(range_end[..], [] | [0]) || key < range_end),
                Error::InvalidAuthMgmt,
            )?;
            role(&grant.name)?;
            Reply::RoleGrantPermission(pb::AuthRoleGrantPermissionResponse { header })
        } else if let Some(revoke) = &request.auth_role_revoke_permission {
            let is_named = |held: &Permission| held.key == revoke.key && held.range_end == revoke.range_end;
            require(role(&revoke.role)?.iter().any(is_named), Error::PermissionNotGranted)?;
            Reply::RoleRevokePermission(pb::AuthRoleRevokePermissionResponse { header })
        } else {
            Reply::RoleList(pb::AuthRoleListResponse { header, roles: self.roles.keys().cloned().collect() })
        })
    }
}
