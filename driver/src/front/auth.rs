//! The Auth service. All calls go through the log, reads too: the core checks the caller's permissions when it applies
//! them.
use super::expect_reply;
use crate::{Level, Node, Runtime};
use detcd_core::{
    ClientError, Line,
    auth::{Principal, base64},
    seeded,
};
use detcd_proto::etcdserverpb::{
    AuthDisableRequest, AuthDisableResponse, AuthEnableRequest, AuthEnableResponse, AuthRoleAddRequest,
    AuthRoleAddResponse, AuthRoleDeleteRequest, AuthRoleDeleteResponse, AuthRoleGetRequest,
    AuthRoleGetResponse, AuthRoleGrantPermissionRequest, AuthRoleGrantPermissionResponse,
    AuthRoleListRequest, AuthRoleListResponse, AuthRoleRevokePermissionRequest,
    AuthRoleRevokePermissionResponse, AuthStatusRequest, AuthStatusResponse, AuthUserAddRequest,
    AuthUserAddResponse, AuthUserChangePasswordRequest, AuthUserChangePasswordResponse,
    AuthUserDeleteRequest, AuthUserDeleteResponse, AuthUserGetRequest, AuthUserGetResponse,
    AuthUserGrantRoleRequest, AuthUserGrantRoleResponse, AuthUserListRequest, AuthUserListResponse,
    AuthUserRevokeRoleRequest, AuthUserRevokeRoleResponse, AuthenticateRequest, AuthenticateResponse,
    InternalAuthenticateRequest, InternalRaftRequest,
};

// Not in `Limits`: etcd's value, which clients or peers observe.
/// bcrypt ignores the bytes of a password beyond this length.
const PASSWORD_BYTES_MAX: usize = 72;

/// The prefix of a password that bcrypt hashes, extended to a UTF-8 character boundary.
fn bcrypt_prefix(password: &str) -> String {
    let end = (PASSWORD_BYTES_MAX..password.len()).find(|end| password.is_char_boundary(*end));
    end.and_then(|end| password.get(..end)).unwrap_or(password).to_string()
}

macro_rules! replicated_methods {
    ($($method:ident($arm:ident: $request:ident) -> $reply:ident($response:ident);)*) => {
        $(pub async fn $method(&self, request: $request) -> Result<$response, ClientError> {
            self.require_non_learner()?;
            let $arm = Some(Box::new(request));
            expect_reply!(self.propose(InternalRaftRequest { $arm, ..Default::default() }).await, $reply)
        })*
    };
}

impl<R: Runtime> Node<R> {
    replicated_methods! {
        auth_enable(auth_enable: AuthEnableRequest) -> AuthEnable(AuthEnableResponse);
        auth_disable(auth_disable: AuthDisableRequest) -> AuthDisable(AuthDisableResponse);
        auth_status(auth_status: AuthStatusRequest) -> AuthStatus(AuthStatusResponse);
        user_get(auth_user_get: AuthUserGetRequest) -> UserGet(AuthUserGetResponse);
        user_list(auth_user_list: AuthUserListRequest) -> UserList(AuthUserListResponse);
        user_delete(auth_user_delete: AuthUserDeleteRequest) -> UserDelete(AuthUserDeleteResponse);
        user_grant_role(auth_user_grant_role: AuthUserGrantRoleRequest)
            -> UserGrantRole(AuthUserGrantRoleResponse);
        user_revoke_role(auth_user_revoke_role: AuthUserRevokeRoleRequest)
            -> UserRevokeRole(AuthUserRevokeRoleResponse);
        role_add(auth_role_add: AuthRoleAddRequest) -> RoleAdd(AuthRoleAddResponse);
        role_get(auth_role_get: AuthRoleGetRequest) -> RoleGet(AuthRoleGetResponse);
        role_list(auth_role_list: AuthRoleListRequest) -> RoleList(AuthRoleListResponse);
        role_delete(auth_role_delete: AuthRoleDeleteRequest) -> RoleDelete(AuthRoleDeleteResponse);
        role_grant_permission(auth_role_grant_permission: AuthRoleGrantPermissionRequest)
            -> RoleGrantPermission(AuthRoleGrantPermissionResponse);
        role_revoke_permission(auth_role_revoke_permission: AuthRoleRevokePermissionRequest)
            -> RoleRevokePermission(AuthRoleRevokePermissionResponse);
    }

