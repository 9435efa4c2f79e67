//! Calls that are subject to authentication but are not in the history: changes of users and roles, logins, and probes
//! of the rest of the API.
use super::{
    Client,
    events::{AuthAnswer, ClientEvent},
    probe::Probe,
};
use detcd_core::ClientError;
use detcd_driver::{Caller, Node};
use detcd_proto::{authpb::Permission, etcdserverpb as pb};
use detcd_runtime_sim::Sim;

/// The credentials of a client that is not root.
#[derive(Clone, Debug, Default)]
pub struct User {
    /// The user who got the token; empty without a token, or if it is made up.
    pub name: String,
    pub token: Option<String>,
}

impl User {
    pub fn caller(&self) -> Caller {
        self.token.as_deref().map(Caller::with_token).unwrap_or_default()
    }
}

/// A user's password, which rotates through [`TURNS`] values. A new user has the first value.
pub fn password(user: &str, turn: u64) -> String {
    format!("{user}-{turn}")
}

pub const TURNS: u64 = 2;

#[derive(Clone, Debug)]
pub enum AuthCall {
    Change(Command),
    Login { name: String, password: String },
    Probe(Probe),
}

/// The token of a login; `None` for other calls.
pub type AuthResult = Result<Option<String>, ClientError>;

/// A change of users or roles.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    AddUser(String),
    DeleteUser(String),
    Password(String, String),
    AddRole(String),
    DeleteRole(String),
    GrantRole(String, String),
    RevokeRole(String, String),
    Grant(String, Permission),
    Revoke(String, Permission),
    Enable,
    Disable,
}

impl Client {
    /// Sends a call to this client's member, with its credentials. None if there is no response in time.
    pub(super) async fn ask_auth(&mut self, call: AuthCall) -> Option<AuthResult> {
        let (cluster, observers) = (self.cluster.clone(), self.observers.clone());
        let (member, user) = (self.member, self.user.clone());
        let caller = match call {
            AuthCall::Login { .. } => Some(Caller::default()),
            AuthCall::Change(_) | AuthCall::Probe(_) => user.as_ref().map(User::caller),
        };
        let serve = async move |node: Node<Sim>| {
            let (arrived_ns, from) = (cluster.handle().now(), node.latest().raft_status.applied);
            let result = match call.clone() {
                AuthCall::Change(command) => {
                    observers
                        .report(ClientEvent::ChangeArrived { command: &command, applied: from }, &cluster);
                    carry_out(&node, command).await.map(|()| None)
                }
                AuthCall::Login { name, password } => {
                    let request = pb::AuthenticateRequest { name, password };
                    node.authenticate(request).await.map(|login| Some(login.token))
                }
                // Without authentication, a probe could change the members.
                AuthCall::Probe(_) if !node.latest().view.auth.is_enabled() => {
                    Err(ClientError::AuthNotEnabled)
                }
                AuthCall::Probe(probe) => Box::pin(probe.send(&node)).await.map(|()| None),
            };
            let applied = (from, node.latest().raft_status.applied);
            let answer =
                AuthAnswer { member, user: user.as_ref(), call: &call, arrived_ns, applied, result: &result };
            observers.report(ClientEvent::AuthAnswering(&answer), &cluster);
            result
        };
        self.ask_as(caller, serve).await
    }
}

async fn carry_out(node: &Node<Sim>, command: Command) -> Result<(), ClientError> {
    match command {
        Command::AddUser(name) => {
            let password = password(&name, 0);
            node.user_add(pb::AuthUserAddRequest { name, password, ..Default::default() }).await.map(|_| ())
        }
        Command::DeleteUser(name) => node.user_delete(pb::AuthUserDeleteRequest { name }).await.map(|_| ()),
        Command::Password(name, password) => {
            let change = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
            node.user_change_password(change).await.map(|_| ())
        }
        Command::AddRole(name) => node.role_add(pb::AuthRoleAddRequest { name }).await.map(|_| ()),
        Command::DeleteRole(role) => node.role_delete(pb::AuthRoleDeleteRequest { role }).await.map(|_| ()),
        Command::GrantRole(user, role) => {
            node.user_grant_role(pb::AuthUserGrantRoleRequest { user, role }).await.map(|_| ())
        }
        Command::RevokeRole(name, role) => {
            node.user_revoke_role(pb::AuthUserRevokeRoleRequest { name, role }).await.map(|_| ())
        }
        Command::Grant(name, perm) => {
            let grant = pb::AuthRoleGrantPermissionRequest { name, perm: Some(perm) };
            node.role_grant_permission(grant).await.map(|_| ())
        }
        Command::Revoke(role, Permission { key, range_end, .. }) => {
            let revoke = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
            node.role_revoke_permission(revoke).await.map(|_| ())
        }
        Command::Enable => node.auth_enable(pb::AuthEnableRequest {}).await.map(|_| ()),
        Command::Disable => node.auth_disable(pb::AuthDisableRequest {}).await.map(|_| ()),
    }
}
