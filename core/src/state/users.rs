//! Applies changes to users, roles and permissions. The client's identity is in the entry's header, so every member
//! reaches the same decision. The permission checks are in [`auth`](crate::auth).
use super::{ApplyEvent, RequestResult, State, unsupported};
use crate::{
    ClientError, Reply,
    auth::{
        Principal, ROOT, TokenChange, base64,
        bcrypt::{self, SaltSource},
    },
    seeded,
};
use alloc::{format, string::String, vec::Vec};
use bytes::Bytes;
use detcd_proto::{
    authpb::{Permission, permission},
    etcdserverpb::{
        AuthDisableResponse, AuthEnableResponse, AuthRoleAddResponse, AuthRoleDeleteResponse,
        AuthRoleGetResponse, AuthRoleGrantPermissionResponse, AuthRoleListResponse,
        AuthRoleRevokePermissionResponse, AuthStatusResponse, AuthUserAddRequest, AuthUserAddResponse,
        AuthUserChangePasswordRequest, AuthUserChangePasswordResponse, AuthUserDeleteResponse,
        AuthUserGetResponse, AuthUserGrantRoleResponse, AuthUserListResponse, AuthUserRevokeRoleResponse,
        AuthenticateResponse, InternalAuthenticateRequest, InternalRaftRequest,
    },
};

impl State {
    /// Applies an auth request. Any other request fails as unsupported.
    pub(super) fn apply_auth(
        &mut self,
        origin: SaltSource,
        principal: &Principal,
        request: InternalRaftRequest,
    ) -> RequestResult {
        let header = self.header();
        let (table, bugs) = (&mut self.auth, self.store.bugs);
        if let Some(request) = request.authenticate {
            return self.authenticate(origin.index, *request);
        }
        if let Some(request) = request.auth_user_get {
            table.permit_user_get(principal, &request.name)?;
            let roles = table.user(&request.name).ok_or(ClientError::UserNotFound)?.roles().to_vec();
            return without_event(Reply::UserGet(AuthUserGetResponse { header, roles }));
        }
        if let Some(request) = request.auth_role_get {
            table.permit_role_get(principal, &request.role)?;
            let role = table.role(&request.role).ok_or(ClientError::RoleNotFound)?;
            let perm =
                if request.role == ROOT { [root_permission()].into() } else { role.permissions().to_vec() };
            return without_event(Reply::RoleGet(AuthRoleGetResponse { header, perm }));
        }
        if request.auth_status.is_some() {
            let (enabled, auth_revision) = (table.is_enabled(), table.revision());
            return without_event(Reply::AuthStatus(AuthStatusResponse { header, enabled, auth_revision }));
        }
        if !requires_root(&request) {
            // Not simulated: an unknown request, which `classify_request` rejects, and the seeded bugs' reverts below.
            return Err(unsupported("it asks for nothing that is known"));
        }
        seeded!(
            (),
            bugs,
            DeniedGrantTakesEffect = if let Some(request) = &request.auth_user_grant_role {
                table.grant_role(&request.user, &request.role).ok();
            }
        );
        table.permit_admin(principal)?;
        if request.auth_enable.is_some() {
            table.enable()?;
            without_event(Reply::AuthEnable(AuthEnableResponse { header }))
        } else if request.auth_disable.is_some() {
            let event = if table.disable() {
                ApplyEvent::TokensChanged(TokenChange::AllDropped)
            } else {
                ApplyEvent::None
            };
            Ok((Reply::AuthDisable(AuthDisableResponse { header }), event))
        } else if let Some(request) = request.auth_user_add {
            self.add_user(origin, *request)
        } else if let Some(request) = request.auth_user_delete {
            table.delete_user(&request.name)?;
            let event =
                seeded!(drop_tokens(request.name), bugs, TokenSurvivesUserDeletion = ApplyEvent::None);
            Ok((Reply::UserDelete(AuthUserDeleteResponse { header }), event))
        } else if let Some(request) = request.auth_user_change_password {
            self.change_password(origin, *request)
        } else if let Some(request) = request.auth_user_grant_role {
            table.grant_role(&request.user, &request.role)?;
            without_event(Reply::UserGrantRole(AuthUserGrantRoleResponse { header }))
        } else if let Some(request) = request.auth_user_revoke_role {
            table.revoke_role(&request.name, &request.role)?;
            without_event(Reply::UserRevokeRole(AuthUserRevokeRoleResponse { header }))
        } else if request.auth_user_list.is_some() {
            let users = names(table.users().map(|(name, _)| name));
            without_event(Reply::UserList(AuthUserListResponse { header, users }))
        } else if let Some(request) = request.auth_role_add {
            table.add_role(&request.name)?;
            without_event(Reply::RoleAdd(AuthRoleAddResponse { header }))
        } else if let Some(request) = request.auth_role_delete {
            let before = seeded!(None, bugs, DeletedRoleStaysWithUsers = Some(table.clone()));
            table.delete_role(&request.role)?;
            if let Some(before) = before {
                table.revert_users_to(before);
            }
            without_event(Reply::RoleDelete(AuthRoleDeleteResponse { header }))
        } else if let Some(request) = request.auth_role_grant_permission {
            table.grant_permission(&request.name, request.perm)?;
            without_event(Reply::RoleGrantPermission(AuthRoleGrantPermissionResponse { header }))
        } else if let Some(request) = request.auth_role_revoke_permission {
            let before = seeded!(
                None,
                bugs,
                RevokedRangeStays = (!request.range_end.is_empty()).then(|| table.clone())
            );
            table.revoke_permission(&request.role, &request.key, &request.range_end)?;
            if let Some(before) = before {
                table.revert_roles_to(before);
            }
            without_event(Reply::RoleRevokePermission(AuthRoleRevokePermissionResponse { header }))
        } else {
            let roles = names(table.roles().map(|(name, _)| name));
            without_event(Reply::RoleList(AuthRoleListResponse { header, roles }))
        }
    }

