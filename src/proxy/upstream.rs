//! Calls to the cluster: each goes to the next connected endpoint, and to another one if the first cannot have received it
//! or if it only reads.
use super::{
    caller::Caller,
    link::{Dialling, KeptLink, State},
    path,
};
use crate::{
    cli::Exit,
    client::{
        Address, CallError,
        error::{LEARNER, is_local},
    },
};
use detcd_proto::Message;
use detcd_runtime_tokio::{
    api::grpc::front::relay_response,
    protocol::codec::{Codec, ErasedCodec, decode_response, erase},
};
use http_body_util::{BodyExt as _, Full, Limited};
use std::{
    error::Error as _,
    sync::{
        Arc, RwLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{
        mpsc::{UnboundedSender, unbounded_channel},
        watch,
    },
    time::timeout,
};
use tonic::{
    ConnectError, Request, Response, Status, Streaming,
    body::Body,
    client::Grpc,
    codegen::{
        Service as _,
        http::{self, uri::PathAndQuery},
        tokio_stream::wrappers::UnboundedReceiverStream,
    },
    transport::Channel,
};

/// Maximum size of a client's request: grpc-go's default, in bytes.
pub const REQUEST_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum time for answers that a member gives at once. One that vanished can leave connections open.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Headers of a client's request that belong to its connection.
const OF_CONNECTION: [&str; 3] = ["grpc-encoding", "grpc-accept-encoding", "user-agent"];

pub struct Upstream {
    dialling: Dialling,
    links: RwLock<Arc<[KeptLink]>>,
    changed: Arc<watch::Sender<()>>,
    /// Picks the endpoint to try first, for round robin.
    turn: AtomicUsize,
    /// Maximum size of a message to the cluster and from it, in bytes.
    request_bytes_max: usize,
    response_bytes_max: usize,
}

impl Upstream {
    /// Connects in the background. Needs a tokio runtime. Errors are for the operator.
    pub fn start(
        endpoints: &[String],
        dialling: Dialling,
        [request_bytes_max, response_bytes_max]: [usize; 2],
    ) -> Result<Upstream, String> {
        let upstream = Upstream {
            dialling: Dialling { may_use_proxy: Address::may_use_proxy(&parse(endpoints)?), ..dialling },
            links: RwLock::new(Arc::new([])),
            changed: Arc::new(watch::channel(()).0),
            turn: AtomicUsize::new(0),
            request_bytes_max,
            response_bytes_max,
        };
        upstream.use_endpoints(endpoints)?;
        Ok(upstream)
    }

    /// Replaces the endpoints. Connections to those that stay are kept.
    pub fn use_endpoints(&self, endpoints: &[String]) -> Result<(), String> {
        let addresses = parse(endpoints)?;
        let choice = Address::choose_tls(&addresses, self.dialling.is_tls_usual);
        let old = self.links();
        let links = addresses.into_iter().zip(choice).map(|(address, is_secure)| {
            let known = old.iter().find(|link| link.address == address && link.is_secure == is_secure);
            match known {
                Some(link) => Ok(link.clone()),
                None => {
                    tracing::info!(endpoint = %address, "connecting to a new endpoint");
                    KeptLink::dial(address, is_secure, &self.dialling, self.changed.clone())
                }
            }
        });
        let links: Result<Vec<KeptLink>, _> = links.collect();
        let links = links.map_err(|error| error.to_string())?;
        *self.links.write().expect("nothing panics while it holds this lock") = links.into();
        Ok(())
    }

    pub fn links(&self) -> Arc<[KeptLink]> {
        self.links.read().expect("nothing panics while it holds this lock").clone()
    }

    /// The next connected endpoint that was not tried. Waits while there can be one.
    async fn connected(&self, tried: &[KeptLink]) -> Result<(KeptLink, u64, Channel), Status> {
        let mut changed = self.changed.subscribe();
        loop {
            let links = self.links();
            let turn = self.turn.fetch_add(1, Ordering::Relaxed);
            let (mut is_dialling, mut why) = (false, "no endpoint is left".to_owned());
            for step in 0..links.len() {
                let link = &links[turn.wrapping_add(step) % links.len()];
                if tried.iter().any(|tried| tried.is(link)) {
                    continue;
                }
                match link.state() {
                    State::Up { channel, number } => return Ok((link.clone(), number, channel)),
                    State::Dialling => is_dialling = true,
                    State::Down(text) => why = text,
                }
            }
            if !is_dialling {
                return Err(Status::unavailable(format!("connection error: desc = \"{why}\"")));
            }
            // The sender lives as long as `self`.
            changed.changed().await.ok();
        }
    }

    /// Makes a call on one endpoint after the other.
    async fn attempt<T, F>(&self, is_read: bool, call: impl Fn(Channel) -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let (mut tried, mut last) = (Vec::new(), None);
        loop {
            let (link, number, channel) = match self.connected(&tried).await {
                Ok(found) => found,
                Err(none) => return Err(last.unwrap_or(none)),
            };
            let status = match call(channel).await {
                Ok(answer) => return Ok(answer),
                Err(status) => status,
            };
            let is_again = if is_local(&status) {
                let error = CallError::from_status(&status);
                let is_sent = !is_refused(&status);
                last = Some(Status::new(error.code(), error.message()));
                let is_broken = error.is_unavailable();
                if is_broken {
                    link.lost(number);
                }
                is_broken && (is_read || !is_sent)
            } else {
                let is_learner = status.message() == LEARNER;
                last = Some(status);
                is_learner
            };
            match last {
                Some(status) if !is_again => return Err(status),
                _ => tried.push(link),
            }
        }
    }

    async fn client(&self, channel: Channel) -> Result<Grpc<Channel>, Status> {
        let mut client = Grpc::new(channel).max_decoding_message_size(self.response_bytes_max);
        client.ready().await.map_err(|error| Status::from_error(Box::new(error)))?;
        Ok(client)
    }

    fn check_size(&self, length: usize) -> Result<(), Status> {
        if length <= self.request_bytes_max {
            return Ok(());
        }
        let error = CallError::too_large(length, self.request_bytes_max);
        Err(Status::new(error.code(), error.message()))
    }

    /// A call with one request, and with one response or a stream of them.
    async fn call<Q, T, F>(
        &self,
        path: &'static str,
        request: Request<Q>,
        call: impl Fn(Grpc<Channel>, Request<Q>, PathAndQuery) -> F,
    ) -> Result<T, Status>
    where
        Q: Message + Clone,
        F: Future<Output = Result<T, Status>>,
    {
        let (mut metadata, _, message) = request.into_parts();
        self.check_size(message.encoded_len())?;
        for name in OF_CONNECTION {
            metadata.remove(name);
        }
        self.attempt(path::is_read(path), |channel| {
            let request = Request::from_parts(metadata.clone(), Default::default(), message.clone());
            let call = &call;
            async move { call(self.client(channel).await?, request, PathAndQuery::from_static(path)).await }
        })
        .await
    }

    pub async fn unary<Q, A>(&self, path: &'static str, request: Request<Q>) -> Result<Response<A>, Status>
    where
        Q: Message + Clone + Send + Sync + 'static,
        A: Message + Default + Send + Sync + 'static,
    {
        let call = |mut client: Grpc<Channel>, request: Request<Q>, path| async move {
            decode_response(client.unary(request.map(erase), path, ErasedCodec).await?)
        };
        self.call(path, request, call).await
    }

    pub async fn server_streaming<Q, A>(
        &self,
        path: &'static str,
        request: Request<Q>,
    ) -> Result<Response<Streaming<A>>, Status>
    where
        Q: Message + Clone + Send + Sync + 'static,
        A: Message + Default + Send + Sync + 'static,
    {
        let call = |mut client: Grpc<Channel>, request, path| async move {
            client.server_streaming(request, path, Codec::<Q, A>::default()).await
        };
        self.call(path, request, call).await
    }

    /// Opens a stream in both directions, which begins with these requests.
    pub async fn streaming<Q, A>(
        &self,
        path: &'static str,
        caller: &Caller,
        first: &[Q],
    ) -> Result<(UnboundedSender<Q>, Streaming<A>), Status>
    where
        Q: Message + Clone + Send + Sync + 'static,
        A: Message + Default + Send + Sync + 'static,
    {
        self.attempt(true, |channel| {
            let (requests, outgoing) = unbounded_channel();
            for request in first {
                // The receiver is alive.
                requests.send(request.clone()).ok();
            }
            let request = caller.request(UnboundedReceiverStream::new(outgoing));
            let opening = async move {
                let mut client = self.client(channel).await?;
                let codec = Codec::<Q, A>::default();
                let stream = client.streaming(request, PathAndQuery::from_static(path), codec).await?;
                Ok::<_, Status>((requests, stream.into_inner()))
            };
            async move {
                let opened = timeout(ANSWER_TIMEOUT, opening).await;
                opened.unwrap_or_else(|late| Err(Status::from_error(Box::new(late))))
            }
        })
        .await
    }

    /// Passes on a call as it is.
    pub async fn forward(&self, request: http::Request<Body>) -> http::Response<Body> {
        let (head, body) = request.into_parts();
        // The client can send more than one message.
        let body = Limited::new(body, REQUEST_BYTES_MAX + path::FRAME_HEAD_BYTES);
        let message = match body.collect().await {
            Ok(message) => message.to_bytes(),
            Err(why) => return Status::from_error(why).into_http(),
        };
        if let Err(why) = self.check_size(message.len().saturating_sub(path::FRAME_HEAD_BYTES)) {
            return why.into_http();
        }
        let answer = self.attempt(path::is_read(head.uri.path()), |mut channel| {
            let mut request = http::Request::new(Body::new(Full::new(message.clone())));
            *request.method_mut() = head.method.clone();
            *request.uri_mut() = head.uri.clone();
            *request.version_mut() = http::Version::HTTP_2;
            *request.headers_mut() = head.headers.clone();
            async move {
                let failed = |error| Status::from_error(Box::new(error));
                std::future::poll_fn(|context| channel.poll_ready(context)).await.map_err(failed)?;
                let response = channel.call(request).await.map_err(failed)?;
                match Status::from_header_map(response.headers()) {
                    Some(why) if why.message() == LEARNER => Err(why),
                    _ => Ok(response),
                }
            }
        });
        match answer.await {
            Ok(response) => relay_response(response, self.response_bytes_max),
            Err(why) => why.into_http(),
        }
    }
}

/// Parses the endpoints. Errors are for the operator.
fn parse(endpoints: &[String]) -> Result<Vec<Address>, String> {
    endpoints.iter().map(|text| Address::parse(text).map_err(Exit::reason)).collect()
}

/// Whether there was no connection, so that the request was not sent.
fn is_refused(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}
