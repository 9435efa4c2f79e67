//! The Auth service: users, roles and permissions.
use crate::{
    Client, ResponseHeader,
    channel::Channel,
    error::Result,
    types::{Extent, KeyRange, prefix_end},
};
use detcd_proto::{authpb, etcdserverpb as pb};

pub use detcd_proto::authpb::permission::Type as PermissionType;

#[derive(Clone)]
pub struct AuthClient {
    pub(crate) channel: Channel,
}

impl AuthClient {
    pub async fn auth_enable(&mut self) -> Result<AuthEnableResponse> {
        acknowledged!(self.auth_enable(pb::AuthEnableRequest {}) -> AuthEnableResponse)
    }

    pub async fn auth_disable(&mut self) -> Result<AuthDisableResponse> {
        acknowledged!(self.auth_disable(pb::AuthDisableRequest {}) -> AuthDisableResponse)
    }

    pub async fn authenticate(&mut self, name: String, password: String) -> Result<AuthenticateResponse> {
        let request = pb::AuthenticateRequest { name, password };
        let response =
            self.channel.without_token().call(|node| async move { node.authenticate(request).await }).await?;
        Ok(AuthenticateResponse { header: response.header.map(ResponseHeader::new), token: response.token })
    }

    pub async fn role_add(&mut self, name: impl Into<String>) -> Result<RoleAddResponse> {
        acknowledged!(self.role_add(pb::AuthRoleAddRequest { name: name.into() }) -> RoleAddResponse)
    }

    pub async fn role_delete(&mut self, name: impl Into<String>) -> Result<RoleDeleteResponse> {
        acknowledged!(self.role_delete(pb::AuthRoleDeleteRequest { role: name.into() }) -> RoleDeleteResponse)
    }

    pub async fn role_get(&mut self, name: impl Into<String>) -> Result<RoleGetResponse> {
        let request = pb::AuthRoleGetRequest { role: name.into() };
        let response = self.channel.call(|node| async move { node.role_get(request).await }).await?;
        Ok(RoleGetResponse {
            header: response.header.map(ResponseHeader::new),
            permissions: response.perm.into_iter().map(Permission::from_member).collect(),
        })
    }

    pub async fn role_list(&mut self) -> Result<RoleListResponse> {
        let request = pb::AuthRoleListRequest {};
        let response = self.channel.call(move |node| async move { node.role_list(request).await }).await?;
        Ok(RoleListResponse { header: response.header.map(ResponseHeader::new), roles: response.roles })
    }

    pub async fn role_grant_permission(
        &mut self,
        name: impl Into<String>,
        perm: Permission,
    ) -> Result<RoleGrantPermissionResponse> {
        let request = pb::AuthRoleGrantPermissionRequest { name: name.into(), perm: Some(perm.build()) };
        acknowledged!(self.role_grant_permission(request) -> RoleGrantPermissionResponse)
    }

    pub async fn role_revoke_permission(
        &mut self,
        name: impl Into<String>,
        key: impl Into<Vec<u8>>,
        options: Option<RoleRevokePermissionOptions>,
    ) -> Result<RoleRevokePermissionResponse> {
        let extent = options.unwrap_or_default().key_range.extent;
        let (key, range_end) = KeyRange { key: key.into(), extent }.build();
        let request = pb::AuthRoleRevokePermissionRequest { role: name.into(), key, range_end };
        acknowledged!(self.role_revoke_permission(request) -> RoleRevokePermissionResponse)
    }

    pub async fn user_add(
        &mut self,
        name: impl Into<String>,
        password: impl Into<String>,
        options: Option<UserAddOptions>,
    ) -> Result<UserAddResponse> {
        let no_password = options.unwrap_or_default().no_password;
        let request = pb::AuthUserAddRequest {
            name: name.into(),
            password: password.into(),
            options: Some(authpb::UserAddOptions { no_password }),
            ..Default::default()
        };
        acknowledged!(self.user_add(request) -> UserAddResponse)
    }