    /// Issues a token; the proposing member has already checked the password. The token ends with the previous entry's
    /// index, as in etcd since 3.5.3, so that mixed clusters agree on tokens.
    fn authenticate(&mut self, index: u64, request: InternalAuthenticateRequest) -> RequestResult {
        if !self.auth.is_enabled() {
            return Err(ClientError::AuthNotEnabled)?;
        }
        let user = self.auth.user(&request.name).ok_or(ClientError::AuthFailed)?;
        if user.has_no_password() {
            return Err(ClientError::AuthFailed)?;
        }
        let header = self.header();
        if request.simple_token.is_empty() {
            // JWTs are signed by the member that serves the client, without the log.
            return without_event(Reply::Authenticate(AuthenticateResponse { header, token: String::new() }));
        }
        let token = format!("{}.{}", request.simple_token, index.saturating_sub(1));
        let event =
            ApplyEvent::TokensChanged(TokenChange::Assigned { token: token.clone(), user: request.name });
        Ok((Reply::Authenticate(AuthenticateResponse { header, token }), event))
    }

    fn add_user(&mut self, origin: SaltSource, request: AuthUserAddRequest) -> RequestResult {
        self.auth.require_new_user(&request.name)?;
        let has_no_password = request.options.is_some_and(|options| options.no_password);
        let AuthUserAddRequest { name, password, hashed_password, .. } = &request;
        let password = if has_no_password {
            Bytes::new()
        } else {
            password_hash(name, password, hashed_password, origin)?
        };
        // Not simulated: a rejected name; `require_new_user` has accepted it above.
        self.auth.add_user(&request.name, password, request.options)?;
        without_event(Reply::UserAdd(AuthUserAddResponse { header: self.header() }))
    }

    fn change_password(
        &mut self,
        origin: SaltSource,
        request: AuthUserChangePasswordRequest,
    ) -> RequestResult {
        let user = self.auth.user(&request.name).ok_or(ClientError::UserNotFound)?;
        let password = if user.has_no_password() {
            Bytes::new()
        } else {
            password_hash(&request.name, &request.password, &request.hashed_password, origin)?
        };
        // Not simulated: an unknown user; the lookup above has found the user.
        self.auth.change_password(&request.name, password)?;
        let reply = AuthUserChangePasswordResponse { header: self.header() };
        let event = seeded!(
            drop_tokens(request.name),
            self.store.bugs,
            TokenSurvivesPasswordChange = ApplyEvent::None
        );
        Ok((Reply::UserChangePassword(reply), event))
    }
}

/// The event that invalidates a user's tokens, unless a seeded bug skips it.
fn drop_tokens(user: String) -> ApplyEvent {
    ApplyEvent::TokensChanged(TokenChange::Dropped { user })
}

fn without_event(reply: Reply) -> RequestResult {
    Ok((reply, ApplyEvent::None))
}

/// Whether this auth request always needs the `root` role: any change, and listing users or roles.
fn requires_root(request: &InternalRaftRequest) -> bool {
    request.auth_enable.is_some()
        || request.auth_disable.is_some()
        || request.auth_user_add.is_some()
        || request.auth_user_delete.is_some()
        || request.auth_user_change_password.is_some()
        || request.auth_user_grant_role.is_some()
        || request.auth_user_revoke_role.is_some()
        || request.auth_user_list.is_some()
        || request.auth_role_list.is_some()
        || request.auth_role_add.is_some()
        || request.auth_role_delete.is_some()
        || request.auth_role_grant_permission.is_some()
        || request.auth_role_revoke_permission.is_some()
}

fn names<'a>(names: impl Iterator<Item = &'a Bytes>) -> Vec<String> {
    names.map(|name| String::from_utf8_lossy(name).into_owned()).collect()
}

/// Returns the password hash to store. Log entries carry it in base64; before etcd 3.5 they carried the plaintext
/// password.
fn password_hash(
    user: &str,
    plaintext: &str,
    hashed: &str,
    origin: SaltSource,
) -> Result<Bytes, ClientError> {
    if !plaintext.is_empty() && hashed.is_empty() {
        return Ok(bcrypt::hash(plaintext, user, origin).into());
    }
    Ok(base64::decode(hashed).ok_or(ClientError::NoPasswordUser)?.into())
}

/// Read-write access to all keys, which the `root` role has regardless of its grants.
fn root_permission() -> Permission {
    Permission {
        perm_type: permission::Type::Readwrite.into(),
        key: Bytes::new(),
        range_end: Bytes::from_static(&[0]),
    }
}
