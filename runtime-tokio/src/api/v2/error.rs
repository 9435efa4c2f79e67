//! Errors of the v2 API, with etcd's codes and messages.
use crate::protocol::response::{self, HttpResponse};
use detcd_core::{ClientError, Code};
use http::{HeaderName, HeaderValue, StatusCode};
use serde::Serialize;

pub const ETCD_INDEX_HEADER: HeaderName = HeaderName::from_static("x-etcd-index");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum ErrorKind {
    KeyNotFound = 100,
    TestFailed = 101,
    NotFile = 102,
    NotDir = 104,
    NodeExist = 105,
    RootReadOnly = 107,
    DirNotEmpty = 108,
    Unauthorized = 110,
    PrevValueRequired = 201,
    TtlNan = 202,
    IndexNan = 203,
    InvalidField = 209,
    InvalidForm = 210,
    RefreshValue = 211,
    RefreshTtlRequired = 212,
    RaftInternal = 300,
    EventIndexCleared = 401,
}

impl ErrorKind {
    fn message(self) -> &'static str {
        match self {
            ErrorKind::KeyNotFound => "Key not found",
            ErrorKind::TestFailed => "Compare failed",
            ErrorKind::NotFile => "Not a file",
            ErrorKind::NotDir => "Not a directory",
            ErrorKind::NodeExist => "Key already exists",
            ErrorKind::RootReadOnly => "Root is read only",
            ErrorKind::DirNotEmpty => "Directory not empty",
            ErrorKind::Unauthorized => "The request requires user authentication",
            ErrorKind::PrevValueRequired => "PrevValue is Required in POST form",
            ErrorKind::TtlNan => "The given TTL in POST form is not a number",
            ErrorKind::IndexNan => "The given index in POST form is not a number",
            ErrorKind::InvalidField => "Invalid field",
            ErrorKind::InvalidForm => "Invalid POST form",
            ErrorKind::RefreshValue => "Value provided on refresh",
            ErrorKind::RefreshTtlRequired => "A TTL must be provided on refresh",
            ErrorKind::RaftInternal => "Raft Internal Error",
            ErrorKind::EventIndexCleared => "The event in requested index is outdated and cleared",
        }
    }

    fn status(self) -> StatusCode {
        match self {
            ErrorKind::KeyNotFound => StatusCode::NOT_FOUND,
            ErrorKind::NotFile | ErrorKind::DirNotEmpty => StatusCode::FORBIDDEN,
            ErrorKind::Unauthorized => StatusCode::UNAUTHORIZED,
            ErrorKind::TestFailed | ErrorKind::NodeExist => StatusCode::PRECONDITION_FAILED,
            ErrorKind::RaftInternal => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::BAD_REQUEST,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    pub kind: ErrorKind,
    pub cause: String,
    /// The keyspace revision at which the error occurred.
    pub index: i64,
}

#[derive(Serialize)]
struct ErrorJson<'a> {
    #[serde(rename = "errorCode")]
    code: u16,
    message: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    cause: &'a str,
    index: i64,
}

impl Error {
    pub fn new(kind: ErrorKind, cause: impl Into<String>, index: i64) -> Error {
        Error { kind, cause: cause.into(), index }
    }

    pub fn to_response(&self) -> HttpResponse {
        let Error { kind, cause, index } = self;
        let json = ErrorJson { code: *kind as u16, message: kind.message(), cause, index: *index };
        let mut response = response::json(response::to_json(&json) + "\n");
        // etcd's v2 API has no error code for overload.
        let is_throttled = *self == ClientError::Throttled.into();
        *response.status_mut() = if is_throttled { StatusCode::TOO_MANY_REQUESTS } else { kind.status() };
        response.headers_mut().insert(ETCD_INDEX_HEADER, HeaderValue::from(*index));
        response
    }
}

/// Whether the caller lacks a valid login or a permission.
pub fn is_unauthorized(error: &ClientError) -> bool {
    matches!(error.code(), Code::PermissionDenied | Code::Unauthenticated)
        || matches!(
            error,
            ClientError::UserEmpty
                | ClientError::UserNotFound
                | ClientError::AuthFailed
                | ClientError::AuthOldRevision
                | ClientError::NoPasswordUser
        )
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Error {
        if is_unauthorized(&error) {
            return Error::new(ErrorKind::Unauthorized, "Insufficient credentials", 0);
        }
        if error == ClientError::TooManyOps {
            // A v2 transaction grows only with the key's number of ancestor directories.
            return Error::new(
                ErrorKind::InvalidField,
                "the key has more levels than --max-txn-ops allows",
                0,
            );
        }
        Error::new(ErrorKind::RaftInternal, error.message(), 0)
    }
}
