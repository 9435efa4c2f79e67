//! `etcd grpc-proxy start`: the flags, and the start of the parts.
use super::{
    endpoints::DiscoveryArgs,
    keyspace::Keyspace,
    kv::Kv,
    lease::KeepAlives,
    link::Dialling,
    listen,
    members::Members,
    namespace::Namespace,
    pages::Pages,
    path,
    service::{PagesOnly, Service},
    start_log,
    upstream::{REQUEST_BYTES_MAX, Upstream},
    watch::Hub,
};
use crate::{
    config::tls::{info, versions},
    go::{parse_duration, parse_uint, quote},
    process::{Signals, end_by, notify::Notifier, raise_open_files_limit},
    urls,
};
use detcd_proto::etcdserverpb::{MemberListRequest, MemberListResponse, RangeRequest, RangeResponse};
use detcd_runtime_tokio::{
    api::{
        grpc::front::GrpcFrontend,
        http::{self, Handler, Limits},
        metrics::ProxyMetrics,
    },
    process::{
        profile,
        reload::{Reload, Reloader},
        stop::{StopSignal, stop},
        threads::Reactors,
    },
    transport::{
        client_tls::ClientTls,
        socket::{self, ConnectionBudget, Listener, PortKind, SocketOptions},
        tls::{
            self, CipherSuites, ClientFiles, Security, Tls, TlsVersions, common_name, ensure_self_signed,
            is_known_suite,
        },
    },
};
use std::{ffi::OsString, net::TcpListener, path::Path, sync::Arc, time::Duration};
use tokio::time::sleep;
use tonic::{Request, Response, Status};

