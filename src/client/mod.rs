//! The API client of etcdctl and discovery. As in etcd's Go client, calls wait for a connection until their deadline,
//! reads are retried on another member, writes are not, and an expired token is renewed ([`retry`]).
//!
//! There is no pool and no cache: a command makes a call or two and exits.

mod address;
mod calls;
mod connector;
mod dial;
pub mod error;
mod http2;
mod link;
pub mod pods;
mod range;
mod reply;
mod retry;
mod settings;
mod special_calls;
mod watch;

use std::future::Future;
use std::time::Duration;

use detcd_proto::Message;
use detcd_proto::etcdserverpb::AuthenticateRequest;
use tokio::time::{Instant, timeout_at};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Request, Response, Status};

pub use address::Address;
pub use connector::Connector;
pub use error::CallError;
pub use http2::with_http2_settings;

pub use range::{KeySpan, prefix_end};
pub use reply::WatchReply;
pub use settings::{Identity, Settings, open_tls};
pub use special_calls::SnapshotStream;
pub use watch::{Update, Watches};

use self::dial::Dialer;
use self::link::Link;
use self::retry::{PAUSE, Repeat, Retry, repeat};
use crate::cli::Exit;

/// The value of the metadata `client-api-version`.
const API_VERSION: &str = "3.7";

/// The timeout of a command.
#[derive(Clone, Copy, Debug)]
pub enum Timeout {
    /// `--command-timeout`, counted from now.
    Command,
    None,
}

pub struct Client {
    dialer: Dialer,
    fails_fast: bool,
    deadline: Option<Instant>,
    dial_timeout: Duration,
    identity: Identity,
    token: Option<MetadataValue<Ascii>>,
    request_limit: usize,
    response_limit: usize,
}

impl Client {
    /// Connects to `--endpoints` in the background. Waits only to authenticate a user with a password.
    pub async fn open(settings: &Settings, timeout: Timeout) -> Result<Client, Exit> {
        Client::open_at(&settings.addresses()?, settings, timeout).await
    }

    /// Like [`Client::open`], with other endpoints.
    pub async fn open_at(
        addresses: &[Address],
        settings: &Settings,
        timeout: Timeout,
    ) -> Result<Client, Exit> {
        let mut client = Client::dial(addresses, settings, timeout)?;
        client.renew_token().await.map_err(Exit::bad_connection)?;
        Ok(client)
    }

    /// A client of one endpoint whose calls return a connection error immediately, and print nothing.
    pub async fn open_fail_fast(address: &Address, settings: &Settings) -> Result<Client, CallError> {
        let mut client = Client::dial(std::slice::from_ref(address), settings, Timeout::Command)
            .map_err(|exit| CallError::unavailable(exit.reason()))?;
        client.fails_fast = true;
        client.renew_token().await?;
        Ok(client)
    }

    fn dial(addresses: &[Address], settings: &Settings, timeout: Timeout) -> Result<Client, Exit> {
        let deadline = match timeout {
            Timeout::Command => Some(Instant::now() + settings.command_timeout),
            Timeout::None => None,
        };
        Ok(Client {
            dialer: Dialer::start(addresses, settings)?,
            fails_fast: false,
            deadline,
            dial_timeout: settings.dial_timeout,
            identity: settings.identity.clone(),
            token: None,
            request_limit: settings.request_limit,
            response_limit: settings.response_limit,
        })
    }

