//! The HTTP pages of the proxy: its own health and metrics, and those of the cluster.
use super::{caller::Caller, keyspace::Keyspace, link::KeptLink, path};
use bytes::Bytes;
use detcd_proto::etcdserverpb::{RangeRequest, RangeResponse, WatchCreateRequest};
use detcd_runtime_tokio::{
    api::metrics::ProxyMetrics,
    protocol::response::{self, HttpResponse},
    transport::{
        client_tls::ClientTls,
        socket::{self, SocketOptions, Stream},
    },
};
use std::{io, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::Semaphore,
    time::timeout,
};
use tonic::{
    Code, Response, Status,
    codegen::http::{HeaderValue, Method, StatusCode, header},
};

/// Maximum times for the answers of the cluster, as in etcd.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const WATCH_TIMEOUT: Duration = Duration::from_secs(3);
const METRICS_TIMEOUT: Duration = Duration::from_secs(10);

/// Limits the connections that fetch the metrics of a member: a client can have any number of requests in flight.
static FETCHES: Semaphore = Semaphore::const_new(4);

/// The key that health checks read.
const KEY: &[u8] = b"a";

pub struct Pages {
    pub keyspace: Keyspace,
    pub metrics: Arc<ProxyMetrics>,
    pub tls: Option<ClientTls>,
    /// Whether the proxy has an address for clients.
    pub is_advertised: bool,
}

impl Pages {
    pub async fn answer(&self, method: &Method, path: &str) -> HttpResponse {
        match path {
            "/health" | "/proxy/health" if method != Method::GET => response::method_not_allowed("GET"),
            "/health" => response::health(self.check_read().await),
            "/proxy/health" => response::health(self.check().await),
            "/metrics" => self.metrics_of_member().await,
            "/proxy/metrics" => self.metrics.scrape(),
            _ => response::not_found(),
        }
    }

    async fn check(&self) -> Result<(), String> {
        if !self.is_advertised {
            return Err("no connection to proxy".to_owned());
        }
        self.check_read().await?;
        let create = WatchCreateRequest { key: Bytes::from_static(KEY), ..WatchCreateRequest::default() };
        let caller = Caller::default();
        match timeout(WATCH_TIMEOUT, self.keyspace.watch(&caller, create)).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err("WATCH TIMEOUT".to_owned()),
        }
    }

    /// Reads a key. A denied permission counts as healthy: the cluster has answered.
    async fn check_read(&self) -> Result<(), String> {
        let range = RangeRequest { key: Bytes::from_static(KEY), ..RangeRequest::default() };
        let range = self.keyspace.call(path::RANGE, Caller::default().request(range));
        let read: Result<Result<Response<RangeResponse>, Status>, _> = timeout(READ_TIMEOUT, range).await;
        match read {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(why)) if why.code() == Code::PermissionDenied => Ok(()),
            Ok(Err(why)) => Err(format!("GET ERROR:{}", why.message())),
            Err(_) => Err("GET ERROR:context deadline exceeded".to_owned()),
        }
    }

    /// The metrics of the first endpoint that answers.
    async fn metrics_of_member(&self) -> HttpResponse {
        for link in self.keyspace.upstream.links().iter() {
            if let Ok(Ok(text)) = timeout(METRICS_TIMEOUT, self.fetch(link, "/metrics")).await {
                let mut answer = response::plain_text(StatusCode::OK, text);
                let headers = answer.headers_mut();
                let kind = HeaderValue::from_static("text/plain; version=0.0.4");
                headers.insert(header::CONTENT_TYPE, kind);
                headers.remove(header::X_CONTENT_TYPE_OPTIONS);
                return answer;
            }
        }
        response::text_line(StatusCode::INTERNAL_SERVER_ERROR, "Internal server error")
    }

    async fn fetch(&self, link: &KeptLink, path: &str) -> io::Result<String> {
        let _fetching = FETCHES.acquire().await;
        let host = link.address.server_name();
        let mut stream = match link.address.socket() {
            Some(file) => socket::dial_unix(file).await?,
            None => Stream::Tcp(socket::dial(host, METRICS_TIMEOUT, SocketOptions::DEFAULT).await?),
        };
        if let Some(tls) = self.tls.as_ref().filter(|_| link.is_secure) {
            stream = tls.connect(host, &["http/1.1"], stream).await?;
        }
        // HTTP/1.0 has no chunked responses.
        let request = format!("GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        let (head, body) = answer.split_once("\r\n\r\n").ok_or(io::ErrorKind::InvalidData)?;
        match head.split(' ').nth(1) {
            Some("200") => Ok(body.to_owned()),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }
}
