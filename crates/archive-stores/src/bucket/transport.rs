//! The HTTP client under object_store. Its timeouts allow for slow links, and its responses have size limits.
use super::{checksum::ContentMd5, errors::failure, list, settings::parse_bool, tls::Verifier};
use crate::worker::{IDLE_TIMEOUT, transfer_time};
use futures_util::stream;
use http_body_util::{BodyExt as _, StreamBody};
use object_store::{
    ClientConfigKey as Key, ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
        HttpService,
    },
};
use reqwest::{NoProxy, Proxy};
use std::{
    sync::{Arc, Once},
    time::Duration,
};

const OBJECT_BYTES_MAX: usize = 1 << 30;
/// For listing pages, tokens and errors.
const DOCUMENT_BYTES_MAX: usize = 32 << 20;

/// A request extension: the content of a successful response.
#[derive(Clone, Copy, PartialEq)]
pub enum Expected {
    Object,
    Listing,
}

/// Replaces object_store's connector, which accepts no certificate verifier.
#[derive(Clone, Debug)]
pub struct Connector(pub Arc<Verifier>);

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let text = |key| options.get_config_value(&key);
        let flag =
            |key| text(key).as_deref().and_then(parse_bool).ok_or_else(|| failure("expected true or false"));
        let number = |key| text(key).map(|value| value.parse::<u32>().map_err(failure)).transpose();
        let duration =
            |key| text(key).map(|value| humantime::parse_duration(&value).map_err(failure)).transpose();
        // The verifier has applied this flag, but a typo must not pass for `false`.
        flag(Key::NoSystemCertificates)?;
        let mut builder = reqwest::Client::builder()
            .user_agent(
                text(Key::UserAgent).unwrap_or_else(|| format!("detcd/{}", env!("CARGO_PKG_VERSION"))),
            )
            .https_only(!flag(Key::AllowHttp)?)
            .pool_max_idle_per_host(number(Key::PoolMaxIdlePerHost)?.unwrap_or(u32::MAX) as usize)
            .http2_max_frame_size(number(Key::Http2MaxFrameSize)?)
            .http2_keep_alive_while_idle(flag(Key::Http2KeepAliveWhileIdle)?)
            .http2_keep_alive_interval(duration(Key::Http2KeepAliveInterval)?);
        for (key, set) in [
            (Key::Timeout, reqwest::ClientBuilder::timeout as fn(_, _) -> _),
            (Key::ConnectTimeout, reqwest::ClientBuilder::connect_timeout),
            (Key::PoolIdleTimeout, reqwest::ClientBuilder::pool_idle_timeout),
            (Key::Http2KeepAliveTimeout, reqwest::ClientBuilder::http2_keep_alive_timeout),
        ] {
            if let Some(duration) = duration(key)? {
                builder = set(builder, duration);
            }
        }
        if let Some(url) = text(Key::ProxyUrl) {
            let excluded = text(Key::ProxyExcludes).as_deref().and_then(NoProxy::from_string);
            builder =
                builder.proxy(Proxy::all(url).map_err(|_| failure("expected a URL"))?.no_proxy(excluded));
        }
        let (builder, protocols): (_, &[_]) = match (flag(Key::Http1Only)?, flag(Key::Http2Only)?) {
            (_, true) => (builder.http2_prior_knowledge(), &["h2"]),
            (true, false) => (builder.http1_only(), &["http/1.1"]),
            (false, false) => (builder, &["h2", "http/1.1"]),
        };
        let builder = match flag(Key::AllowInvalidCertificates)? {
            true => builder.danger_accept_invalid_certs(true),
            false => {
                builder.tls_backend_preconfigured(self.0.clone().client_config(protocols).map_err(failure)?)
            }
        };
        Ok(HttpClient::new(Transport {
            client: builder.build().map_err(failure)?,
            idle_timeout: duration(Key::ReadTimeout)?.or(duration(Key::Timeout)?).unwrap_or(IDLE_TIMEOUT),
        }))
    }
}

#[derive(Debug)]
struct Transport {
    client: reqwest::Client,
    idle_timeout: Duration,
}

fn invalid(why: impl ToString) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Decode, why.to_string().into())
}

async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Result<T, HttpError> {
    let timed_out =
        |_| HttpError::new_boxed(HttpErrorKind::Timeout, format!("timed out after {limit:?}").into());
    tokio::time::timeout(limit, work).await.map_err(timed_out)
}

/// Also hides the announced length, which object_store would allocate unchecked.
fn limit_body(body: HttpResponseBody, idle_timeout: Duration, bytes_max: usize) -> HttpResponseBody {
    let frames = stream::try_unfold((body, 0), move |(mut body, received)| async move {
        let Some(frame) = within(idle_timeout, body.frame()).await?.transpose()? else { return Ok(None) };
        let received = received + frame.data_ref().map_or(0, |data| data.len());
        if received > bytes_max {
            return Err(invalid(format!("the response exceeds {} MiB", bytes_max >> 20)));
        }
        Ok(Some((frame, (body, received))))
    });
    HttpResponseBody::new(StreamBody::new(frames))
}

/// Old versions are left alone: they are the operator's protection against a member with stolen credentials.
fn warn_if_versioned(headers: &http::HeaderMap) {
    static WARNED: Once = Once::new();
    let mut versions =
        ["x-amz-version-id", "x-ms-version-id"].into_iter().filter_map(|name| headers.get(name));
    if versions.any(|version| version != "null" && !version.is_empty()) {
        WARNED.call_once(|| {
            tracing::warn!(
                "the archive's bucket is versioned: retention frees space only if a lifecycle rule expires \
                 noncurrent versions"
            );
        });
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if let Some(checksum) = request.extensions_mut().remove::<ContentMd5>() {
            checksum.add_to(&mut request).await.map_err(invalid)?;
        }
        let (expected, is_read) =
            (request.extensions().get::<Expected>().copied(), request.method().is_safe());
        // reqwest's TCP keepalive and TCP_USER_TIMEOUT detect a dead connection long before a large upload's deadline.
        let allowed = self.idle_timeout.saturating_add(transfer_time(request.body().content_length() as u64));
        let (head, body) = within(allowed, self.client.call(request)).await??.into_parts();
        if !is_read {
            warn_if_versioned(&head.headers);
        }
        let expected = expected.filter(|_| head.status.is_success());
        let bytes_max =
            if expected == Some(Expected::Object) { OBJECT_BYTES_MAX } else { DOCUMENT_BYTES_MAX };
        let mut body = limit_body(body, self.idle_timeout, bytes_max);
        if expected == Some(Expected::Listing) {
            body = list::clean_page(&String::from_utf8_lossy(&body.bytes().await?)).map_err(invalid)?.into();
        }
        Ok(HttpResponse::from_parts(head, body))
    }
}