    /// Sets one deadline for all following calls, `timeout` from now.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.deadline = Some(Instant::now() + timeout);
    }

    /// Makes one call, with retries.
    async fn unary<Q: Message + Clone, A>(
        &mut self,
        retry: Retry,
        request: Q,
        rpc: impl AsyncFn(Link, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, CallError> {
        let length = request.encoded_len();
        if length > self.request_limit {
            return Err(CallError::too_large(length, self.request_limit));
        }
        let endpoints = self.dialer.count();
        let mut avoid = None;
        let mut attempt = 0;
        loop {
            let (index, link) = self.link(avoid).await?;
            let message = self.request(request.clone());
            let error = match within(self.deadline, rpc(link, message)).await? {
                Ok(response) => return Ok(response.into_inner()),
                Err(status) => self.classify(index, &status),
            };
            attempt += 1;
            match repeat(retry, &error, &self.identity, endpoints) {
                Some(repeat) if attempt < retry.tries() => match repeat {
                    Repeat::Same => {}
                    Repeat::Authenticated => self.renew_token().await?,
                    Repeat::Elsewhere => avoid = Some(index),
                },
                _ => return Err(error),
            }
            if (attempt as usize).is_multiple_of(endpoints / 2 + 1) {
                within(self.deadline, tokio::time::sleep(PAUSE)).await?;
            }
        }
    }

    /// A connection to a member other than `avoid`, if there is one.
    async fn link(&mut self, avoid: Option<usize>) -> Result<(usize, Link), CallError> {
        self.link_until(self.deadline, avoid).await
    }

    /// Waits for a connection, and reports failed attempts at the deadline. Without one, it reports them once and waits on.
    async fn link_until(
        &mut self,
        deadline: Option<Instant>,
        avoid: Option<usize>,
    ) -> Result<(usize, Link), CallError> {
        if self.fails_fast {
            let channel = within(deadline, self.dialer.try_only()).await?.map_err(CallError::unavailable)?;
            return Ok((0, Link::new(channel, self.response_limit)));
        }
        let report_at = deadline.unwrap_or_else(|| Instant::now() + self.dial_timeout);
        let found = within(Some(report_at), self.dialer.next(avoid)).await;
        let (index, channel) = match found {
            Ok(found) => found,
            Err(error) => {
                self.dialer.report();
                if deadline.is_some() {
                    return Err(error);
                }
                self.dialer.next(avoid).await
            }
        };
        Ok((index, Link::new(channel, self.response_limit)))
    }

    /// Adds the metadata of every call: API version, token, timeout.
    fn request<Q>(&self, message: Q) -> Request<Q> {
        let mut request = Request::new(message);
        request.metadata_mut().insert("client-api-version", MetadataValue::from_static(API_VERSION));
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        if let Some(deadline) = self.deadline {
            request.set_timeout(deadline.saturating_duration_since(Instant::now()));
        }
        request
    }

    /// Classifies an error, and dials again if the connection broke.
    fn classify(&mut self, index: usize, status: &Status) -> CallError {
        let error = CallError::from_status(status);
        if error::is_local(status) && error.is_unavailable() {
            self.dialer.lost(index);
        }
        let out_of_time = self.deadline.is_some_and(|deadline| Instant::now() >= deadline);
        match error.code() {
            tonic::Code::DeadlineExceeded | tonic::Code::Cancelled if out_of_time => {
                CallError::DeadlineExceeded
            }
            _ => error,
        }
    }

    /// Authenticates the user, if any. A cluster with authentication disabled needs no token.
    async fn renew_token(&mut self) -> Result<(), CallError> {
        let (name, password) = match &self.identity {
            Identity::Anonymous => return Ok(()),
            Identity::Token(token) => {
                self.token = token.parse().ok();
                return Ok(());
            }
            Identity::User { name, password } => (name.clone(), password.clone()),
        };
        self.token = None;
        let dial_deadline = Instant::now() + self.dial_timeout;
        let deadline = Some(self.deadline.map_or(dial_deadline, |deadline| deadline.min(dial_deadline)));
        let (index, link) = self.link_until(deadline, None).await?;
        let mut request = self.request(AuthenticateRequest { name, password });
        request.set_timeout(self.dial_timeout);
        let answer = within(deadline, async { link.auth().authenticate(request).await }).await?;
        match answer.map_err(|status| self.classify(index, &status)) {
            Ok(response) => {
                self.token = response.into_inner().token.parse().ok();
                Ok(())
            }
            Err(error) if error.is_auth_off() => Ok(()),
            Err(error) => Err(error),
        }
    }
}

async fn within<T>(deadline: Option<Instant>, work: impl Future<Output = T>) -> Result<T, CallError> {
    match deadline {
        Some(deadline) => timeout_at(deadline, work).await.map_err(|_| CallError::DeadlineExceeded),
        None => Ok(work.await),
    }
}
