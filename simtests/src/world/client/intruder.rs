//! A client that tries every kind of request without permission: without a token, with a made-up token, as a user with
//! few roles or none, and with tokens whose user has a new password or was deleted.
//!
//! The client also acts as root, to invalidate its own token and to attach keys to leases. It can therefore try a token
//! right after the invalidation, before all members have applied it.
use super::{
    Client, Ended,
    auth_call::{AuthCall, AuthResult, Command, TURNS, User, password},
    probe::{AdminCall, Probe},
    restricted_user::{KEYS, Rules},
};
use crate::world::workload::Workload;
use detcd_core::ClientError;
use detcd_jepsen_like::history::{
    Compare, DeleteRequest, Outcome, PutRequest, RangeRequest, Request, TxnRequest,
};

/// A user of this client alone, who begins without roles.
const VISITOR: &str = "visitor";

/// The number of invalidated tokens that the client keeps.
const OLD_TOKENS: usize = 3;

pub struct Intruder {
    client: Client,
    /// Draws changes of users and roles. They never touch root, so they do no harm while authentication is off.
    rules: Rules,
    /// Invalidated tokens, the newest last.
    old: Vec<User>,
    /// The last lease that root granted for this client to try.
    lease: i64,
    /// Makes values and lease IDs unique.
    serial: u64,
    workload: Option<Workload>,
}

impl Intruder {
    pub fn new(client: Client, users: Vec<String>, workload: Option<Workload>) -> Intruder {
        Intruder {
            client,
            rules: Rules::new(users, true, workload.is_some()),
            workload,
            old: Vec::new(),
            lease: 1,
            serial: 0,
        }
    }

    pub async fn work(mut self, stopped: impl Fn() -> bool) {
        self.change(Command::AddUser(VISITOR.into())).await;
        while !stopped() {
            self.client.pause(100_000_000).await;
            let Some(user) = self.log_in().await else { continue };
            if !stopped() && self.client.rng.permille(400) {
                self.attach_key().await;
            }
            for _ in 0..12 {
                if stopped() {
                    return;
                }
                self.client.user = Some(self.credentials(&user));
                self.try_any().await;
                self.client.pause(10_000_000).await;
            }
            if self.client.rng.permille(600) {
                self.outlive(user, &stopped).await;
            }
        }
    }

    async fn log_in(&mut self) -> Option<User> {
        let name =
            if self.client.rng.coin() { VISITOR.into() } else { self.rules.user(&mut self.client.rng) };
        for turn in 0..TURNS {
            let login = AuthCall::Login { name: name.clone(), password: password(&name, turn) };
            match self.send(login).await? {
                Ok(token) => return Some(User { name, token }),
                Err(ClientError::AuthFailed) => {}
                Err(_) => return None,
            }
        }
        self.change(Command::AddUser(name)).await;
        None
    }

    /// The user's own token half of the time, else none, a made-up one or an old one.
    fn credentials(&mut self, user: &User) -> User {
        let rng = &mut self.client.rng;
        match rng.weighted(&[6, 2, 2, if self.old.is_empty() { 0 } else { 2 }]) {
            0 => user.clone(),
            1 => User::default(),
            2 => {
                let real = user.token.as_deref().and_then(|token| token.split_once('.'));
                let (letters, index) = real.unwrap_or_default();
                let made_up = [format!("madeUpMadeUpMade.{index}"), format!("{letters}.1"), letters.into()];
                User { name: String::new(), token: Some(rng.pick(&made_up).clone()) }
            }
            _ => rng.pick(&self.old).clone(),
        }
    }

    /// Invalidates a token, and keeps using it. A deleted user is created again.
    async fn outlive(&mut self, user: User, stopped: &impl Fn() -> bool) {
        let name = user.name.clone();
        if self.client.rng.coin() {
            let turn = self.client.rng.below(TURNS);
            // Race a login with the other password against the change.
            let login = AuthCall::Login { name: name.clone(), password: password(&name, (turn + 1) % TURNS) };
            let mut racer = self.client.fork();
            self.client.cluster.handle().spawn(async move {
                racer.pause(60_000_000).await;
                racer.ask_auth(login).await;
            });
            self.change(Command::Password(name.clone(), password(&name, turn))).await;
        } else {
            self.change(Command::DeleteUser(name.clone())).await;
            self.client.user = Some(user.clone());
            self.send(AuthCall::Probe(Probe::Status)).await;
            self.change(Command::AddUser(name.clone())).await;
            if name != VISITOR {
                let role = Rules::role(&mut self.client.rng);
                self.change(Command::GrantRole(name, role)).await;
            }
        }
        self.client.user = Some(user.clone());
        for _ in 0..3 {
            if !stopped() {
                self.try_any().await;
            }
        }
        self.old.push(user);
        self.old.drain(..self.old.len().saturating_sub(OLD_TOKENS));
    }