    pub async fn user_get(&mut self, name: impl Into<String>) -> Result<UserGetResponse> {
        let request = pb::AuthUserGetRequest { name: name.into() };
        let response = self.channel.call(|node| async move { node.user_get(request).await }).await?;
        Ok(UserGetResponse { header: response.header.map(ResponseHeader::new), roles: response.roles })
    }

    pub async fn user_list(&mut self) -> Result<UserListResponse> {
        let request = pb::AuthUserListRequest {};
        let response = self.channel.call(move |node| async move { node.user_list(request).await }).await?;
        Ok(UserListResponse { header: response.header.map(ResponseHeader::new), users: response.users })
    }

    pub async fn user_delete(&mut self, name: impl Into<String>) -> Result<UserDeleteResponse> {
        acknowledged!(self.user_delete(pb::AuthUserDeleteRequest { name: name.into() }) -> UserDeleteResponse)
    }

    pub async fn user_change_password(
        &mut self,
        name: impl Into<String>,
        password: impl Into<String>,
    ) -> Result<UserChangePasswordResponse> {
        let request = pb::AuthUserChangePasswordRequest {
            name: name.into(),
            password: password.into(),
            ..Default::default()
        };
        acknowledged!(self.user_change_password(request) -> UserChangePasswordResponse)
    }

    pub async fn user_grant_role(
        &mut self,
        user: impl Into<String>,
        role: impl Into<String>,
    ) -> Result<UserGrantRoleResponse> {
        let request = pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
        acknowledged!(self.user_grant_role(request) -> UserGrantRoleResponse)
    }

    pub async fn user_revoke_role(
        &mut self,
        user: impl Into<String>,
        role: impl Into<String>,
    ) -> Result<UserRevokeRoleResponse> {
        let request = pb::AuthUserRevokeRoleRequest { name: user.into(), role: role.into() };
        acknowledged!(self.user_revoke_role(request) -> UserRevokeRoleResponse)
    }
}

/// The calls of [`AuthClient`] on the whole client.
impl Client {
    forwarded! { auth_client:
        auth_enable() -> AuthEnableResponse;
        auth_disable() -> AuthDisableResponse;
        role_add(name: impl Into<String>) -> RoleAddResponse;
        role_delete(name: impl Into<String>) -> RoleDeleteResponse;
        role_get(name: impl Into<String>) -> RoleGetResponse;
        role_list() -> RoleListResponse;
        role_grant_permission(name: impl Into<String>, perm: Permission) -> RoleGrantPermissionResponse;
        role_revoke_permission(
            name: impl Into<String>, key: impl Into<Vec<u8>>, options: Option<RoleRevokePermissionOptions>
        ) -> RoleRevokePermissionResponse;
        user_add(name: impl Into<String>, password: impl Into<String>, options: Option<UserAddOptions>)
            -> UserAddResponse;
        user_get(name: impl Into<String>) -> UserGetResponse;
        user_list() -> UserListResponse;
        user_delete(name: impl Into<String>) -> UserDeleteResponse;
        user_change_password(name: impl Into<String>, password: impl Into<String>)
            -> UserChangePasswordResponse;
        user_grant_role(user: impl Into<String>, role: impl Into<String>) -> UserGrantRoleResponse;
        user_revoke_role(user: impl Into<String>, role: impl Into<String>) -> UserRevokeRoleResponse;
    }
}

/// The keys that a role may read or write.
#[derive(Debug, Clone)]
pub struct Permission {
    perm_type: i32,
    key: Vec<u8>,
    range_end: Vec<u8>,
    is_prefix: bool,
    is_from_key: bool,
}

impl Permission {
    pub fn new(perm_type: PermissionType, key: impl Into<Vec<u8>>) -> Self {
        let perm_type = perm_type.into();
        Permission { perm_type, key: key.into(), range_end: Vec::new(), is_prefix: false, is_from_key: false }
    }

    pub fn read(key: impl Into<Vec<u8>>) -> Self {
        Permission::new(PermissionType::Read, key)
    }

