//! The errors after which a call is repeated, as in etcd's Go client (`retry_interceptor.go`, `retry.go`).

use std::time::Duration;

use tonic::Code;

use super::error::{CallError, INVALID_TOKEN, LEARNER, OLD_AUTH_REVISION, USER_EMPTY};
use super::settings::Identity;

/// Maximum number of attempts, and the pause after each round over a quorum of the endpoints.
pub const TRIES: u32 = 100;
pub const PAUSE: Duration = Duration::from_millis(25);

/// How a call can be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// A call whose repetition changes nothing.
    Read,
    /// A write is repeated only if the server has not executed it: the first attempt may have been applied.
    Write,
    /// The stream of a snapshot: like a read, without a limit.
    Snapshot,
    /// Other streams fail with their first error.
    Never,
}

impl Retry {
    pub fn tries(self) -> u32 {
        match self {
            Retry::Read | Retry::Write => TRIES,
            Retry::Snapshot => u32::MAX,
            Retry::Never => 1,
        }
    }
}

/// The client's preparation for the next attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    Same,
    /// Authenticates the user again, if there is one.
    Authenticated,
    /// Uses another connection if there is one.
    Elsewhere,
}

#[derive(Clone, Copy)]
enum Failure {
    Code(Code),
    /// The server's text, with any code.
    Text(&'static str),
}

/// When a rule applies.
#[derive(Clone, Copy, PartialEq, Eq)]
enum When {
    Always,
    /// The call is not a write.
    Reads,
    /// A user and a password are given.
    Password,
    /// `--auth-jwt-token` is not given. Includes users of client certificates, who also get errors of old auth revisions.
    NoGivenToken,
    SeveralEndpoints,
}

/// The first rule that applies counts. Other errors end the command.
const RULES: [(Failure, When, Repeat); 9] = [
    // The server's own deadline: the command has time left.
    (Failure::Code(Code::DeadlineExceeded), When::Always, Repeat::Same),
    (Failure::Code(Code::Cancelled), When::Always, Repeat::Same),
    (Failure::Text(USER_EMPTY), When::Password, Repeat::Authenticated),
    (Failure::Text(INVALID_TOKEN), When::NoGivenToken, Repeat::Authenticated),
    (Failure::Text(OLD_AUTH_REVISION), When::NoGivenToken, Repeat::Authenticated),
    (Failure::Text(LEARNER), When::SeveralEndpoints, Repeat::Elsewhere),
    (Failure::Code(Code::Unavailable), When::Reads, Repeat::Elsewhere),
    // No server has seen the request.
    (Failure::Text("there is no address available"), When::Always, Repeat::Elsewhere),
    (Failure::Text("there is no connection available"), When::Always, Repeat::Elsewhere),
];

/// Decides how to repeat a failed call; `None` if the error ends the command. `endpoints`: the number of endpoints.
pub fn repeat(retry: Retry, error: &CallError, identity: &Identity, endpoints: usize) -> Option<Repeat> {
    // `DeadlineExceeded` is the command's own deadline, so no time is left.
    if retry == Retry::Never || matches!(error, CallError::DeadlineExceeded) {
        return None;
    }
    let applies = |when| match when {
        When::Always => true,
        When::Reads => retry != Retry::Write,
        When::Password => {
            matches!(identity, Identity::User { name, password } if !name.is_empty() && !password.is_empty())
        }
        When::NoGivenToken => !matches!(identity, Identity::Token(_)),
        When::SeveralEndpoints => endpoints > 1,
    };
    let matches = |failure| match failure {
        Failure::Code(code) => error.code() == code,
        Failure::Text(text) => error.is(text),
    };
    RULES.iter().find(|(failure, when, _)| matches(*failure) && applies(*when)).map(|(.., repeat)| *repeat)
}
