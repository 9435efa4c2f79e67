//! Calls and streams from a client to members, with the errors that tonic gives.
use crate::{
    network::{Condition, Connection, Network},
    pipe::{EndOnDrop, Pipe},
    witness::Witness,
};
use detcd_client_lints::messages::KnownRequest;
use detcd_core::ClientError;
use detcd_driver::{Caller, Node};
use detcd_proto::{Message, etcdserverpb::AuthenticateRequest};
use detcd_runtime_sim::{Sim, Slot, oneshot, unless};
use std::{
    fmt,
    future::Future,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
};
use tonic::{Code, Status};

/// How often a waiting client checks its connection.
const CHECK_NS: u64 = 100_000_000;

/// The connections of a client and its clones.
#[derive(Clone)]
pub(crate) struct Channel {
    shared: Arc<Shared>,
    /// Whether requests are sent without a token.
    is_anonymous: bool,
    pub witness: Witness,
}

struct Shared {
    network: Network,
    client: usize,
    /// The time for a call, or for the start of a stream.
    timeout_ns: Option<u64>,
    /// The time after which a silent connection counts as broken.
    silence_ns: Option<u64>,
    require_leader: bool,
    /// Whether a call with an expired token logs in again, and is repeated.
    refreshes_token: bool,
    state: Mutex<State>,
}

struct State {
    endpoints: Vec<Slot>,
    /// The members to which a connection is open, as far as the client knows.
    connected: Vec<Slot>,
    caller: Caller,
    /// The name and the password of the last login.
    user: Option<(String, String)>,
}

pub(crate) struct Limits {
    pub timeout_ns: Option<u64>,
    pub silence_ns: Option<u64>,
    pub require_leader: bool,
    pub refreshes_token: bool,
}

impl Channel {
    pub fn new(network: Network, endpoints: Vec<Slot>, limits: Limits) -> Channel {
        let witness = network.add_client();
        let client = witness.client;
        let Limits { timeout_ns, silence_ns, require_leader, refreshes_token } = limits;
        let state =
            Mutex::new(State { endpoints, connected: Vec::new(), caller: Caller::default(), user: None });
        let shared =
            Shared { network, client, timeout_ns, silence_ns, require_leader, refreshes_token, state };
        Channel { shared: Arc::new(shared), is_anonymous: false, witness }
    }

