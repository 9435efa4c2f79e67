//! Client-facing errors: one variant per etcd error, with its gRPC code and exact message. Clients match on these
//! messages.
mod refusals;

use alloc::{borrow::Cow, boxed::Box};
use core::fmt;

/// gRPC status codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub enum Code {
    Canceled = 1,
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    Aborted = 10,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,
}

// Not simulated: some arms of `code`, which the gRPC layer needs, and `text` of an error without a fixed message.
macro_rules! errors {
    ($($(#[$doc:meta])* $error:ident: $code:ident, $text:literal;)*) => {
        /// The error that a request fails with.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum ClientError {
            $($(#[$doc])* $error,)*
            /// Wraps the error of an internal request of the Lock or Election service. Keeps its message, but not its
            /// gRPC code.
            Resent(Box<ClientError>),
            /// The named feature is not implemented.
            NotBuilt(&'static str),
        }

        impl ClientError {
            /// All errors with a constant message.
            pub const FIXED: &[ClientError] = &[$(ClientError::$error),*];

            pub fn code(&self) -> Code {
                match self {
                    $(ClientError::$error => Code::$code,)*
                    ClientError::Resent(_) => Code::Unknown,
                    ClientError::NotBuilt(_) => Code::Unimplemented,
                }
            }

            /// The message of an error in [`ClientError::FIXED`], for code that matches on messages. Empty for other
            /// errors.
            pub const fn text(&self) -> &'static str {
                match self {
                    $(ClientError::$error => $text,)*
                    ClientError::Resent(_) | ClientError::NotBuilt(_) => "",
                }
            }
        }
    };
}

errors! {
    EmptyKey: InvalidArgument, "etcdserver: key is not provided";
    KeyNotFound: InvalidArgument, "etcdserver: key not found";
    ValueProvided: InvalidArgument, "etcdserver: value is provided";
    LeaseProvided: InvalidArgument, "etcdserver: lease is provided";
    TooManyOps: InvalidArgument, "etcdserver: too many operations in txn request";
    DuplicateKey: InvalidArgument, "etcdserver: duplicate key given in txn request";
    InvalidClientAPIVersion: InvalidArgument, "etcdserver: invalid client api version";
    InvalidSortOption: InvalidArgument, "etcdserver: invalid sort option";
    Compacted: OutOfRange, "etcdserver: mvcc: required revision has been compacted";
    FutureRev: OutOfRange, "etcdserver: mvcc: required revision is a future revision";
    NoSpace: ResourceExhausted, "etcdserver: mvcc: database space exceeded";
    LeaseNotFound: NotFound, "etcdserver: requested lease not found";
    LeaseExist: FailedPrecondition, "etcdserver: lease already exists";
    LeaseTTLTooLarge: OutOfRange, "etcdserver: too large lease TTL";
    WatchCanceled: Canceled, "etcdserver: watch canceled";
    MemberExist: FailedPrecondition, "etcdserver: member ID already exist";
    PeerURLExist: FailedPrecondition, "etcdserver: Peer URLs already exists";
    MemberNotEnoughStarted: Unknown, "etcdserver: re-configuration failed due to not enough started members";
    MemberBadURLs: InvalidArgument, "etcdserver: given member URLs are invalid";
    MemberNotFound: NotFound, "etcdserver: member not found";
    MemberNotLearner: FailedPrecondition, "etcdserver: can only promote a learner member";
    LearnerNotReady: FailedPrecondition, "etcdserver: can only promote a learner member which is in sync with leader";
    TooManyLearners: FailedPrecondition, "etcdserver: too many learner members in cluster";
    ClusterIDMismatch: FailedPrecondition, "etcdserver: cluster ID mismatch";
    RequestTooLarge: InvalidArgument, "etcdserver: request is too large";
    TooManyRequests: Unknown, "etcdserver: too many requests";
    RootUserNotExist: FailedPrecondition, "etcdserver: root user does not exist";
    RootRoleNotExist: FailedPrecondition, "etcdserver: root user does not have root role";
    UserAlreadyExist: FailedPrecondition, "etcdserver: user name already exists";
    UserEmpty: InvalidArgument, "etcdserver: user name is empty";
    UserNotFound: FailedPrecondition, "etcdserver: user name not found";
    RoleAlreadyExist: FailedPrecondition, "etcdserver: role name already exists";
    RoleNotFound: FailedPrecondition, "etcdserver: role name not found";
    RoleEmpty: InvalidArgument, "etcdserver: role name is empty";
    AuthFailed: InvalidArgument, "etcdserver: authentication failed, invalid user ID or password";
    PermissionNotGiven: InvalidArgument, "etcdserver: permission not given";
    PermissionDenied: PermissionDenied, "etcdserver: permission denied";
    RoleNotGranted: FailedPrecondition, "etcdserver: role is not granted to the user";
    PermissionNotGranted: FailedPrecondition, "etcdserver: permission is not granted to the role";
    AuthNotEnabled: FailedPrecondition, "etcdserver: authentication is not enabled";
    InvalidAuthToken: Unauthenticated, "etcdserver: invalid auth token";
    InvalidAuthMgmt: InvalidArgument, "etcdserver: invalid auth management";
    AuthOldRevision: InvalidArgument, "etcdserver: revision of auth store is old";
    NoLeader: Unavailable, "etcdserver: no leader";
    NotLeader: FailedPrecondition, "etcdserver: not leader";
    LeaderChanged: Unavailable, "etcdserver: leader changed";
    NotCapable: FailedPrecondition, "etcdserver: not capable";
    Stopped: Unavailable, "etcdserver: server stopped";
    Timeout: Unavailable, "etcdserver: request timed out";
    TimeoutDueToLeaderFail: Unavailable, "etcdserver: request timed out, possibly due to previous leader failure";
    TimeoutDueToConnectionLost: Unavailable, "etcdserver: request timed out, possibly due to connection lost";
    TimeoutWaitAppliedIndex: Unavailable, "etcdserver: request timed out, waiting for the applied index took too long";
    Unhealthy: Unavailable, "etcdserver: unhealthy cluster";
    Corrupt: DataLoss, "etcdserver: corrupt cluster";
    NotSupportedForLearner: FailedPrecondition, "etcdserver: rpc not supported for learner";
    BadLeaderTransferee: FailedPrecondition, "etcdserver: bad leader transferee";
    WrongDowngradeVersionFormat: InvalidArgument, "etcdserver: wrong downgrade target version format";
    InvalidDowngradeTargetVersion: InvalidArgument, "etcdserver: invalid downgrade target version";
    ClusterVersionUnavailable: FailedPrecondition, "etcdserver: cluster version not found during downgrade";
    DowngradeInProcess: FailedPrecondition, "etcdserver: cluster has a downgrade job in progress";
    NoInflightDowngrade: FailedPrecondition, "etcdserver: no inflight downgrade job";
    /// RangeStream only supports sorting by key.
    StreamSorted: Unimplemented, "RangeStream does not support custom sort orders";
    /// RangeStream supports no revision filters.
    StreamFiltered: Unimplemented, "RangeStream does not support revision filters";
    /// The user has no password and must log in by certificate.
    NoPasswordUser: Unknown, "auth: authentication failed, password was given for no password user";
    /// bcrypt reads 72 bytes at most.
    PasswordTooLong: Unknown, "bcrypt: password length exceeds 72 bytes";
    /// The configured key can verify tokens and not sign them.
    VerifyOnly: Unknown, "auth: token signing attempted with verify-only key";
    /// The member is not the leader, so it cannot serve lease requests.
    NotPrimary: Unknown, "not a primary lessor";
    /// The proposal was not appended to any log, and never will be.
    ProposalDropped: Unknown, "raft proposal dropped";
    TransferTookTooLong: Unknown, "etcdserver: request timed out, leader transfer took too long";
    /// There was no leader before the request timed out.
    DeadlineExceeded: DeadlineExceeded, "context deadline exceeded";
    UnknownMethod: Unknown, "etcdserver: unknown method";
    /// The lease of a client that waited for a lock has expired.
    MutexSessionExpired: Unknown, "mutex: session is expired";
    ElectionNotLeader: Unknown, "election: not leader";
    ElectionNoLeader: Unknown, "election: no leader";
    MissingLeaderKey: Unknown, "\"leader\" field must be provided";
    /// The request would take the member beyond its memory limit. etcd has no such error.
    NoMemory: ResourceExhausted, "not enough memory for this request within the limit of this member; read or delete fewer keys at a time";
    MemoryBusy: ResourceExhausted, "too many requests in flight for the memory limit of this member (its cgroup's, or --memory-limit-bytes); retry later";
    DiskBusy: ResourceExhausted, "the disk of this member is full until its next checkpoint; retry later";
    /// Uses `Unavailable`, because clients resume a watch after that code.
    Unread: Unavailable, "the client does not read its responses, and the memory limit or the disk of this member needs their room";
    /// Shed under overload, or refused by a client's limit. The code is the one that etcd's clients know for this text.
    Throttled: ResourceExhausted, "etcdserver: too many requests";
    /// Not `Canceled`: after that code, etcd's Go client repeats any unary call, even a write.
    Terminated: Aborted, "an admin ended this call";
    /// Uses `Unavailable`, because clients repeat a read at another member after that code.
    Outgrown: Unavailable, "this member lags, because the cluster's data exceeds its memory limit or its disk; its log says what it needs";
}

impl ClientError {
    /// The error message sent to the client.
    pub fn message(&self) -> Cow<'static, str> {
        match self {
            ClientError::Resent(inner) => inner.message(),
            // Not simulated: the message for an unimplemented feature.
            ClientError::NotBuilt(what) => Cow::Owned(alloc::format!("unimplemented: {what}")),
            error => Cow::Borrowed(error.text()),
        }
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message())
    }
}

impl core::error::Error for ClientError {}