    /// Grants a lease as root, and attaches keys to it.
    async fn attach_key(&mut self) {
        self.client.user = None;
        let id = self.lease_id();
        if let Ended::Answered(Outcome::Ok(_)) = self.client.perform(Request::LeaseGrant { id, ttl: 1 }).await
        {
            self.lease = id;
            for _ in 0..if self.workload.is_some() { 2 } else { 1 } {
                let put = PutRequest { lease: id, ..self.put() };
                self.client.perform(Request::Put(put)).await;
            }
        }
    }

    /// Changes users or roles as root.
    async fn change(&mut self, command: Command) {
        self.client.user = None;
        self.send(AuthCall::Change(command)).await;
    }

    async fn send(&mut self, call: AuthCall) -> Option<AuthResult> {
        self.client.switch_member();
        self.client.note(format_args!("> m{} {call:?}", self.client.member + 1));
        let result = self.client.ask_auth(call).await;
        self.client.note(format_args!("< {result:?}"));
        result
    }

    /// Sends a request of any kind to any member.
    async fn try_any(&mut self) {
        if let Some(User { name, token }) = &self.client.user {
            self.client.note(format_args!("as {name:?} with token {token:?}"));
        }
        match self.client.rng.weighted(&[10, 1, 4, 8, 8]) {
            0 if self.client.try_workload(&mut self.workload).await.is_some() => {}
            0 => {
                let request = self.request();
                self.client.switch_member();
                self.client.perform(request).await;
            }
            1 => {
                self.client.switch_member();
                self.client.keep_alive(self.lease).await;
            }
            2 => {
                let rng = &mut self.client.rng;
                let command = if rng.permille(50) { Command::Enable } else { self.rules.command(rng) };
                self.send(AuthCall::Change(command)).await;
            }
            3 => {
                let probe = self.probe();
                self.send(AuthCall::Probe(probe)).await;
            }
            _ => {
                let call = *self.client.rng.pick(&AdminCall::ALL);
                self.send(AuthCall::Probe(Probe::Admin(call))).await;
            }
        }
    }

    fn probe(&mut self) -> Probe {
        let (key, range_end) = self.interval(b"\0");
        let rng = &mut self.client.rng;
        match rng.weighted(&[3, 3, 1, 1, 1, 1, 1, 1, 1]) {
            0 => Probe::Watch { key: key.into(), range_end: range_end.into() },
            1 => Probe::TimeToLive { lease: self.lease, keys: rng.permille(700) },
            2 => Probe::Leases,
            3 => Probe::UserGet(self.rules.user(rng)),
            4 => Probe::RoleGet(Rules::role(rng)),
            5 => Probe::AuthStatus,
            6 => Probe::Status,
            7 => Probe::Alarms,
            _ => Probe::MemberList,
        }
    }

    fn request(&mut self) -> Request {
        match self.client.rng.weighted(&[5, 3, 1, 2]) {
            0 => self.operation(),
            1 => {
                let inner = self.txn(None);
                let is_nested = self.client.rng.permille(700);
                if is_nested { self.txn(Some(inner)) } else { inner }
            }
            2 => Request::LeaseGrant { id: self.lease_id(), ttl: 1 },
            _ => Request::LeaseRevoke { id: self.lease },
        }
    }

    /// A transaction with one operation, so that one missing check lets it pass.
    fn txn(&mut self, inner: Option<Request>) -> Request {
        let operations = vec![inner.unwrap_or_else(|| self.operation())];
        let compares =
            if self.client.rng.coin() { vec![Compare::created(self.key(), 0)] } else { Vec::new() };
        let (success, failure) =
            if self.client.rng.permille(700) { (operations, Vec::new()) } else { (Vec::new(), operations) };
        Request::Txn(TxnRequest { compares, success, failure })
    }

    fn operation(&mut self) -> Request {
        let coin = self.client.rng.coin();
        match self.client.rng.below(4) {
            0 => Request::Put(PutRequest { prev_kv: coin, ..self.put() }),
            1 => Request::Put(PutRequest { lease: self.lease, ..self.put() }),
            2 => {
                let (key, range_end) = self.interval(b"\0");
                Request::Range(RangeRequest { key, range_end, serializable: coin, ..RangeRequest::default() })
            }
            _ => {
                // An open-ended delete could reach the keys of lock clients.
                let (key, range_end) = self.interval(b"auth/9");
                Request::Delete(DeleteRequest { key, range_end, prev_kv: coin })
            }
        }
    }

    /// One key, some keys, or those up to `far_end`.
    fn interval(&mut self, far_end: &[u8]) -> (Vec<u8>, Vec<u8>) {
        let (key, other) = (self.key(), self.key());
        match self.client.rng.below(3) {
            0 => (key, Vec::new()),
            _ if key < other => (key, other),
            _ => (key, far_end.to_vec()),
        }
    }

    fn key(&mut self) -> Vec<u8> {
        self.client.rng.pick(&KEYS).as_bytes().to_vec()
    }

    fn put(&mut self) -> PutRequest {
        self.serial += 1;
        let value = format!("intruder-{}", self.serial).into_bytes();
        PutRequest { key: self.key(), value, ..PutRequest::default() }
    }

    fn lease_id(&mut self) -> i64 {
        self.serial += 1;
        Workload::lease_id(&mut self.client.rng, self.client.number, self.serial)
    }
}