    /// The same connections, for a login.
    pub fn without_token(&self) -> Channel {
        Channel { is_anonymous: true, ..self.clone() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn network(&self) -> &Network {
        &self.shared.network
    }

    pub fn user(&self) -> Option<(String, String)> {
        self.state().user.clone()
    }

    /// Sets the token of all later calls. Without a user, they carry none.
    pub async fn log_in(&self, user: Option<(String, String)>) -> Result<(), Status> {
        let mut caller = Caller::default();
        if let Some((name, password)) = user.clone() {
            let (channel, request) = (self.without_token(), AuthenticateRequest { name, password });
            let asked = channel.exchange(|node| async move { node.authenticate(request).await });
            caller = Caller::with_token(&channel.in_time(asked).await?.token);
        }
        let mut state = self.state();
        (state.caller, state.user) = (caller, user);
        Ok(())
    }

    /// Makes an attempt, and another after a new login if the token has expired.
    async fn with_token<T, A>(&self, attempt: impl FnOnce() -> A + Clone) -> Result<T, Status>
    where
        A: Future<Output = Result<T, Status>>,
    {
        let may_refresh = self.shared.refreshes_token && !self.is_anonymous;
        let Some(user) = may_refresh.then(|| self.user()).flatten() else { return attempt().await };
        let first = attempt.clone()();
        match first.await {
            Err(error) if error.code() == Code::Unauthenticated => {}
            result => return result,
        }
        self.log_in(Some(user)).await?;
        attempt().await
    }

    pub fn add_endpoint(&self, member: Slot) {
        let mut state = self.state();
        if !state.endpoints.contains(&member) {
            state.endpoints.push(member);
        }
    }

    pub fn remove_endpoint(&self, member: Slot) {
        self.state().endpoints.retain(|&endpoint| endpoint != member);
    }

    /// The endpoints for a call. One to which no connection can be opened is left out while there are others.
    fn candidates(&self) -> Vec<Slot> {
        let Shared { network, client, .. } = &*self.shared;
        let mut state = self.state();
        let State { endpoints, connected, .. } = &mut *state;
        for &endpoint in &*endpoints {
            if !connected.contains(&endpoint) && !network.is_cut(*client, endpoint) {
                connected.push(endpoint);
            }
        }
        let open: Vec<Slot> =
            endpoints.iter().copied().filter(|endpoint| connected.contains(endpoint)).collect();
        if open.is_empty() { endpoints.clone() } else { open }
    }

    fn disconnected(&self, member: Slot) {
        self.state().connected.retain(|&connected| connected != member);
    }

    /// Connects to a random endpoint, as etcd-client's balanced channel does.
    async fn connect(&self) -> Result<(Node<Sim>, Connection), Status> {
        let Shared { network, client, require_leader, .. } = &*self.shared;
        let endpoints = self.candidates();
        if endpoints.is_empty() {
            return Err(Status::unavailable("the client has no endpoints"));
        }
        let member = endpoints[network.draw(endpoints.len())];
        self.reach(member).await?;
        let Some((node, life)) = network.node(member) else {
            network.carry(*client, member).await;
            return Err(refused());
        };
        if *require_leader && let Err(error) = node.require_leader() {
            network.carry(*client, member).await;
            return Err(status(&error));
        }
        let caller = if self.is_anonymous { Caller::default() } else { self.state().caller.clone() };
        Ok((node.with_caller(caller), Connection { client: *client, member, life }))
    }

    /// Waits until a member is reached. Err if the link is silent for longer than keep-alives allow.
    async fn reach(&self, member: Slot) -> Result<(), Status> {
        let Shared { network, client, silence_ns, .. } = &*self.shared;
        let carried = network.carry(*client, member);
        let Some(ns) = *silence_ns else {
            carried.await;
            return Ok(());
        };
        let reached = unless(carried, network.handle().sleep(ns)).await;
        if reached.is_none() {
            self.disconnected(member);
        }
        reached.ok_or_else(silent)
    }

    /// Calls a member. Dropping the future cancels the call there.
    pub async fn call<T, F, A>(&self, ask: F) -> Result<T, Status>
    where
        T: Send + 'static,
        F: FnOnce(Node<Sim>) -> A + Clone + Send + 'static,
        A: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        self.with_token(move || self.in_time(self.exchange(ask))).await
    }

    /// Like [`Channel::call`], for a request that the rules know.
    pub async fn recorded<T, F, A>(&self, asked: KnownRequest, ask: F) -> Result<T, Status>
    where
        T: Message + 'static,
        F: FnOnce(Node<Sim>) -> A + Clone + Send + 'static,
        A: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        let (call, witness) = (self.witness.called(&asked), self.witness.clone());
        let noted = move |node| {
            let answer = ask(node);
            async move { answer.await.inspect(|response| witness.answered(call, &asked, response)) }
        };
        let result = self.call(noted).await;
        self.witness.told(call, result.as_ref().err());
        result
    }

    /// Opens a stream of the pieces of one answer. An error before the first piece is that of the call, as with tonic.
    pub async fn pieces<T, F, A, I>(&self, ask: F) -> Result<Incoming<T>, Status>
    where
        T: Send + 'static,
        F: FnOnce(Node<Sim>) -> A + Clone + Send + 'static,
        A: Future<Output = Result<I, ClientError>> + Send + 'static,
        I: Iterator<Item = T> + Send + 'static,
    {
        let serve = move |node, responses: Responses<T>| {
            let pieces = ask(node);
            Ok(async move {
                let pieces = pieces.await?;
                for piece in pieces {
                    responses.send(piece).await;
                }
                Ok(())
            })
        };
        let attempt = move || async move {
            let mut incoming = self.stream(Pipe::<()>::default(), serve).await?;
            if let Some(first) = incoming.message().await? {
                incoming.pipe.put_back(Ok(first));
            }
            Ok(incoming)
        };
        self.with_token(move || self.in_time(attempt())).await
    }

