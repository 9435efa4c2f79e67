//! Drives two servers in lockstep: the next call is sent only after both have responded.

mod blocked;
mod gateway;
mod side;
mod watch;
mod watch_streams;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use detcd_proto::etcdserverpb as pb;
use prost::Message as _;
use prost_reflect::DynamicMessage;

use self::blocked::{BlockedCall, BlockedPair};
use self::side::Side;
use super::answer::{Answer, differences, show};
use super::known_differences::explain;
use super::mismatch::{Mismatch, Outcome};
use super::normalise::Normaliser;
use super::relative_revision::Revisions;
use super::schema::Schema;
use super::step::{Action, Caller, Step};
use crate::etcd::{Received, Release, Server, encoded, path};

/// How long etcd may go on compacting after it has answered.
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(2);
const COMPACTION_POLL: Duration = Duration::from_millis(50);

pub struct ServerPair<'r> {
    schema: &'r Schema,
    normaliser: &'r Normaliser,
    pub sides: [Side; 2],
    pub revisions: Revisions,
    compactions: Vec<i64>,
    blocked: Option<BlockedPair>,
    /// The older release of the two servers.
    release: Release,
    /// Methods that the first server is known to implement. Both servers can be asked for them at the same time.
    implemented: &'r mut BTreeSet<&'static str>,
}

