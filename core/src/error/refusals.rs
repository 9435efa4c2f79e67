//! Refusals: the errors that guarantee that a write had no effect.
//!
//! etcd's clients retry a write automatically only if it reached no member; every other error goes to the application,
//! which decides by status code. After `Unavailable`, `DeadlineExceeded`, `Canceled`, `Unknown` and `Internal` the
//! outcome is indeterminate, so the application reads before it retries. All other codes are refusals. Some errors with
//! an indeterminate code are refusals too, because a member returns them only before it proposes.
use super::ClientError::{self, *};

impl ClientError {
    /// The errors that guarantee that the write had no effect and never will. A request whose entry may still commit
    /// must not fail with one of them.
    ///
    /// `NoSpace` is not listed: as in etcd, a write that exceeds the quota at apply time still takes effect.
    pub const REFUSALS: &[ClientError] = &[
        EmptyKey,
        KeyNotFound,
        ValueProvided,
        LeaseProvided,
        TooManyOps,
        DuplicateKey,
        InvalidClientAPIVersion,
        InvalidSortOption,
        Compacted,
        FutureRev,
        LeaseNotFound,
        LeaseExist,
        LeaseTTLTooLarge,
        MemberExist,
        PeerURLExist,
        MemberBadURLs,
        MemberNotFound,
        MemberNotLearner,
        LearnerNotReady,
        TooManyLearners,
        ClusterIDMismatch,
        RequestTooLarge,
        RootUserNotExist,
        RootRoleNotExist,
        UserAlreadyExist,
        UserEmpty,
        UserNotFound,
        RoleAlreadyExist,
        RoleNotFound,
        RoleEmpty,
        AuthFailed,
        PermissionNotGiven,
        PermissionDenied,
        RoleNotGranted,
        PermissionNotGranted,
        AuthNotEnabled,
        InvalidAuthToken,
        InvalidAuthMgmt,
        AuthOldRevision,
        NotLeader,
        NotCapable,
        Corrupt,
        NotSupportedForLearner,
        BadLeaderTransferee,
        WrongDowngradeVersionFormat,
        InvalidDowngradeTargetVersion,
        ClusterVersionUnavailable,
        DowngradeInProcess,
        NoInflightDowngrade,
        NoMemory,
        MemoryBusy,
        DiskBusy,
        Throttled,
        // The following errors have a gRPC code that implies an unknown outcome, but a member returns them only before
        // it proposes.
        MemberNotEnoughStarted,
        NoPasswordUser,
        Outgrown,
        PasswordTooLong,
        ProposalDropped,
        Stopped,
        TooManyRequests,
        Unhealthy,
    ];

    pub fn is_refusal(&self) -> bool {
        ClientError::REFUSALS.contains(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Code;

    #[test]
    fn errors_of_unknown_outcome_have_an_indeterminate_code() {
        let indeterminate_errors = [
            NoSpace,
            NoLeader,
            LeaderChanged,
            Timeout,
            TimeoutDueToLeaderFail,
            TimeoutDueToConnectionLost,
            TimeoutWaitAppliedIndex,
            TransferTookTooLong,
            DeadlineExceeded,
        ];
        for error in indeterminate_errors {
            assert!(!error.is_refusal(), "{error}");
            let is_indeterminate =
                matches!(error.code(), Code::Unavailable | Code::Unknown | Code::DeadlineExceeded);
            assert!(is_indeterminate || error == NoSpace, "{error}");
        }
    }

    #[test]
    fn refusals_differ_in_code_or_message() {
        for (at, error) in ClientError::REFUSALS.iter().enumerate() {
            let duplicate = ClientError::REFUSALS
                .iter()
                .skip(at + 1)
                .find(|other| (other.code(), other.message()) == (error.code(), error.message()));
            assert_eq!(duplicate, None, "{error}");
        }
    }
}