/// grpc-go's default for `--grpc-keepalive-min-time 0`.
const CLIENT_PING_INTERVAL_MIN: Duration = Duration::from_secs(5 * 60);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub struct StartArgs {
    /// Where clients connect
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:23790")]
    listen_addr: String,
    #[command(flatten)]
    discovery: DiscoveryArgs,
    /// Also serve metrics and health checks at this URL
    #[arg(long, value_name = "URL", default_value = "")]
    metrics_addr: String,
    /// Refresh the endpoints from the member list at this interval; 0 never does
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = parse_duration)]
    endpoints_auto_sync_interval: Duration,
    /// Interval of pings to the members, at least 10s; 0 disables them
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = parse_duration)]
    dial_keepalive_time: Duration,
    /// Disconnect from a member if a ping gets no response in this time
    #[arg(long, value_name = "TIME", default_value = "20s", value_parser = parse_duration)]
    dial_keepalive_timeout: Duration,
    /// Ping the members even without active calls
    #[arg(long)]
    permit_without_stream: bool,
    /// The address that this proxy gives clients as its own
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:23790")]
    advertise_client_url: String,
    /// Announce this proxy in a key under this prefix; proxies with the same prefix list each other
    #[arg(long, value_name = "PREFIX", default_value = "")]
    resolver_prefix: String,
    /// TTL of that key's lease; required with --resolver-prefix
    #[arg(long, value_name = "SECONDS", default_value = "0")]
    resolver_ttl: i64,
    /// Confine clients to the keys under this prefix, which they do not see
    #[arg(long, value_name = "PREFIX", default_value = "")]
    namespace: String,
    /// Serve CPU and memory profiles under /debug/pprof/
    #[arg(long)]
    enable_pprof: bool,
    /// Where --auto-tls keeps its certificate
    #[arg(long, value_name = "DIR", default_value = "default.proxy")]
    data_dir: String,
    /// Largest request to forward to a member
    #[arg(long, value_name = "BYTES", default_value = "1572864")]
    max_send_bytes: i64,
    /// Largest response to accept from a member
    #[arg(long, value_name = "BYTES", default_value = "2147483647")]
    max_recv_bytes: i64,
    /// Disconnect clients that keep pinging at shorter intervals than this
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_duration)]
    grpc_keepalive_min_time: Duration,
    /// Ping a silent client after this time
    #[arg(long, value_name = "TIME", default_value = "2h", value_parser = parse_duration)]
    grpc_keepalive_interval: Duration,
    /// Disconnect a client if a ping gets no response in this time
    #[arg(long, value_name = "TIME", default_value = "20s", value_parser = parse_duration)]
    grpc_keepalive_timeout: Duration,
    /// The certificate to present to members
    #[arg(long, value_name = "FILE", default_value = "")]
    cert: String,
    /// The private key of --cert
    #[arg(long, value_name = "FILE", default_value = "")]
    key: String,
    /// The CAs that may sign a member's certificate
    #[arg(long, value_name = "FILE", default_value = "")]
    cacert: String,
    /// Trust any member's certificate, which lets an attacker pose as a member
    #[arg(long)]
    insecure_skip_tls_verify: bool,
    /// The certificate to present to clients
    #[arg(long, value_name = "FILE", default_value = "")]
    cert_file: String,
    /// The private key of --cert-file
    #[arg(long, value_name = "FILE", default_value = "")]
    key_file: String,
    /// The CAs that may sign a client's certificate
    #[arg(long, value_name = "FILE", default_value = "")]
    trusted_ca_file: String,
    /// Offer clients only these TLS 1.2 cipher suites: IANA names, separated by commas
    #[arg(long, value_name = "SUITES", value_delimiter = ',')]
    listen_cipher_suites: Vec<String>,
    /// Serve clients with a self-signed certificate
    #[arg(long)]
    auto_tls: bool,
    /// Reject the client certificates in this CRL
    #[arg(long, value_name = "FILE", default_value = "")]
    client_crl_file: String,
    /// Lifetime of the certificate of --auto-tls
    #[arg(long, value_name = "YEARS", default_value = "1", value_parser = small)]
    self_signed_cert_validity: u32,
    /// Oldest protocol that clients may use: TLS1.2 or TLS1.3
    #[arg(long, value_name = "VERSION", default_value = "TLS1.2")]
    tls_min_version: String,
    /// Newest protocol that clients may use: TLS1.2 or TLS1.3
    #[arg(long, value_name = "VERSION", default_value = "")]
    tls_max_version: String,
    /// Never let a serializable read go back behind a revision that this proxy has returned
    #[arg(long)]
    experimental_serializable_ordering: bool,
    /// No effect: linearizable reads go to the cluster
    #[arg(long, value_name = "PREFIX", default_value = "")]
    experimental_leasing_prefix: String,
    /// Log every call
    #[arg(long)]
    experimental_enable_grpc_logging: bool,
    /// Include debug messages in the log
    #[arg(long)]
    debug: bool,
    /// Limit of simultaneous calls on one client connection
    #[arg(long, value_name = "NUMBER", default_value = "4294967295", value_parser = small)]
    max_concurrent_streams: u32,
    /// Ignored, as in etcd.
    #[arg(hide = true)]
    words: Vec<OsString>,
}

fn small(text: &str) -> Result<u32, String> {
    let number = parse_uint(text, 0)?;
    u32::try_from(number).map_err(|_| format!("{} is too large", quote(text.as_bytes())))
}

impl StartArgs {
    pub fn run(self) -> Result<(), String> {
        let versions = self.check()?;
        start_log(if self.debug { "debug" } else { "info" })?;
        raise_open_files_limit();
        ConnectionBudget::for_grpc_proxy(socket::descriptor_limit()).install();
        if self.enable_pprof {
            profile::start();
        }
        if !self.experimental_leasing_prefix.is_empty() {
            tracing::warn!("flag-name" = "experimental-leasing-prefix", "this flag has no effect");
        }
        let tls = self.server_tls(versions)?;
        let listener = listen(&self.listen_addr, SocketOptions::DEFAULT)?;
        tracing::info!(address = self.listen_addr, "listening for gRPC proxy client requests");
        let metrics_listener = self.listen_for_metrics(tls.as_ref())?;
        let reactors =
            Reactors::start(Reactors::count_for_this_machine()).map_err(|error| error.to_string())?;
        let reactors = Arc::new(reactors);
        let first = reactors.first().clone();
        first.block_on(self.serve(listener, metrics_listener, tls, reactors))
    }

