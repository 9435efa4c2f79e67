//! `--enable-v2`: the API of etcd 2, kept in keys below one prefix. Every change is one transaction, so it is atomic on
//! any member; indexes are revisions. `docs/reference/formats/v2.md` describes the keys.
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

/// The member, acting for one user.
type Session = Node<Tokio>;

const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");

pub struct Api {
    node: Session,
    net: Net,
    tokens: Tokens,
    counts: Arc<Counts>,
    /// Held while an in-order key is written.
    in_order: tokio::sync::Mutex<()>,
    started_nanos: u64,
    sweeper: AbortHandle,
}

impl Drop for Api {
    fn drop(&mut self) {
        self.sweeper.abort();
    }
}

/// Fails without the permission to read everything that this API stores. Unless `serializable`, the latest state is
/// linearizable afterwards.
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
    /// Also starts to remove what expired directories leave behind.
    pub fn start(node: Node<Tokio>, net: Net, reactor: &Handle) -> Arc<Api> {
        let counts = Arc::<Counts>::default();
        let sweeper = reactor.spawn(sweep::run(node.clone(), counts.clone())).abort_handle();
        let (tokens, in_order, started_nanos) = (Tokens::default(), Default::default(), wall_nanos());
        Arc::new(Api { node, net, tokens, counts, in_order, started_nanos, sweeper })
    }

    /// Serves a request. `common_name`: that of the client's certificate, if it names the user. `audit`: the log and the
    /// client's address.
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
        // Names can be any bytes.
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
