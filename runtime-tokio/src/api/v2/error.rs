//! Errors of the v2 API, with etcd's codes and messages.
use crate::protocol::response::{self, Answer};
use detcd_core::{ClientError, Code};
use http::{HeaderName, HeaderValue, StatusCode};
use serde::Serialize;

pub const INDEX: HeaderName = HeaderName::from_static("x-etcd-index");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum Kind {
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

impl Kind {
    fn message(self) -> &'static str {
        match self {
            Kind::KeyNotFound => "Key not found",
            Kind::TestFailed => "Compare failed",
            Kind::NotFile => "Not a file",
            Kind::NotDir => "Not a directory",
            Kind::NodeExist => "Key already exists",
            Kind::RootReadOnly => "Root is read only",
            Kind::DirNotEmpty => "Directory not empty",
            Kind::Unauthorized => "The request requires user authentication",
            Kind::PrevValueRequired => "PrevValue is Required in POST form",
            Kind::TtlNan => "The given TTL in POST form is not a number",
            Kind::IndexNan => "The given index in POST form is not a number",
            Kind::InvalidField => "Invalid field",
            Kind::InvalidForm => "Invalid POST form",
            Kind::RefreshValue => "Value provided on refresh",
            Kind::RefreshTtlRequired => "A TTL must be provided on refresh",
            Kind::RaftInternal => "Raft Internal Error",
            Kind::EventIndexCleared => "The event in requested index is outdated and cleared",
        }
    }

    fn status(self) -> StatusCode {
        match self {
            Kind::KeyNotFound => StatusCode::NOT_FOUND,
            Kind::NotFile | Kind::DirNotEmpty => StatusCode::FORBIDDEN,
            Kind::Unauthorized => StatusCode::UNAUTHORIZED,
            Kind::TestFailed | Kind::NodeExist => StatusCode::PRECONDITION_FAILED,
            Kind::RaftInternal => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::BAD_REQUEST,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    pub kind: Kind,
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
    pub fn new(kind: Kind, cause: impl Into<String>, index: i64) -> Error {
        Error { kind, cause: cause.into(), index }
    }

    pub fn answer(&self) -> Answer {
        let Error { kind, cause, index } = self;
        let json = ErrorJson { code: *kind as u16, message: kind.message(), cause, index: *index };
        let mut answer = response::json(response::to_json(&json) + "\n");
        *answer.status_mut() = kind.status();
        answer.headers_mut().insert(INDEX, HeaderValue::from(*index));
        answer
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
            return Error::new(Kind::Unauthorized, "Insufficient credentials", 0);
        }
        if error == ClientError::TooManyOps {
            // A v2 transaction grows only with the key's number of ancestor directories.
            return Error::new(Kind::InvalidField, "the key has more levels than --max-txn-ops allows", 0);
        }
        Error::new(Kind::RaftInternal, error.message(), 0)
    }
}