    /// Checks the flags, and returns the TLS versions. Errors have etcd's texts.
    fn check(&self) -> Result<TlsVersions, String> {
        if !self.resolver_prefix.is_empty() && self.resolver_ttl < 1 {
            return Err(format!("invalid resolver-ttl {}", self.resolver_ttl));
        }
        if self.resolver_prefix.is_empty() && self.resolver_ttl > 0 {
            return Err("invalid resolver-prefix \"\"".to_owned());
        }
        if !self.resolver_prefix.is_empty() && self.advertise_client_url.is_empty() {
            return Err("invalid advertise-client-url \"\"".to_owned());
        }
        if self.auto_tls && self.self_signed_cert_validity == 0 {
            return Err("selfSignedCertValidity is invalid,it should be greater than 0".to_owned());
        }
        let (min, max) = (&self.tls_min_version, &self.tls_max_version);
        versions(min, "").map_err(|why| format!("tls-min-version is invalid: {why}"))?;
        versions("", max).map_err(|why| format!("tls-max-version is invalid: {why}"))?;
        let versions = versions(min, max)?;
        if versions == TlsVersions::Tls13Only && !self.listen_cipher_suites.is_empty() {
            return Err("cipher suites cannot be configured when only TLS1.3 is enabled".to_owned());
        }
        Ok(versions)
    }

    /// The certificate for clients of the proxy.
    fn server_tls(&self, versions: TlsVersions) -> Result<Option<Arc<Tls>>, String> {
        let mut settings = tls::Settings {
            cert_file: self.cert_file.clone(),
            key_file: self.key_file.clone(),
            trusted_ca_file: self.trusted_ca_file.clone(),
            crl_file: self.client_crl_file.clone(),
            suites: CipherSuites(self.listen_cipher_suites.clone()),
            versions,
            ..tls::Settings::default()
        };
        if [&self.cert_file, &self.key_file, &self.trusted_ca_file].iter().all(|file| file.is_empty()) {
            if !self.auto_tls {
                return Ok(None);
            }
            let folder = Path::new(&self.data_dir).join("fixtures").join("proxy");
            let host = urls::split(&self.listen_addr).map_or("", |(host, _)| host).to_owned();
            let files = ensure_self_signed(&folder, &[host], self.self_signed_cert_validity)?;
            settings.cert_file = files.cert.display().to_string();
            settings.key_file = files.key.display().to_string();
            settings.is_self_signed = true;
        }
        if let Some(unknown) = settings.suites.0.iter().find(|name| !is_known_suite(name)) {
            return Err(format!("unexpected TLS cipher suite {}", quote(unknown.as_bytes())));
        }
        tracing::info!("tls-info" = info(&settings), "gRPC proxy server TLS");
        let opened = Tls::open(tls::CLIENT, settings);
        opened.map(Some).map_err(|error| format!("failed to create TLS listener: {error}"))
    }

    fn listen_for_metrics(&self, tls: Option<&Arc<Tls>>) -> Result<Option<(TcpListener, Security)>, String> {
        let url = self.metrics_addr.as_str();
        if url.is_empty() {
            return Ok(None);
        }
        let address = urls::authority(url).trim_end_matches('/');
        let security = match (urls::is_secure(url), tls) {
            (false, _) => Security::Plain,
            (true, Some(tls)) => Security::Tls(tls.clone()),
            (true, None) => {
                return Err(format!(
                    "cannot listen on TLS for {address}: KeyFile and CertFile are not presented"
                ));
            }
        };
        let listener = listen(&socket::unescape_zone(address), SocketOptions::DEFAULT)?;
        tracing::info!(address = url, "gRPC proxy listening for metrics");
        Ok(Some((listener, security)))
    }