impl<'r> ServerPair<'r> {
    pub fn new(
        schema: &'r Schema,
        normaliser: &'r Normaliser,
        servers: [Server; 2],
        release: Release,
        implemented: &'r mut BTreeSet<&'static str>,
    ) -> ServerPair<'r> {
        ServerPair {
            schema,
            normaliser,
            sides: servers.map(|server| Side::new(server, release)),
            revisions: Revisions { newest: 1, compacted: 0 },
            compactions: Vec::new(),
            blocked: None,
            release,
            implemented,
        }
    }

    pub async fn run(&mut self, step: &Step) -> Outcome {
        match &step.action {
            Action::Unary { path, request } => self.unary(&step.caller, path, request).await,
            Action::Stream { path, requests, take } => self.stream(&step.caller, path, requests, *take).await,
            Action::Watch { stream, request } => self.watch(&step.caller, *stream, request).await,
            Action::CloseWatch { stream } => self.close_watch(*stream),
            Action::SyncWatches => self.sync_watches().await,
            Action::Start { path, request, key } => self.start(&step.caller, path, request, key).await,
            Action::Finish { path } => self.finish(path).await,
            Action::AwaitExpiry { lease } => self.await_expiry(&step.caller, *lease).await,
        }
    }

    /// A step on one line, with its revisions resolved.
    pub fn describe(&self, step: &Step) -> String {
        let show = |request: &Bytes| {
            let (message, bytes) = self.resolved(step.path(), request);
            message
                .map_or_else(|| format!("{:?}", bytes.escape_ascii().to_string()), |message| show(&message))
        };
        let name = step.path().trim_start_matches('/');
        let text = match &step.action {
            Action::Unary { request, .. } => format!("{name} {{ {} }}", show(request)),
            Action::Stream { requests, .. } => {
                format!("{name} {{ {} }}", requests.iter().map(show).collect::<Vec<_>>().join(" } { "))
            }
            Action::Watch { stream, request } => format!("{name}, stream {stream} {{ {} }}", show(request)),
            Action::CloseWatch { stream } => format!("{name}, stream {stream}: close"),
            Action::SyncWatches => "synchronise all watch streams".to_owned(),
            Action::Start { request, .. } => {
                format!("{name} {{ {} }}: start in the background", show(request))
            }
            Action::Finish { .. } => format!("{name}: wait for the call in the background"),
            Action::AwaitExpiry { lease } => format!("wait until lease {lease} expires"),
        };
        text + &step.caller.to_string()
    }

    /// The request with its revisions resolved, as a message if the schema has one for this path.
    fn resolved(&self, path: &str, request: &Bytes) -> (Option<DynamicMessage>, Bytes) {
        let kind = self.schema.method(path).map(|method| method.input());
        let Some(mut message) = kind.and_then(|kind| self.schema.decode(kind, request.clone()).ok()) else {
            return (None, request.clone());
        };
        self.revisions.resolve_all(&mut message);
        let bytes = message.encode_to_vec().into();
        (Some(message), bytes)
    }

    /// The request for each side, which names the side's own address.
    fn addressed(&self, message: Option<&DynamicMessage>, bytes: &Bytes) -> [Bytes; 2] {
        [0, 1].map(|side| match message {
            None => bytes.clone(),
            Some(message) => self.sides[side].addressed(message).encode_to_vec().into(),
        })
    }

    async fn unary(&mut self, caller: &Caller, path: &'static str, request: &Bytes) -> Outcome {
        let mut outcome = self.ask(caller, path, request).await;
        // etcd answers before it has compacted, and the hash covers revisions that are not removed yet.
        let begin = Instant::now();
        while path == path::HASH_KV
            && matches!(&outcome, Outcome::Different(mismatch) if explain(mismatch).is_none())
            && begin.elapsed() < COMPACTION_TIMEOUT
        {
            tokio::time::sleep(COMPACTION_POLL).await;
            outcome = self.ask(caller, path, request).await;
        }
        outcome
    }

    async fn ask(&mut self, caller: &Caller, path: &'static str, request: &Bytes) -> Outcome {
        if caller.gateway
            && let Some(outcome) = self.ask_gateway(caller, path, request).await
        {
            return outcome;
        }
        let (message, bytes) = self.resolved(path, request);
        let metadata = [self.sides[0].metadata(caller, path), self.sides[1].metadata(caller, path)];
        let [for_a, for_b] = self.addressed(message.as_ref(), &bytes);
        let [a, b] = &self.sides;
        let ask_a = a.server.connection.unary(path, &metadata[0], for_a);
        let ask_b = b.server.connection.unary(path, &metadata[1], for_b);
        let answers = if self.implemented.contains(path) {
            tokio::join!(ask_a, ask_b).into()
        } else {
            let first = ask_a.await;
            if first.as_ref().is_err_and(|status| Answer::failed(status).is_unimplemented()) {
                return Outcome::Unimplemented;
            }
            self.implemented.insert(path);
            [first, ask_b.await]
        };
        self.compare_unary(path, caller, message, answers)
    }

    async fn stream(
        &mut self,
        caller: &Caller,
        path: &'static str,
        requests: &[Bytes],
        take: Option<usize>,
    ) -> Outcome {
        let resolved: Vec<_> = requests.iter().map(|request| self.resolved(path, request)).collect();
        let ask = async |side: &Side| {
            let mut stream = side.server.connection.stream(path, side.metadata(caller, path));
            resolved.iter().for_each(|(_, bytes)| stream.send(bytes.clone()));
            stream.half_close();
            let mut messages = Vec::new();
            while take.is_none_or(|take| messages.len() < take) {
                match stream.recv().await {
                    Received::Message(bytes) => messages.push(bytes),
                    Received::End(status) => return (messages, status),
                }
            }
            (messages, None)
        };
        let first = ask(&self.sides[0]).await;
        if first.1.as_ref().is_some_and(|status| Answer::failed(status).is_unimplemented()) {
            return Outcome::Unimplemented;
        }
        let second = ask(&self.sides[1]).await;
        let answers = [first, second].map(|(messages, status)| {
            let answer = self.decode(path, messages);
            match status {
                Some(status) => Answer { status: Answer::failed(&status).status, ..answer },
                None => answer,
            }
        });
        let message = resolved.into_iter().next().and_then(|(message, _)| message);
        self.compare(path, caller, message, answers)
    }

    /// Starts a call that blocks on both servers.
    async fn start(&mut self, caller: &Caller, path: &'static str, request: &Bytes, key: &Bytes) -> Outcome {
        // Workloads first make a non-blocking call of this method, which shows whether it is implemented.
        if !self.implemented.contains(path) {
            return Outcome::Unimplemented;
        }
        let (message, bytes) = self.resolved(path, request);
        let [a, b] = &self.sides;
        let calls = tokio::join!(
            BlockedCall::start(a, caller, path, bytes.clone(), key),
            BlockedCall::start(b, caller, path, bytes, key),
        );
        self.blocked = Some(BlockedPair { calls: calls.into(), request: message, caller: caller.clone() });
        Outcome::Same
    }

    async fn finish(&mut self, path: &'static str) -> Outcome {
        let Some(BlockedPair { calls: [a, b], request, caller }) = self.blocked.take() else {
            return Outcome::Unimplemented;
        };
        let answers = tokio::join!(a.finish(), b.finish()).into();
        self.compare_unary(path, &caller, request, answers)
    }

    async fn await_expiry(&mut self, caller: &Caller, lease: i64) -> Outcome {
        let [a, b] = &self.sides;
        tokio::join!(a.await_expiry(caller, lease), b.await_expiry(caller, lease));
        let request = encoded(&pb::LeaseTimeToLiveRequest { id: lease, keys: true });
        self.unary(caller, path::LEASE_TIME_TO_LIVE, &request).await
    }

    fn decode(&self, path: &str, messages: Vec<Bytes>) -> Answer {
        let Some(kind) = self.schema.method(path).map(|method| method.output()) else {
            let status = (-1, format!("an answer to an unknown method, {} messages", messages.len()));
            return Answer { status, ..Answer::default() };
        };
        let mut answer = Answer::default();
        for bytes in messages {
            match self.schema.decode(kind.clone(), bytes) {
                Ok(message) => answer.messages.push(message),
                Err(error) => {
                    answer.status = (-1, format!("an answer that is not a {}: {error}", kind.name()))
                }
            }
        }
        answer
    }

    fn compare_unary(
        &mut self,
        path: &'static str,
        caller: &Caller,
        request: Option<DynamicMessage>,
        answers: [Result<Bytes, tonic::Status>; 2],
    ) -> Outcome {
        let answers = answers.map(|answer| match answer {
            Ok(bytes) => self.decode(path, vec![bytes]),
            Err(status) => Answer::failed(&status),
        });
        self.observe(path, request.as_ref(), &answers);
        self.compare(path, caller, request, answers)
    }

    /// Keeps track of revisions, authentication and tokens.
    fn observe(&mut self, path: &str, request: Option<&DynamicMessage>, answers: &[Answer; 2]) {
        if let Some(revision) = answers[0].revision() {
            self.revisions.newest = self.revisions.newest.max(revision);
        }
        if path == path::COMPACT && answers[0].is_ok() {
            let revision = request.and_then(|request| request.get_field_by_name("revision")?.as_i64());
            self.revisions.compacted = revision.unwrap_or(0);
            self.compactions.push(self.revisions.compacted);
        }
        if [path::AUTH_ENABLE, path::AUTH_DISABLE].contains(&path) {
            for (side, _) in self.sides.iter_mut().zip(answers).filter(|(_, answer)| answer.is_ok()) {
                side.auth_enabled = path == path::AUTH_ENABLE;
            }
        }
        if path == path::AUTHENTICATE {
            let name =
                request.and_then(|request| Some(request.get_field_by_name("name")?.as_str()?.to_owned()));
            for (side, answer) in self.sides.iter_mut().zip(answers) {
                let token = answer
                    .messages
                    .first()
                    .and_then(|message| Some(message.get_field_by_name("token")?.as_str()?.to_owned()));
                if let (Some(name), Some(token)) = (&name, token) {
                    side.tokens.insert(name.clone(), token);
                }
            }
        }
    }

    /// Compares two responses after normalisation.
    fn compare(
        &mut self,
        path: &'static str,
        caller: &Caller,
        request: Option<DynamicMessage>,
        answers: [Answer; 2],
    ) -> Outcome {
        let mut normalised = answers.clone();
        for (side, answer) in self.sides.iter().zip(&mut normalised) {
            side.identity.hide(path, answer);
            self.normaliser.normalise(path, request.as_ref(), answer);
        }
        let differences = differences(&normalised[0], &normalised[1]);
        if differences.is_empty() {
            return Outcome::Same;
        }
        Outcome::Different(Box::new(Mismatch {
            path,
            caller: caller.clone(),
            request,
            answers,
            differences,
            auth_enabled: self.sides[0].auth_enabled,
            compactions: self.compactions.clone(),
            release: self.release,
            exits: self.sides.iter_mut().filter_map(|side| side.server.exit_report()).collect(),
        }))
    }
}
