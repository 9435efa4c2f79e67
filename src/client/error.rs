//! Errors of calls in the texts of etcd's Go client: etcd's own errors bare, other gRPC errors with their code.

use std::error::Error;
use std::fmt;

use detcd_core::ClientError;
use tonic::{Code, Status, TimeoutExpired};

use crate::cli::Exit;

#[derive(Clone, Debug)]
pub enum CallError {
    /// The command's timeout has expired.
    DeadlineExceeded,
    /// A status from the server, or made here for a broken connection.
    Status { code: Code, message: String },
}

pub const LEASE_NOT_FOUND: &str = ClientError::LeaseNotFound.text();
pub const PERMISSION_DENIED: &str = ClientError::PermissionDenied.text();
pub const NO_LEADER: &str = ClientError::NoLeader.text();
pub const COMPACTED: &str = ClientError::Compacted.text();
pub const FUTURE_REVISION: &str = ClientError::FutureRev.text();
pub const ROOT_ROLE_MISSING: &str = ClientError::RootRoleNotExist.text();
pub const LEARNER: &str = ClientError::NotSupportedForLearner.text();
const AUTH_NOT_ENABLED: &str = ClientError::AuthNotEnabled.text();
pub const INVALID_TOKEN: &str = ClientError::InvalidAuthToken.text();
pub const OLD_AUTH_REVISION: &str = ClientError::AuthOldRevision.text();
pub const USER_EMPTY: &str = ClientError::UserEmpty.text();

/// The errors that the Go client knows by their text. Four of the server's errors are missing, as they are there.
const KNOWN: &[&str] = &[
    ClientError::EmptyKey.text(),
    ClientError::KeyNotFound.text(),
    ClientError::ValueProvided.text(),
    ClientError::LeaseProvided.text(),
    ClientError::TooManyOps.text(),
    ClientError::DuplicateKey.text(),
    ClientError::InvalidSortOption.text(),
    COMPACTED,
    FUTURE_REVISION,
    ClientError::NoSpace.text(),
    LEASE_NOT_FOUND,
    ClientError::LeaseExist.text(),
    ClientError::LeaseTTLTooLarge.text(),
    ClientError::MemberExist.text(),
    ClientError::PeerURLExist.text(),
    ClientError::MemberNotEnoughStarted.text(),
    ClientError::MemberBadURLs.text(),
    ClientError::MemberNotFound.text(),
    ClientError::MemberNotLearner.text(),
    ClientError::LearnerNotReady.text(),
    ClientError::TooManyLearners.text(),
    ClientError::ClusterIDMismatch.text(),
    ClientError::RequestTooLarge.text(),
    ClientError::TooManyRequests.text(),
    ClientError::RootUserNotExist.text(),
    ROOT_ROLE_MISSING,
    ClientError::UserAlreadyExist.text(),
    USER_EMPTY,
    ClientError::UserNotFound.text(),
    ClientError::RoleAlreadyExist.text(),
    ClientError::RoleNotFound.text(),
    ClientError::RoleEmpty.text(),
    ClientError::AuthFailed.text(),
    PERMISSION_DENIED,
    ClientError::RoleNotGranted.text(),
    ClientError::PermissionNotGranted.text(),
    AUTH_NOT_ENABLED,
    INVALID_TOKEN,
    ClientError::InvalidAuthMgmt.text(),
    OLD_AUTH_REVISION,
    NO_LEADER,
    ClientError::NotLeader.text(),
    ClientError::LeaderChanged.text(),
    ClientError::NotCapable.text(),
    ClientError::Stopped.text(),
    ClientError::Timeout.text(),
    ClientError::TimeoutDueToLeaderFail.text(),
    ClientError::TimeoutDueToConnectionLost.text(),
    ClientError::Unhealthy.text(),
    ClientError::Corrupt.text(),
    LEARNER,
    ClientError::BadLeaderTransferee.text(),
    ClientError::WrongDowngradeVersionFormat.text(),
    ClientError::InvalidDowngradeTargetVersion.text(),
    ClientError::ClusterVersionUnavailable.text(),
    ClientError::DowngradeInProcess.text(),
    ClientError::NoInflightDowngrade.text(),
];