    pub fn write(key: impl Into<Vec<u8>>) -> Self {
        Permission::new(PermissionType::Write, key)
    }

    pub fn read_write(key: impl Into<Vec<u8>>) -> Self {
        Permission::new(PermissionType::Readwrite, key)
    }

    pub fn with_range_end(self, range_end: impl Into<Vec<u8>>) -> Self {
        Permission { range_end: range_end.into(), is_prefix: false, is_from_key: false, ..self }
    }

    pub fn with_from_key(self) -> Self {
        Permission { is_prefix: false, is_from_key: true, ..self }
    }

    pub fn with_prefix(self) -> Self {
        Permission { is_prefix: true, is_from_key: false, ..self }
    }

    pub fn with_all_keys(self) -> Self {
        Permission { key: Vec::new(), ..self }.with_from_key()
    }

    pub fn key(&self) -> &[u8] {
        &self.key
    }

    text_getters!(key => key_str, key_str_unchecked; "key");

    pub fn range_end(&self) -> &[u8] {
        &self.range_end
    }

    text_getters!(range_end => range_end_str, range_end_str_unchecked; "end");

    /// The number of a [`PermissionType`].
    pub const fn get_type(&self) -> i32 {
        self.perm_type
    }

    pub const fn is_from_key(&self) -> bool {
        self.is_from_key
    }

    pub const fn is_prefix(&self) -> bool {
        self.is_prefix
    }

    fn from_member(permission: authpb::Permission) -> Permission {
        let authpb::Permission { perm_type, key, range_end } = permission;
        let is_from_key = range_end[..] == [0];
        let is_prefix = !is_from_key && !range_end.is_empty() && prefix_end(&key) == range_end;
        Permission { perm_type, key: key.into(), range_end: range_end.into(), is_prefix, is_from_key }
    }

    fn build(self) -> authpb::Permission {
        let extent = match (self.is_prefix, self.is_from_key) {
            (true, _) => Extent::Prefix,
            (_, true) => Extent::FromKey,
            _ => Extent::Until(self.range_end),
        };
        let (key, range_end) = KeyRange { key: self.key, extent }.build();
        authpb::Permission { perm_type: self.perm_type, key, range_end }
    }
}

/// Permissions are equal if they allow the same.
impl PartialEq for Permission {
    fn eq(&self, other: &Self) -> bool {
        self.clone().build() == other.clone().build()
    }
}

#[derive(Debug, Default, Clone)]
pub struct RoleRevokePermissionOptions {
    key_range: KeyRange,
}

impl RoleRevokePermissionOptions {
    pub const fn new() -> Self {
        RoleRevokePermissionOptions { key_range: KeyRange::new() }
    }

    pub fn with_range_end(self, range_end: impl Into<Vec<u8>>) -> Self {
        self.with_range(range_end)
    }
}

#[derive(Debug, Default, Clone)]
pub struct UserAddOptions {
    no_password: bool,
}

impl UserAddOptions {
    pub const fn new() -> Self {
        UserAddOptions { no_password: false }
    }

    setters! {
        /// The user can log in by certificate only.
        with_no_pwd(): no_password = true;
    }
}

responses! {
    AuthEnableResponse {}
    AuthDisableResponse {}
    AuthenticateResponse { borrowed token: String as &str }
    RoleAddResponse {}
    RoleDeleteResponse {}
    RoleGetResponse { private permissions: Vec<Permission> }
    RoleListResponse { borrowed roles: Vec<String> as &[String] }
    RoleGrantPermissionResponse {}
    RoleRevokePermissionResponse {}
    UserAddResponse {}
    UserGetResponse { borrowed roles: Vec<String> as &[String] }
    UserListResponse { borrowed users: Vec<String> as &[String] }
    UserDeleteResponse {}
    UserChangePasswordResponse {}
    UserGrantRoleResponse {}
    UserRevokeRoleResponse {}
}

impl RoleGetResponse {
    pub fn permissions(&self) -> Vec<Permission> {
        self.permissions.clone()
    }
}

key_ranges!(RoleRevokePermissionOptions);