    /// The settings for connections to the cluster.
    fn dialling(&self, endpoints: &[String]) -> Result<Dialling, String> {
        let files = ClientFiles {
            cert: self.cert.clone(),
            key: self.key.clone(),
            cacert: self.cacert.clone(),
            skip_verify: self.insecure_skip_tls_verify,
        };
        let is_tls_usual = files != ClientFiles::default();
        if self.insecure_skip_tls_verify {
            tracing::warn!(
                "--insecure-skip-tls-verify was given, this grpc proxy process skips authentication of etcd server \
                 TLS certificates. This option should be enabled only for testing purposes."
            );
        }
        if is_tls_usual {
            let shown = tls::Settings {
                cert_file: files.cert.clone(),
                key_file: files.key.clone(),
                trusted_ca_file: files.cacert.clone(),
                ..tls::Settings::default()
            };
            tracing::info!("tls-info" = info(&shown), "gRPC proxy client TLS");
        }
        let is_needed = is_tls_usual || endpoints.iter().any(|endpoint| urls::is_secure(endpoint));
        Ok(Dialling {
            tls: is_needed.then(|| ClientTls::open_checked(&files, names_no_user)).transpose()?,
            is_tls_usual,
            ping_interval: self.dial_keepalive_time,
            ping_timeout: self.dial_keepalive_timeout,
            pings_when_idle: self.permit_without_stream,
            ..Dialling::default()
        })
    }

    /// The limits of client connections. A value of zero means grpc-go's default.
    fn limits(&self) -> Limits {
        let usual = Limits::default();
        let given = |time: Duration, usual| if time.is_zero() { usual } else { time };
        Limits {
            concurrent_streams: self.max_concurrent_streams,
            client_ping_interval_min: given(self.grpc_keepalive_min_time, CLIENT_PING_INTERVAL_MIN),
            ping_interval: given(self.grpc_keepalive_interval, usual.ping_interval),
            ping_timeout: given(self.grpc_keepalive_timeout, usual.ping_timeout),
        }
    }