    async fn in_time<T>(&self, work: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        let Some(ns) = self.shared.timeout_ns else { return work.await };
        let late = self.shared.network.handle().sleep(ns);
        unless(work, late).await.unwrap_or_else(|| Err(Status::cancelled("Timeout expired")))
    }

    async fn exchange<T, F, A>(&self, ask: F) -> Result<T, Status>
    where
        T: Send + 'static,
        F: FnOnce(Node<Sim>) -> A + Send + 'static,
        A: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        let (node, connection) = self.connect().await?;
        let Connection { client, member, .. } = connection;
        let (sender, mut answer) = oneshot();
        let cancelled = Pipe::<()>::default();
        let _cancels = EndOnDrop(cancelled.clone());
        let network = self.shared.network.clone();
        let serving = async move {
            let hangup = async {
                cancelled.next().await;
                network.carry(client, member).await;
            };
            let Some(result) = unless(ask(node), hangup).await else { return };
            let result = match result {
                Ok(_) if network.loses_answer() => Err(broken()),
                result => result.map_err(|error| status(&error)),
            };
            network.carry(client, member).await;
            sender.send(result);
        };
        let handle = self.shared.network.handle();
        if !handle.spawn_on(member, "request", serving) {
            return Err(refused());
        }
        let mut monitor = ConnectionMonitor::new(self, connection);
        loop {
            if let Some(result) = answer.until(handle, handle.now() + CHECK_NS).await {
                return result;
            }
            monitor.check().inspect_err(|_| self.disconnected(member))?;
        }
    }

    /// Opens a stream of responses. `serve` begins to serve it, or refuses. `sent` has the client's requests, and ends with
    /// the stream.
    pub async fn open<R, T, F, S>(&self, sent: Pipe<R>, serve: F) -> Result<Incoming<T>, Status>
    where
        R: Send + 'static,
        T: Send + 'static,
        F: FnOnce(Node<Sim>, Responses<T>) -> Result<S, ClientError> + Send,
        S: Future<Output = Result<(), ClientError>> + Send + 'static,
    {
        self.in_time(self.stream(sent, serve)).await
    }

    async fn stream<R, T, F, S>(&self, sent: Pipe<R>, serve: F) -> Result<Incoming<T>, Status>
    where
        R: Send + 'static,
        T: Send + 'static,
        F: FnOnce(Node<Sim>, Responses<T>) -> Result<S, ClientError> + Send,
        S: Future<Output = Result<(), ClientError>> + Send + 'static,
    {
        let (node, connection) = self.connect().await?;
        let Connection { client, member, .. } = connection;
        let pipe = Pipe::default();
        let incoming = Incoming { pipe: pipe.clone(), cancels: EndOnDrop(Pipe::default()) };
        let cancelled = incoming.cancels.0.clone();
        let network = self.shared.network.clone();
        let responses = Responses { network: network.clone(), client, member, pipe: pipe.clone() };
        let served = match serve(node, responses) {
            Ok(served) => served,
            Err(error) => {
                network.carry(client, member).await;
                return Err(status(&error));
            }
        };
        let responses = pipe.clone();
        let serving = async move {
            let hangup = async {
                cancelled.next().await;
                network.carry(client, member).await;
            };
            let result = unless(served, hangup).await;
            network.carry(client, member).await;
            if let Some(Err(error)) = result {
                responses.push(Err(status(&error)));
            }
            responses.end();
        };
        let handle = self.shared.network.handle().clone();
        let network = self.shared.network.clone();
        let (sender, mut headers) = oneshot();
        // The headers of the response come from the member's process, which may stand still.
        let answering = async move {
            network.carry(client, member).await;
            sender.send(());
        };
        if !handle.spawn_on(member, "stream", serving) || !handle.spawn_on(member, "headers", answering) {
            return Err(refused());
        }
        let mut monitor = ConnectionMonitor::new(self, connection);
        while headers.until(&handle, handle.now() + CHECK_NS).await.is_none() {
            monitor.check().inspect_err(|_| self.disconnected(member))?;
        }
        self.shared.network.handle().spawn(async move {
            while !pipe.has_ended() {
                if let Err(error) = monitor.check() {
                    pipe.push(Err(error));
                    pipe.end();
                    break;
                }
                handle.sleep(CHECK_NS).await;
            }
            sent.end();
        });
        Ok(incoming)
    }
}

