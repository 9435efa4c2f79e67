//! The calls for users and roles. [`super::retry`] has the rules for reads and writes.

use detcd_proto::authpb::Permission;
use detcd_proto::etcdserverpb as pb;

use super::range::KeySpan;
use super::{CallError, Client, Retry};

macro_rules! calls {
    ($($retry:ident $method:ident($($argument:ident: $type:ty),*) -> $response:ident: $request:expr;)*) => {
        impl Client {
            $(pub async fn $method(&mut self $(, $argument: $type)*) -> Result<pb::$response, CallError> {
                let request = $request;
                self.unary(Retry::$retry, request, async |link, request| link.auth().$method(request).await).await
            })*
        }
    };
}

calls! {
    Write auth_enable() -> AuthEnableResponse: pb::AuthEnableRequest {};
    Write auth_disable() -> AuthDisableResponse: pb::AuthDisableRequest {};
    Write auth_status() -> AuthStatusResponse: pb::AuthStatusRequest {};
    Write user_add(request: pb::AuthUserAddRequest) -> AuthUserAddResponse: request;
    Write user_change_password(request: pb::AuthUserChangePasswordRequest)
        -> AuthUserChangePasswordResponse: request;
    Write user_delete(name: &str) -> AuthUserDeleteResponse:
        pb::AuthUserDeleteRequest { name: name.to_owned() };
    Write user_grant_role(user: &str, role: &str) -> AuthUserGrantRoleResponse:
        pb::AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() };
    Write user_revoke_role(name: &str, role: &str) -> AuthUserRevokeRoleResponse:
        pb::AuthUserRevokeRoleRequest { name: name.to_owned(), role: role.to_owned() };
    Read user_get(name: &str) -> AuthUserGetResponse: pb::AuthUserGetRequest { name: name.to_owned() };
    Read user_list() -> AuthUserListResponse: pb::AuthUserListRequest {};
    Write role_add(name: &str) -> AuthRoleAddResponse: pb::AuthRoleAddRequest { name: name.to_owned() };
    Write role_delete(role: &str) -> AuthRoleDeleteResponse:
        pb::AuthRoleDeleteRequest { role: role.to_owned() };
    Read role_get(role: &str) -> AuthRoleGetResponse: pb::AuthRoleGetRequest { role: role.to_owned() };
    Read role_list() -> AuthRoleListResponse: pb::AuthRoleListRequest {};
    Write role_grant_permission(role: &str, permission: Permission) -> AuthRoleGrantPermissionResponse:
        pb::AuthRoleGrantPermissionRequest { name: role.to_owned(), perm: Some(permission) };
    Write role_revoke_permission(role: &str, span: &KeySpan) -> AuthRoleRevokePermissionResponse:
        pb::AuthRoleRevokePermissionRequest {
            role: role.to_owned(),
            key: span.key.clone(),
            range_end: span.end.clone(),
        };
}