    async fn serve(
        self,
        listener: TcpListener,
        metrics_listener: Option<(TcpListener, Security)>,
        tls: Option<Arc<Tls>>,
        reactors: Arc<Reactors>,
    ) -> Result<(), String> {
        let endpoints = self.discovery.endpoints(&self.cacert).await?;
        if endpoints.is_empty() {
            return Err("etcdclient: no available endpoints".to_owned());
        }
        let dialling = self.dialling(&endpoints)?;
        let client_tls = dialling.tls.clone();
        let size = |bytes: i64| usize::try_from(bytes).ok().filter(|bytes| *bytes > 0).unwrap_or(usize::MAX);
        let sizes = [size(self.max_send_bytes), size(self.max_recv_bytes)];
        let upstream = Upstream::start(&endpoints, dialling, sizes)?;
        let keyspace = Keyspace::new(upstream, Namespace::new(&self.namespace));
        let mut signals = Signals::listen().map_err(|error| error.to_string())?;
        if self.experimental_serializable_ordering {
            tokio::select! {
                () = recover_order(&keyspace) => {}
                (number, name) = signals.next() => {
                    tracing::info!(signal = name, "received signal before the start was complete");
                    return end_by(number);
                }
            }
        }
        let front = GrpcFrontend::new(REQUEST_BYTES_MAX);
        let metrics = Arc::new(ProxyMetrics::new(front.call_metrics()).map_err(|error| error.to_string())?);
        let members = Arc::new(Members::new(
            keyspace.clone(),
            self.advertise_client_url.clone(),
            self.resolver_prefix.clone(),
            self.resolver_ttl,
        ));
        let pages = Arc::new(Pages {
            keyspace: keyspace.clone(),
            metrics: metrics.clone(),
            tls: client_tls,
            is_advertised: members.is_advertised(),
        });
        let service = Arc::new(Service {
            front,
            kv: Kv::new(keyspace.clone(), metrics.clone(), self.experimental_serializable_ordering),
            watches: Arc::new(Hub::new(keyspace.clone(), metrics)),
            keep_alives: KeepAlives::new(keyspace.upstream.clone()),
            members: members.clone(),
            pages: pages.clone(),
            keyspace: keyspace.clone(),
            logs_calls: self.experimental_enable_grpc_logging,
        });
        let security = tls.clone().map_or(Security::Plain, Security::Tls);
        let certificates = tls.into_iter().map(|tls| tls as Arc<dyn Reload>).collect();
        let _reloader = Reloader::start(certificates).map_err(|error| error.to_string())?;
        let (_stop, stopping) = stop();
        let limits = self.limits();
        let serve = |listener, port, security, handler, stopping: &StopSignal| -> Result<(), String> {
            let listener = Listener::tcp(listener, port)?;
            tokio::spawn(http::serve(
                listener,
                security,
                handler,
                reactors.clone(),
                stopping.clone(),
                limits,
            ));
            Ok(())
        };
        serve(listener, PortKind::Client, security, Handler::from_responder(service), &stopping)?;
        if let Some((listener, security)) = metrics_listener {
            serve(
                listener,
                PortKind::Metrics,
                security,
                Handler::from_responder(Arc::new(PagesOnly(pages))),
                &stopping,
            )?;
            tracing::info!("gRPC proxy server metrics URL serving");
        }
        let registering = members.clone();
        tokio::spawn(async move { registering.register().await });
        if !self.endpoints_auto_sync_interval.is_zero() {
            tokio::spawn(sync_endpoints(keyspace, self.endpoints_auto_sync_interval));
        }
        tracing::info!(address = self.listen_addr, "started gRPC proxy");
        let notifier = Notifier::from_environment();
        notifier.ready().await;
        let (number, name) = signals.next().await;
        tracing::info!(signal = name, "received signal; shutting down");
        notifier.stopping().await;
        members.leave().await;
        end_by(number)
    }
}

/// Rejects a certificate with a common name: the members would take it for the user of every client.
fn names_no_user(files: &ClientFiles) -> Result<(), String> {
    match files.cert.as_str() {
        "" => Ok(()),
        cert => match common_name(cert)?.as_str() {
            "" => Ok(()),
            name => Err(format!("cert has non empty Common Name ({name}): {cert}")),
        },
    }
}

/// Learns the current revision, so that no later answer is older.
async fn recover_order(keyspace: &Keyspace) {
    tracing::info!("waiting for linearized read from cluster to recover ordering");
    loop {
        let range = RangeRequest { key: "_".into(), keys_only: true, ..RangeRequest::default() };
        let read: Result<Response<RangeResponse>, Status> =
            keyspace.call(path::RANGE, Request::new(range)).await;
        match read {
            Ok(response) => {
                keyspace.saw(response.into_inner().header.map_or(0, |header| header.revision));
                return;
            }
            Err(error) => tracing::warn!(%error, "ordering recovery failed, retrying in 1s"),
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Replaces the endpoints by the client URLs of the members.
async fn sync_endpoints(keyspace: Keyspace, interval: Duration) {
    let upstream = &keyspace.upstream;
    loop {
        sleep(interval).await;
        let list = Request::new(MemberListRequest { linearizable: true });
        let listed: Result<Response<MemberListResponse>, Status> =
            upstream.unary(path::MEMBER_LIST, list).await;
        let found = listed.map_err(|error| error.message().to_owned()).and_then(|listed| {
            let members = listed.into_inner().members.into_iter();
            let serving = members.filter(|member| !member.name.is_empty() && !member.is_learner);
            let urls: Vec<String> = serving.flat_map(|member| member.client_urls).collect();
            if urls.is_empty() {
                Err("no member has a client URL".to_owned())
            } else {
                upstream.use_endpoints(&urls)
            }
        });
        if let Err(error) = found {
            tracing::warn!(error, "Auto sync endpoints failed.");
        }
    }
}