/// Notices that a connection is broken, or was silent for too long.
struct ConnectionMonitor {
    network: Network,
    connection: Connection,
    max_ns: Option<u64>,
    /// The last time at which the connection was open.
    open_ns: u64,
}

impl ConnectionMonitor {
    fn new(channel: &Channel, connection: Connection) -> ConnectionMonitor {
        let network = channel.shared.network.clone();
        let open_ns = network.handle().now();
        ConnectionMonitor { network, connection, max_ns: channel.shared.silence_ns, open_ns }
    }

    fn check(&mut self) -> Result<(), Status> {
        let now = self.network.handle().now();
        match self.network.condition(self.connection) {
            Condition::Open => self.open_ns = now,
            Condition::Broken => return Err(broken()),
            Condition::Silent if self.max_ns.is_some_and(|max| now - self.open_ns > max) => {
                return Err(silent());
            }
            Condition::Silent => {}
        }
        Ok(())
    }
}

/// The member's end of a stream.
pub(crate) struct Responses<T> {
    network: Network,
    client: usize,
    member: Slot,
    pipe: Pipe<Result<T, Status>>,
}

impl<T> Responses<T> {
    pub async fn send(&self, response: T) {
        self.network.carry(self.client, self.member).await;
        self.pipe.push(Ok(response));
    }

    /// The next request on the way from the client, once it has arrived. None if the client sends no more.
    pub async fn receive<R>(&self, requests: &Pipe<R>) -> Option<R> {
        let request = requests.next().await?;
        self.network.carry(self.client, self.member).await;
        Some(request)
    }
}

/// The client's end of a stream. Dropping it ends the stream.
pub(crate) struct Incoming<T> {
    pipe: Pipe<Result<T, Status>>,
    cancels: EndOnDrop<()>,
}

impl<T> Incoming<T> {
    /// Polls the next response; None at the end of the stream.
    pub fn poll_next(&self, cx: &mut Context<'_>) -> Poll<Option<Result<T, Status>>> {
        self.pipe.poll_next(cx)
    }

    pub async fn message(&mut self) -> Result<Option<T>, Status> {
        self.pipe.next().await.transpose()
    }
}

impl<T> Drop for Incoming<T> {
    fn drop(&mut self) {
        self.pipe.end();
    }
}

impl<T> fmt::Debug for Incoming<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Incoming").finish_non_exhaustive()
    }
}

/// The error of a member as it arrives by gRPC.
fn status(error: &ClientError) -> Status {
    Status::new(Code::from_i32(error.code() as i32), error.message())
}

/// The error when no process listens at the endpoint.
fn refused() -> Status {
    Status::unavailable("tcp connect error")
}

/// The error when keep-alives get no answer.
fn silent() -> Status {
    Status::unavailable("keep-alive timed out")
}

/// The error when the connection breaks. The request may have been carried out.
fn broken() -> Status {
    Status::unknown("h2 protocol error: http2 error")
}
