//! Writes to the standard streams.

use std::io::Write as _;
use std::process::ExitCode;

use super::exit::Exit;

/// Prints a line to standard error.
macro_rules! error_line {
    ($($words:tt)*) => { $crate::cli::write_err(format!("{}\n", format_args!($($words)*)).as_bytes()) };
}
pub(crate) use error_line;

impl Exit {
    /// Prints the message and returns the exit code.
    pub fn report(self) -> ExitCode {
        if let Some(message) = self.message {
            error_line!("{message}");
        }
        ExitCode::from(self.code)
    }
}

/// Writes to standard output and flushes it, so that the reader of a pipe sees watch events at once.
pub fn write_out(bytes: &[u8]) -> Result<(), Exit> {
    let mut out = std::io::stdout().lock();
    if let Err(error) = out.write_all(bytes).and_then(|()| out.flush()) {
        end_if_unread(&error);
        return Err(error.into());
    }
    Ok(())
}

/// Writes to standard error. Ignores errors, since there is no place to report them.
pub fn write_err(bytes: &[u8]) {
    if let Err(error) = std::io::stderr().write_all(bytes) {
        end_if_unread(&error);
    }
}

/// Ends the process by SIGPIPE when the reader has closed the pipe, as other command-line programs do.
fn end_if_unread(error: &std::io::Error) {
    if error.kind() == std::io::ErrorKind::BrokenPipe {
        // Rust ignores SIGPIPE by default, which the process needs for its connections.
        signal_hook::low_level::emulate_default_handler(signal_hook::consts::SIGPIPE).ok();
    }
}
