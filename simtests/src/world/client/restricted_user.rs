//! Users with restricted permissions, and an administrator who changes users, roles and permissions meanwhile.
use super::{
    Client, Ended,
    auth_call::{AuthCall, Command, TURNS, User, password},
    events::ClientEvent,
};
use crate::world::workload::Workload;
use detcd_core::{ClientError, auth::ROOT};
use detcd_jepsen_like::history::{
    Compare, DeleteRequest, Outcome, PutRequest, RangeRequest, Request, TxnRequest,
};
use detcd_proto::authpb::{Permission, permission::Type};
use detcd_runtime_sim::Rng;

/// The keys that users ask for, and that permissions cover.
pub const KEYS: [&str; 6] = ["auth/0", "auth/1", "auth/2", "auth/3", "auth/4", "auth/5"];

const ROLES: u64 = 3;

/// Logs in, sends requests, and logs in again when its token is invalid.
pub struct RestrictedUser {
    pub client: Client,
    pub name: String,

    writes: u64,
    workload: Option<Workload>,
}

impl RestrictedUser {
    pub fn new(client: Client, name: String, workload: Option<Workload>) -> RestrictedUser {
        RestrictedUser { client, name, writes: 0, workload }
    }

    pub async fn work(mut self, stopped: impl Fn() -> bool) {
        while !stopped() {
            self.client.switch_member();
            if self.client.user.is_none() {
                self.log_in().await;
            } else if self.client.try_workload(&mut self.workload).await.is_none() {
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
        let login = AuthCall::Login { name: self.name.clone(), password: password(&self.name, turn) };
        let Some(Ok(token)) = self.client.ask_auth(login).await else { return };
        let is_right_password = turn < TURNS;
        self.client.report(ClientEvent::LoggedIn { user: &self.name, is_right_password });
        if !is_right_password {
            return;
        }
        self.client.count("client: logged in");
        self.client.user = Some(User { name: self.name.clone(), token });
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
    pub rules: Rules,
}

impl Administrator {
    pub async fn work(mut self, stopped: impl Fn() -> bool) {
        let mut first =
            vec![Command::AddUser(ROOT.to_string()), Command::GrantRole(ROOT.to_string(), ROOT.to_string())];
        first.extend((0..ROLES).map(|role| Command::AddRole(format!("r{role}"))));
        first.extend(self.rules.users.iter().cloned().map(Command::AddUser));
        for (place, user) in self.rules.users.iter().enumerate() {
            first.push(Command::GrantRole(user.clone(), format!("r{}", place as u64 % ROLES)));
        }
        for role in 0..ROLES {
            first.push(self.rules.grant(format!("r{role}"), &mut self.client.rng));
        }
        first.push(Command::Enable);
        for command in first {
            while !stopped() && !self.run(command.clone()).await {}
        }
        while !stopped() {
            let command = self.rules.command(&mut self.client.rng);
            let switches_off = matches!(command, Command::Disable);
            self.run(command).await;
            while switches_off && !stopped() {
                self.client.pause(50_000_000).await;
                if self.run(Command::Enable).await {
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
        let result = self.client.ask_auth(AuthCall::Change(command)).await.map(|result| result.map(drop));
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
}

/// Draws changes of users, roles and permissions.
pub struct Rules {
    users: Vec<String>,
    /// Intervals may have no end, and most revocations and some grants name an interval that was granted before.
    is_varied: bool,
    /// Some permissions are for the keys of the workload.
    covers_workload: bool,
    granted: Vec<(String, Permission)>,
}

impl Rules {
    pub fn new(users: Vec<String>, is_varied: bool, covers_workload: bool) -> Rules {
        Rules { users, is_varied, covers_workload, granted: Vec::new() }
    }

    pub(super) fn user(&self, rng: &mut Rng) -> String {
        rng.pick(&self.users).clone()
    }

    pub(super) fn role(rng: &mut Rng) -> String {
        format!("r{}", rng.below(ROLES))
    }

    pub(super) fn command(&mut self, rng: &mut Rng) -> Command {
        let (role, user) = (Rules::role(rng), self.user(rng));
        match rng.weighted(&[6, 5, 3, 3, 3, 2, 2, 1, 1, 1]) {
            0 => match self.earlier(rng, 300) {
                Some((role, held)) => Command::Grant(role, Permission { perm_type: access(rng), ..held }),
                None => self.grant(role, rng),
            },
            1 => {
                let (role, held) = self.earlier(rng, 700).unwrap_or_else(|| (role, self.permission(rng)));
                Command::Revoke(role, held)
            }
            2 => Command::GrantRole(user, role),
            3 => Command::RevokeRole(user, role),
            4 => Command::Password(user.clone(), password(&user, rng.below(TURNS))),
            5 => Command::DeleteUser(user),
            6 => Command::AddUser(user),
            7 => Command::DeleteRole(role),
            8 => Command::AddRole(role),
            _ => Command::Disable,
        }
    }

    /// Picks a previously granted permission, with a probability of `permille` thousandths.
    fn earlier(&self, rng: &mut Rng, permille: u64) -> Option<(String, Permission)> {
        (self.is_varied && !self.granted.is_empty() && rng.permille(permille))
            .then(|| rng.pick(&self.granted).clone())
    }

    fn grant(&mut self, role: String, rng: &mut Rng) -> Command {
        let permission = self.permission(rng);
        self.granted.push((role.clone(), permission.clone()));
        Command::Grant(role, permission)
    }

    fn permission(&self, rng: &mut Rng) -> Permission {
        let perm_type = access(rng);
        if self.covers_workload && rng.permille(400) {
            let (key, range_end) =
                *rng.pick(&[("k", "l"), ("k", "\0"), ("k0", ""), ("k0", "k2"), ("k1", "l")]);
            return Permission { perm_type, key: key.into(), range_end: range_end.into() };
        }
        let (one, two) = (*rng.pick(&KEYS), *rng.pick(&KEYS));
        let range_end = match rng.below(3) {
            0 => "",
            _ if one < two => two,
            1 if self.is_varied => "\0",
            _ => "",
        };
        Permission { perm_type, key: one.into(), range_end: range_end.into() }
    }
}

fn access(rng: &mut Rng) -> i32 {
    (*rng.pick(&[Type::Read, Type::Write, Type::Readwrite])).into()
}
