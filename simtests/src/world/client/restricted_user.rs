//! Users with restricted permissions, and an administrator who changes users, roles and permissions meanwhile.
use super::{Client, Ended, User, events::ClientEvent};
use detcd_core::{ClientError, auth::ROOT};
use detcd_driver::{Caller, Node};
use detcd_jepsen_like::history::{
    Compare, DeleteRequest, Outcome, PutRequest, RangeRequest, Request, TxnRequest,
};
use detcd_proto::{
    authpb::{Permission, permission::Type},
    etcdserverpb as pb,
};
use detcd_runtime_sim::{Rng, Sim};

/// The keys that users ask for, and that permissions cover.
pub const KEYS: [&str; 6] = ["auth/0", "auth/1", "auth/2", "auth/3", "auth/4", "auth/5"];

/// The number of roles.
const ROLES: u64 = 3;

/// The password of a user, which changes between `TURNS` values.
fn password(user: &str, turn: u64) -> String {
    format!("{user}-{turn}")
}

const TURNS: u64 = 2;

/// Logs in, sends requests, and logs in again when its token is invalid.
pub struct RestrictedUser {
    pub client: Client,
    pub name: String,

    writes: u64,
}

impl RestrictedUser {
    pub fn new(client: Client, name: String) -> RestrictedUser {
        RestrictedUser { client, name, writes: 0 }
    }

    pub async fn work(mut self, stopped: impl Fn() -> bool) {
        while !stopped() {
            self.client.switch_member();
            if self.client.user.is_none() {
                self.log_in().await;
            } else {
                let request = self.request();
                if let Ended::Answered(Outcome::Failed(why)) = self.client.perform(request).await
                    && format!("{why:?}").contains("invalid auth token")
                {
                    self.client.user = None;
                }
            }
            self.client.pause(40_000_000).await;
        }
    }

    async fn log_in(&mut self) {
        // One login in three uses a wrong password.
        let turn = self.client.rng.below(TURNS + 1);
        let request =
            pb::AuthenticateRequest { name: self.name.clone(), password: password(&self.name, turn) };
        let call = async move |node: Node<Sim>| node.asked_by(Caller::default()).authenticate(request).await;
        let Some(Ok(response)) = self.client.ask(call).await else { return };
        let is_right_password = turn < TURNS;
        self.client.report(ClientEvent::LoggedIn { user: &self.name, is_right_password });
        if !is_right_password {
            return;
        }
        self.client.count("client: logged in");
        let caller = Caller::with_token(&response.token);
        self.client.user = Some(User { name: self.name.clone(), caller });
    }

    fn request(&mut self) -> Request {
        let rng = &mut self.client.rng;
        let key = |rng: &mut Rng| rng.pick(&KEYS).as_bytes().to_vec();
        self.writes += 1;
        let value = format!("{}-{}", self.name, self.writes).into_bytes();
        let put = PutRequest { key: key(rng), value, ..PutRequest::default() };
        let range = RangeRequest { key: key(rng), serializable: rng.coin(), ..RangeRequest::default() };
        match rng.weighted(&[4, 4, 2, 1, 2]) {
            0 => Request::Put(put),
            1 => Request::Range(range),
            2 => {
                let (one, two) = (key(rng), key(rng));
                let (key, range_end) = if one < two { (one, two) } else { (two, b"auth/9".to_vec()) };
                Request::Range(RangeRequest { key, range_end, ..range })
            }
            3 => Request::Delete(DeleteRequest { key: put.key, ..DeleteRequest::default() }),
            _ => {
                let guard = Compare::created(key(rng), 0);
                let (success, failure) = (vec![Request::Put(put)], vec![Request::Range(range)]);
                Request::Txn(TxnRequest { compares: vec![guard], success, failure })
            }
        }
    }
}

/// Creates users and roles, enables authentication, and keeps changing permissions.
pub struct Administrator {
    pub client: Client,
    pub users: Vec<String>,
}

impl Administrator {
    pub async fn work(mut self, stopped: impl Fn() -> bool) {
        let mut first =
            vec![Command::AddUser(ROOT.to_string()), Command::GrantRole(ROOT.to_string(), ROOT.to_string())];
        first.extend((0..ROLES).map(|role| Command::AddRole(format!("r{role}"))));
        first.extend(self.users.iter().cloned().map(Command::AddUser));
        for (place, user) in self.users.iter().enumerate() {
            first.push(Command::GrantRole(user.clone(), format!("r{}", place as u64 % ROLES)));
        }
        for role in 0..ROLES {
            first.push(Command::Grant(format!("r{role}"), self.permission()));
        }
        first.push(Command::Enable);
        for command in first {
            while !stopped() && !self.run(command.clone()).await {}
        }
        while !stopped() {
            let command = self.command();
            let switches_off = matches!(command, Command::Disable);
            if switches_off {
                self.client.report(ClientEvent::DisablingAuth);
            }
            self.run(command).await;
            while switches_off && !stopped() {
                self.client.pause(50_000_000).await;
                if self.run(Command::Enable).await {
                    self.client.report(ClientEvent::AuthEnabled);
                    break;
                }
            }
            self.client.pause(150_000_000).await;
        }
    }

    /// True if the command has taken effect, now or earlier.
    async fn run(&mut self, command: Command) -> bool {
        self.client.switch_member();
        self.client.note(format_args!("> m{} {command:?}", self.client.member + 1));
        let result = self.client.ask(async move |node: Node<Sim>| carry_out(&node, command).await).await;
        self.client.note(format_args!("< {result:?}"));
        let is_done = matches!(
            result,
            Some(Ok(()) | Err(ClientError::UserAlreadyExist | ClientError::RoleAlreadyExist))
        );
        if is_done {
            self.client.count("client: rules changed");
        } else {
            self.client.pause(20_000_000).await;
        }
        is_done
    }

    fn permission(&mut self) -> Permission {
        let rng = &mut self.client.rng;
        let perm_type = (*rng.pick(&[Type::Read, Type::Write, Type::Readwrite])).into();
        let (one, two) = (*rng.pick(&KEYS), *rng.pick(&KEYS));
        let range_end = match rng.below(3) {
            _ if one >= two => "",
            0 => "",
            _ => two,
        };
        Permission { perm_type, key: one.into(), range_end: range_end.into() }
    }

    fn command(&mut self) -> Command {
        let role = format!("r{}", self.client.rng.below(ROLES));
        let user = self.client.rng.pick(&self.users).clone();
        match self.client.rng.weighted(&[6, 5, 3, 3, 3, 2, 2, 1, 1, 1]) {
            0 => Command::Grant(role, self.permission()),
            1 => Command::Revoke(role, self.permission()),
            2 => Command::GrantRole(user, role),
            3 => Command::RevokeRole(user, role),
            4 => Command::Password(user.clone(), password(&user, self.client.rng.below(TURNS))),
            5 => Command::DeleteUser(user),
            6 => Command::AddUser(user),
            7 => Command::DeleteRole(role),
            8 => Command::AddRole(role),
            _ => Command::Disable,
        }
    }
}

#[derive(Clone, Debug)]
enum Command {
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
