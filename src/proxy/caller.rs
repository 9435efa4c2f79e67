//! The metadata by which the cluster distinguishes callers.
use tonic::{
    Request,
    codegen::http::{HeaderMap, HeaderValue, header},
    metadata::MetadataMap,
};

const TOKEN: &str = "token";
const HAS_LEADER: &str = "hasleader";
const API_VERSION: (&str, &str) = ("client-api-version", "3.7");

/// Callers that compare equal can share a stream to the cluster: they have the same user, and either both want an error when
/// there is no leader or neither does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Caller {
    token: Option<HeaderValue>,
    authorization: Option<HeaderValue>,
    wants_leader: bool,
}

impl Caller {
    pub fn of(metadata: &MetadataMap) -> Caller {
        let headers: &HeaderMap = metadata.as_ref();
        // A clone would keep the buffer with all headers of the call in memory.
        let copy = |value: &HeaderValue| HeaderValue::from_bytes(value.as_bytes()).ok();
        Caller {
            token: headers.get(TOKEN).and_then(copy),
            authorization: headers.get(header::AUTHORIZATION).and_then(copy),
            wants_leader: headers.get(HAS_LEADER).is_some_and(|value| value == "true"),
        }
    }

    /// The size of the credentials in bytes.
    pub fn len(&self) -> usize {
        [&self.token, &self.authorization].into_iter().flatten().map(HeaderValue::len).sum()
    }

    /// A request of the proxy on behalf of this caller.
    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut headers = HeaderMap::new();
        let (name, version) = API_VERSION;
        headers.insert(name, HeaderValue::from_static(version));
        if let Some(token) = &self.token {
            headers.insert(TOKEN, token.clone());
        }
        if let Some(authorization) = &self.authorization {
            headers.insert(header::AUTHORIZATION, authorization.clone());
        }
        if self.wants_leader {
            headers.insert(HAS_LEADER, HeaderValue::from_static("true"));
        }
        let mut request = Request::new(message);
        *request.metadata_mut() = MetadataMap::from_headers(headers);
        request
    }
}
