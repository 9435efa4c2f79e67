//! Which errors promise that a write had no effect.
//!
//! etcd's clients repeat a write by themselves only if it reached no member; every other error goes to the application.
//! There the status code decides: `Unavailable`, `DeadlineExceeded`, `Canceled`, `Unknown` and `Internal` leave the outcome
//! open, so that the application reads before it writes again, and all others are refusals. Some texts with an open code
//! are refusals nevertheless, because a member answers with them only before it proposes.
use super::ClientError::{self, *};

impl ClientError {
    /// The errors that promise that the write had no effect and never will. An entry that may be committed must not be
    /// answered with one of them.
    ///
    /// `NoSpace` is not among them: a write that exceeds the quota while it is applied takes effect, as in etcd.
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
        // These have a code that leaves the outcome open, but a member answers with them only before it proposes.
        MemberNotEnoughStarted,
        NoPasswordUser,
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
    fn errors_of_unknown_outcome_have_a_code_that_leaves_it_open() {
        let open = [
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
        for error in open {
            assert!(!error.is_refusal(), "{error}");
            let is_open = matches!(error.code(), Code::Unavailable | Code::Unknown | Code::DeadlineExceeded);
            assert!(is_open || error == NoSpace, "{error}");
        }
    }

    #[test]
    fn no_two_refusals_have_one_text() {
        for (at, error) in ClientError::REFUSALS.iter().enumerate() {
            let same =
                ClientError::REFUSALS.iter().skip(at + 1).find(|other| other.message() == error.message());
            assert_eq!(same, None, "{error}");
        }
    }
}
