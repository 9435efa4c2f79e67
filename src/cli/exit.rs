//! A failed command's exit code and message. The codes are etcdctl's.

use std::io;

#[derive(Debug, PartialEq, Eq)]
pub struct Exit {
    pub code: u8,
    /// Printed to standard error; `None` if the error was printed already.
    pub message: Option<String>,
}

impl Exit {
    const ERROR: u8 = 1;
    const BAD_CONNECTION: u8 = 2;
    const INVALID_INPUT: u8 = 3;
    const BAD_FEATURE: u8 = 4;
    const INTERRUPTED: u8 = 5;
    const IO: u8 = 6;
    const BAD_ARGS: u8 = 128;

    fn with(code: u8, text: impl std::fmt::Display) -> Exit {
        Exit { code, message: Some(format!("Error: {text}")) }
    }

    /// Errors of the server and all others without a code of their own.
    pub fn error(text: impl std::fmt::Display) -> Exit {
        Exit::with(Exit::ERROR, text)
    }

    pub fn bad_connection(text: impl std::fmt::Display) -> Exit {
        Exit::with(Exit::BAD_CONNECTION, text)
    }

    /// Invalid input to `txn` or `watch -i`.
    pub fn invalid_input(text: impl std::fmt::Display) -> Exit {
        Exit::with(Exit::INVALID_INPUT, text)
    }

    /// A flag with an unsupported value.
    pub fn bad_feature(text: impl std::fmt::Display) -> Exit {
        Exit::with(Exit::BAD_FEATURE, text)
    }

    /// The server ended a session, stream or election.
    pub fn interrupted(text: impl std::fmt::Display) -> Exit {
        Exit::with(Exit::INTERRUPTED, text)
    }

    pub fn bad_args(text: impl std::fmt::Display) -> Exit {
        Exit::with(Exit::BAD_ARGS, text)
    }

    /// Passes on the exit code of a child process.
    pub fn like(code: u8, text: impl std::fmt::Display) -> Exit {
        Exit::with(code, text)
    }

    /// An error whose line is printed as it is, without `Error: `.
    pub fn logged(line: &str) -> Exit {
        Exit { code: Exit::ERROR, message: Some(line.to_owned()) }
    }

    /// An error at which etcdctl ends with a Go panic, which scripts see as code 2.
    pub fn panic(text: impl std::fmt::Display) -> Exit {
        Exit { code: 2, message: Some(format!("panic: {text}")) }
    }

    pub fn silent(code: u8) -> Exit {
        Exit { code, message: None }
    }

    /// The message without `Error: `, for callers that report it in their own way.
    pub fn reason(self) -> String {
        let message = self.message.unwrap_or_default();
        message.strip_prefix("Error: ").unwrap_or(&message).to_owned()
    }
}

impl From<io::Error> for Exit {
    fn from(error: io::Error) -> Exit {
        Exit::with(Exit::IO, error)
    }
}
