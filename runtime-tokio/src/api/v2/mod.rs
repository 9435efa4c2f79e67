//! `--enable-v2`: the etcd v2 API, stored in v3 keys under one prefix. Every change is one transaction, so it is atomic
//! on any member; v2 indexes are revisions. `docs/reference/formats/v2.md` describes the keys.
mod deletion;
mod error;
mod event;
mod form;
mod login;
mod members;
mod node;
mod path;
mod plan;
mod read;
mod stats;
mod sweep;
mod tree;
mod txn;
mod wait;
mod write;

use crate::{
    Tokio,
    api::grpc::CommonName,
    observe::audit::AuditLog,
    peer::Net,
    process::clock::wall_nanos,
    protocol::{
        read_to_end::ReadToEnd,
        response::{self, Answer},
    },
    transport::percent,
};
use detcd_core::ClientError;
use detcd_driver::Node;
use detcd_proto::etcdserverpb::RangeRequest;
use error::Error;
use http::{HeaderName, HeaderValue, Method, Request, Response, request::Parts};
use login::Tokens;
use path::Path;
use stats::Counts;
use std::{net::SocketAddr, sync::Arc};
use tokio::{runtime::Handle, task::AbortHandle};
use tonic::body::Body;

/// A handle to the member that acts with one user's credentials.
type Session = Node<Tokio>;

const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");

pub struct Api {
    node: Session,
    net: Net,
    tokens: Tokens,
    counts: Arc<Counts>,
    /// Serializes this member's writes of in-order keys (POST).
    in_order: tokio::sync::Mutex<()>,
    started_nanos: u64,
    sweeper: AbortHandle,
}

impl Drop for Api {
    fn drop(&mut self) {
        self.sweeper.abort();
    }
}

/// Checks that the user may read all v2 keys. Unless `serializable`, this is also a read barrier: a read of the latest
/// view is linearizable afterwards.
async fn read_tree(session: &Session, serializable: bool) -> Result<(), ClientError> {
    let (key, range_end) = path::reserved();
    let request =
        RangeRequest { key, range_end, limit: 1, keys_only: true, serializable, ..Default::default() };
    session.range(request).await.map(|_| ())
}

/// Whether a path belongs to this API.
pub fn serves(path: &str) -> bool {
    let is_page =
        |page: &str| path.strip_prefix(page).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    ["/v2/keys", "/v2/members", "/v2/stats"].into_iter().any(is_page) || path == "/v2/machines"
}

fn allow(method: &Method, allowed: &'static str) -> Option<Answer> {
    let is_allowed = allowed.split(',').any(|allowed| allowed == method.as_str());
    (!is_allowed).then(|| response::method_not_allowed(allowed))
}

impl Api {
    /// Creates the v2 API, and spawns the sweeper that deletes the descendants of expired directories.
    pub fn start(node: Node<Tokio>, net: Net, reactor: &Handle) -> Arc<Api> {
        let counts = Arc::<Counts>::default();
        let sweeper = reactor.spawn(sweep::run(node.clone(), counts.clone())).abort_handle();
        let (tokens, in_order, started_nanos) = (Tokens::default(), Default::default(), wall_nanos());
        Arc::new(Api { node, net, tokens, counts, in_order, started_nanos, sweeper })
    }

    /// Serves a v2 request. `common_name` is set if the client's certificate identifies the user. `audit` holds the
    /// audit log and the client's address.
    pub async fn answer(
        &self,
        request: Request<ReadToEnd>,
        common_name: Option<&CommonName>,
        audit: Option<(&AuditLog, Option<SocketAddr>)>,
    ) -> Response<Body> {
        let (head, body) = request.into_parts();
        let rest = head.uri.path().strip_prefix("/v2/").unwrap_or_default();
        let (page, name) = rest.split_once('/').unwrap_or((rest, ""));
        let refused = match page {
            "keys" => allow(&head.method, "HEAD,GET,PUT,POST,DELETE"),
            "members" => allow(&head.method, "GET,POST,DELETE,PUT"),
            "machines" => allow(&head.method, "GET,HEAD"),
            _ => allow(&head.method, "GET"),
        };
        if let Some(refused) = refused {
            return refused.map(Body::new);
        }
        if page == "stats" {
            return self.stats(name).map(Body::new);
        }
        let mut audited = audit.map(|(log, client)| {
            let (path, key) = match page {
                "keys" => ("/v2/keys", Some(format!("/{}", percent::decode(name)))),
                _ => (head.uri.path(), None),
            };
            log.begin(client, format!("{} {path}", head.method), key)
        });
        let session = self.log_in(&head.headers, common_name).await;
        if let (Some(audited), Ok((session, _))) = (&mut audited, &session) {
            audited.user = session.user();
        }
        let mut answer = match (page, session) {
            ("keys", session) => {
                let answer = self.keys(session, &head, body).await;
                answer.unwrap_or_else(|error| error.answer().map(Body::new))
            }
            (_, Err(error)) => members::failed(error, "").map(Body::new),
            ("machines", Ok((session, _))) => members::machines(&session).await.map(Body::new),
            (_, Ok((session, _))) => members::answer(&session, name, &head, body).await.map(Body::new),
        };
        if let Some(audited) = &mut audited {
            audited.status = Some(answer.status());
        }
        if page != "machines"
            && let Ok(id) = HeaderValue::try_from(self.node.config().cluster_id.to_string())
        {
            answer.headers_mut().insert(CLUSTER_ID, id);
        }
        answer
    }

    async fn keys(
        &self,
        session: Result<(Session, Result<(), Error>), ClientError>,
        head: &Parts,
        body: ReadToEnd,
    ) -> Result<Response<Body>, Error> {
        // Unescape the path to bytes: key names need not be UTF-8.
        let raw = head.uri.path().strip_prefix("/v2/keys").unwrap_or_default();
        let path = Path::clean(&form::unescape(raw.as_bytes(), b'+')?);
        let given = form::read(head, body).await?;
        let (session, readable) = session?;
        readable?;
        if head.method != Method::GET && head.method != Method::HEAD {
            return self.write(&session, &head.method, &path, &given).await;
        }
        // As in etcd, `quorum` turns `wait` off.
        if given.wait && !given.quorum {
            return self.wait(&session, path, &given).await;
        }
        if given.quorum {
            read_tree(&session, false).await?;
        }
        self.read(&session, path, &given).await
    }
}