impl CallError {
    /// A broken connection is recognized by its cause and becomes `Unavailable`, so that reads are retried elsewhere.
    pub fn from_status(status: &Status) -> CallError {
        if is_local(status) {
            let cause = root_cause(status);
            if cause.is::<TimeoutExpired>() {
                return CallError::DeadlineExceeded;
            }
            return CallError::unavailable(format!("error reading from server: {cause}"));
        }
        CallError::Status { code: status.code(), message: status.message().to_owned() }
    }

    pub fn unavailable(message: String) -> CallError {
        CallError::Status { code: Code::Unavailable, message }
    }

    /// The error for a stream that the server ended without a status of failure.
    pub fn stream_over() -> CallError {
        CallError::Status { code: Code::Unknown, message: "EOF".to_owned() }
    }

    /// The error for a request of `length` bytes that exceeds the client's limit.
    pub fn too_large(length: usize, limit: usize) -> CallError {
        let message = format!("trying to send message larger than max ({length} vs. {limit})");
        CallError::Status { code: Code::ResourceExhausted, message }
    }

    pub fn code(&self) -> Code {
        match self {
            CallError::DeadlineExceeded => Code::DeadlineExceeded,
            CallError::Status { code, .. } => *code,
        }
    }

    /// The server's text without the code.
    pub fn message(&self) -> &str {
        match self {
            CallError::DeadlineExceeded => "context deadline exceeded",
            CallError::Status { message, .. } => message,
        }
    }

    pub fn is(&self, text: &str) -> bool {
        matches!(self, CallError::Status { message, .. } if message == text)
    }

    /// Whether a read can be retried on another member.
    pub fn is_unavailable(&self) -> bool {
        self.code() == Code::Unavailable
    }

    /// Whether the cluster has authentication disabled.
    pub fn is_auth_off(&self) -> bool {
        self.is(AUTH_NOT_ENABLED)
    }

    /// Whether the stream must not be reopened.
    pub fn ends_stream(&self) -> bool {
        !matches!(self.code(), Code::Unavailable | Code::Internal) || self.is(NO_LEADER)
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CallError::DeadlineExceeded => f.write_str(self.message()),
            CallError::Status { message, .. } if KNOWN.contains(&message.as_str()) => f.write_str(message),
            CallError::Status { code, message } => {
                write!(f, "rpc error: code = {} desc = {message}", code_name(*code))
            }
        }
    }
}

impl From<CallError> for Exit {
    fn from(error: CallError) -> Exit {
        Exit::error(error)
    }
}

/// Whether the status was made by this client. A status from the server has no source.
pub fn is_local(status: &Status) -> bool {
    status.source().is_some()
}

pub fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    let mut cause = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause
}

/// The name of a code in grpc-go. Only two differ from tonic's.
pub fn code_name(code: Code) -> String {
    match code {
        Code::Ok => "OK".to_owned(),
        Code::Cancelled => "Canceled".to_owned(),
        other => format!("{other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_errors_are_bare_and_others_have_their_code() {
        let text = |code, message: &str| CallError::from_status(&Status::new(code, message)).to_string();
        assert_eq!(text(Code::NotFound, LEASE_NOT_FOUND), LEASE_NOT_FOUND);
        assert_eq!(text(Code::Unimplemented, "nope"), "rpc error: code = Unimplemented desc = nope");
        assert_eq!(
            text(Code::InvalidArgument, "etcdserver: permission not given"),
            "rpc error: code = InvalidArgument desc = etcdserver: permission not given"
        );
        assert_eq!(CallError::DeadlineExceeded.to_string(), "context deadline exceeded");
    }

    #[test]
    fn local_errors_are_classified_by_their_cause() {
        let late = CallError::from_status(&Status::from_error(Box::new(TimeoutExpired(()))));
        assert!(matches!(late, CallError::DeadlineExceeded), "{late}");
        let broken = std::io::Error::new(std::io::ErrorKind::ConnectionReset, "reset");
        let broken = CallError::from_status(&Status::from_error(Box::new(broken)));
        assert!(broken.is_unavailable(), "{broken}");
    }

    #[test]
    fn a_stream_is_reopened_after_connection_errors_only() {
        let error = |code, message: &str| CallError::Status { code, message: message.to_owned() };
        assert!(!error(Code::Unavailable, "gone").ends_stream());
        assert!(!error(Code::Internal, "reset").ends_stream());
        assert!(error(Code::Unavailable, NO_LEADER).ends_stream());
        assert!(error(Code::PermissionDenied, PERMISSION_DENIED).ends_stream());
    }
}
