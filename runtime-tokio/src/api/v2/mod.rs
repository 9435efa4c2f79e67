//! `--enable-v2`: the etcd v2 API, stored in v3 keys under one prefix. Every change is one transaction, so it is atomic
//! on any member; v2 indexes are revisions. `docs/reference/formats/v2.md` describes the keys.
mod accounting;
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
        drain::DrainOnDrop,
        response::{self, HttpResponse},
    },
    transport::percent,
};
use detcd_core::ClientError;
use detcd_driver::{
    Caller, Node,
    load::{Call, Connection},
};
use detcd_proto::etcdserverpb::RangeRequest;
use error::Error;
use futures_util::TryFutureExt as _;
use http::{HeaderName, HeaderValue, Method, Request, Response, request::Parts};
use login::TokenCache;
use path::Path;
use stats::StoreStats;
use std::{net::SocketAddr, sync::Arc};
use tokio::{runtime::Handle, task::AbortHandle};
use tonic::body::Body;

/// A handle to the member that acts with one user's credentials.
type Session = Node<Tokio>;

const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");

pub struct Api {
    node: Session,
    net: Net,
    tokens: TokenCache,
    operation_counts: Arc<StoreStats>,
    /// Serializes this member's writes of in-order keys (POST).
    in_order_key_lock: tokio::sync::Mutex<()>,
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
async fn check_read_access(session: &Session, serializable: bool) -> Result<(), ClientError> {
    let (key, range_end) = path::reserved_range();
    let request =
        RangeRequest { key, range_end, limit: 1, keys_only: true, serializable, ..Default::default() };
    session.range(request).await.map(|_| ())
}

/// Whether a path belongs to this API.
pub fn serves_path(path: &str) -> bool {
    let is_page =
        |page: &str| path.strip_prefix(page).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    ["/v2/keys", "/v2/members", "/v2/stats"].into_iter().any(is_page) || path == "/v2/machines"
}

fn check_method(method: &Method, allowed: &'static str) -> Option<HttpResponse> {
    let is_allowed = allowed.split(',').any(|allowed| allowed == method.as_str());
    (!is_allowed).then(|| response::method_not_allowed(allowed))
}

fn error_response(error: Error) -> Response<Body> {
    error.to_response().map(Body::new)
}

impl Api {
    /// Creates the v2 API, and spawns the sweeper that deletes the descendants of expired directories.
    pub fn start(node: Node<Tokio>, net: Net, reactor: &Handle) -> Arc<Api> {
        let operation_counts = Arc::<StoreStats>::default();
        let sweeper = reactor.spawn(sweep::run(node.clone(), operation_counts.clone())).abort_handle();
        let (tokens, in_order_key_lock, started_nanos) =
            (TokenCache::default(), Default::default(), wall_nanos());
        Arc::new(Api { node, net, tokens, operation_counts, in_order_key_lock, started_nanos, sweeper })
    }

    /// Serves a v2 request. `common_name` is set if the client's certificate identifies the user. `audit` holds the
    /// audit log and the client's address.
    pub async fn respond(
        &self,
        connection: &Connection,
        request: Request<DrainOnDrop>,
        common_name: Option<&CommonName>,
        audit: Option<(&AuditLog, Option<SocketAddr>)>,
    ) -> Response<Body> {
        let (parts, body) = request.into_parts();
        let rest = parts.uri.path().strip_prefix("/v2/").unwrap_or_default();
        let (page, name) = rest.split_once('/').unwrap_or((rest, ""));
        let rejection = match page {
            "keys" => check_method(&parts.method, "HEAD,GET,PUT,POST,DELETE"),
            "members" => check_method(&parts.method, "GET,POST,DELETE,PUT"),
            "machines" => check_method(&parts.method, "GET,HEAD"),
            _ => check_method(&parts.method, "GET"),
        };
        if let Some(rejection) = rejection {
            return rejection.map(Body::new);
        }
        if page == "stats" {
            return self.stats(name).map(Body::new);
        }
        let mut audit_entry = audit.map(|(log, client)| {
            let (path, key) = match page {
                "keys" => ("/v2/keys", Some(format!("/{}", percent::decode(name)))),
                _ => (parts.uri.path(), None),
            };
            log.begin(client, format!("{} {path}", parts.method), key)
        });
        let login = self.log_in(connection, &parts.headers, common_name).await;
        if let (Some(audit_entry), Ok((caller, _))) = (&mut audit_entry, &login) {
            audit_entry.user = self.node.with_caller(caller.clone()).user_name();
        }
        let mut response = if page == "keys" {
            self.serve_keys(connection, login, &parts, body).await.unwrap_or_else(error_response)
        } else {
            let parts = &parts;
            let method = if parts.method.is_safe() { "MemberList" } else { "V2Members" };
            let handler = |session, _| async move {
                match page {
                    "machines" => members::list_client_urls(&session).await.map(Body::new),
                    _ => members::respond(&session, name, parts, body).await.map(Body::new),
                }
            };
            let response = async { self.run_call(connection, login?.0, method, handler).await }.await;
            response.unwrap_or_else(|error| members::client_error_response(error, "").map(Body::new))
        };
        if let Some(audit_entry) = &mut audit_entry {
            audit_entry.status = Some(response.status());
        }
        if page != "machines"
            && let Ok(id) = HeaderValue::try_from(self.node.config().cluster_id.to_string())
        {
            response.headers_mut().insert(CLUSTER_ID, id);
        }
        response
    }

    async fn serve_keys(
        &self,
        connection: &Connection,
        login: Result<(Caller, Result<(), Error>), ClientError>,
        parts: &Parts,
        body: DrainOnDrop,
    ) -> Result<Response<Body>, Error> {
        // Unescape the path to bytes: key names need not be UTF-8.
        let raw = parts.uri.path().strip_prefix("/v2/keys").unwrap_or_default();
        let path = Path::clean(&form::unescape(raw.as_bytes(), b'+')?);
        let params = form::read_parameters(parts, body).await?;
        let (caller, read_access) = login.unwrap_or_else(|error| (Caller::default(), Err(error.into())));
        let is_write = parts.method != Method::GET && parts.method != Method::HEAD;
        // As in etcd, `quorum` turns `wait` off.
        let is_wait = params.wait && !params.quorum;
        let method = match (is_write, is_wait) {
            (true, _) => "V2Write",
            (false, true) => "Watch",
            (false, false) => "V2Get",
        };
        let serve = |session: Session, call: Call| async move {
            call.count_received((raw.len() + params.value.len()) as u64);
            read_access?;
            call.note_key(&path.key());
            if is_write {
                return self.write(&session, &parts.method, &path, &params).await;
            }
            if is_wait {
                return self.wait(&session, path, &params).await;
            }
            if params.quorum {
                check_read_access(&session, false).await?;
            }
            self.read(&session, call, path, &params).await
        };
        let handler = |session, call| serve(session, call).unwrap_or_else(error_response);
        Ok(self.run_call(connection, caller, method, handler).await?)
    }
}