    /// Adds a user. The password is hashed first, so that the log never contains it in plaintext.
    pub async fn user_add(
        &self,
        mut request: AuthUserAddRequest,
    ) -> Result<AuthUserAddResponse, ClientError> {
        self.require_non_learner()?;
        let password = std::mem::take(&mut request.password);
        if !request.options.is_some_and(|options| options.no_password) {
            request.hashed_password = self.hash_password(password).await?;
        }
        let auth_user_add = Some(Box::new(request));
        expect_reply!(
            self.propose(InternalRaftRequest { auth_user_add, ..Default::default() }).await,
            UserAdd
        )
    }

    /// Changes a user's password, hashing it as [`Node::user_add`] does. If the password is empty, the request's
    /// `hashed_password` is used.
    pub async fn user_change_password(
        &self,
        mut request: AuthUserChangePasswordRequest,
    ) -> Result<AuthUserChangePasswordResponse, ClientError> {
        self.require_non_learner()?;
        let password = std::mem::take(&mut request.password);
        if !password.is_empty() {
            request.hashed_password = self.hash_password(password).await?;
        }
        let auth_user_change_password = Some(Box::new(request));
        let request = InternalRaftRequest { auth_user_change_password, ..Default::default() };
        expect_reply!(self.propose(request).await, UserChangePassword)
    }

    async fn hash_password(&self, password: String) -> Result<String, ClientError> {
        // Hashing is expensive, so check the permission first.
        self.require_admin().await?;
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(ClientError::PasswordTooLong);
        }
        // Not simulated: a refused turn; the queue for bcrypt has no length limit.
        let _turn = self.wait_for_password_turn().await?;
        let hash = self.inner.rt.hash_password(password, self.inner.credentials.bcrypt_cost).await;
        Ok(base64::encode(hash.as_bytes()))
    }

    /// Checks a user's password and returns a token.
    pub async fn authenticate(
        &self,
        request: AuthenticateRequest,
    ) -> Result<AuthenticateResponse, ClientError> {
        self.require_may_serve_reads()?;
        self.wait_for_read_index().await?;
        let AuthenticateRequest { name, password } = request;
        // Truncate a long password, so that the ignored bytes take no memory while the request waits for bcrypt.
        let password = bcrypt_prefix(&password);
        loop {
            let revision = self.check_password(&name, &password).await?;
            let simple_token = self.inner.credentials.token_prefix(|| self.inner.rt.random_secret());
            let login =
                InternalAuthenticateRequest { name: name.clone(), password: String::new(), simple_token };
            let authenticate = Some(Box::new(login));
            let request = InternalRaftRequest { authenticate, ..Default::default() };
            // Not simulated: a login whose proposal fails after the password check.
            let mut response = expect_reply!(self.propose_internal(request).await, Authenticate)?;
            // If auth has changed meanwhile, the password may no longer be valid: check it again.
            if seeded!(
                revision == self.latest().view.auth.revision(),
                self.config().bugs,
                LoginRacesPasswordChange = true
            ) {
                let principal = Principal { name, revision };
                response.token =
                    self.inner.credentials.issue_token(response.token, &principal, self.wall_secs())?;
                return Ok(response);
            }
        }
    }

    /// Verifies a password, and returns the auth revision at which it was valid.
    async fn check_password(&self, name: &str, password: &str) -> Result<u64, ClientError> {
        let update = self.latest();
        let auth = &update.view.auth;
        if !auth.is_enabled() {
            return Err(ClientError::AuthNotEnabled);
        }
        let is_valid = match auth.user(name) {
            None => false,
            Some(user) if user.has_no_password() => return Err(ClientError::NoPasswordUser),
            Some(user) => {
                // Not simulated: a refused turn; the queue for bcrypt has no length limit.
                let _turn = self.wait_for_password_turn().await?;
                self.inner.rt.check_password(password.to_string(), user.password_hash().clone()).await
            }
        };
        if is_valid {
            return Ok(auth.revision());
        }
        self.inner
            .rt
            .log(Level::Warn, Line::new("invalid authentication was requested").with_text("user", name));
        Err(ClientError::AuthFailed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_passwords_are_truncated_to_the_bcrypt_limit() {
        let prefix_len = |letter: &str, count: usize| bcrypt_prefix(&letter.repeat(count)).len();
        assert_eq!([prefix_len("p", 8), prefix_len("p", 72), prefix_len("p", 1 << 20)], [8, 72, 72]);
        assert_eq!([prefix_len("pé", 24), prefix_len("pé", 1 << 20)], [72, 72]);
        assert_eq!(bcrypt_prefix(&format!("p{}", "é".repeat(99))).len(), 73);
    }
}
