//! Writes to the standard streams.

use std::io::Write as _;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::exit::Exit;

/// The terminal shows a status line, which other output must erase first.
static HAS_STATUS: AtomicBool = AtomicBool::new(false);
/// The last output did not finish its line. It may be a prompt, which a status line would overwrite.
static IS_MID_LINE: AtomicBool = AtomicBool::new(false);

/// Prints a line to standard error.
#[macro_export]
macro_rules! error_line {
    ($($words:tt)*) => { $crate::cli::write_err(format!("{}\n", format_args!($($words)*)).as_bytes()) };
}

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
    prepare_for(bytes);
    if let Err(error) = out.write_all(bytes).and_then(|()| out.flush()) {
        end_if_unread(&error);
        return Err(error.into());
    }
    Ok(())
}

/// Writes to standard error. Ignores errors, since there is no place to report them.
pub fn write_err(bytes: &[u8]) {
    let mut err = std::io::stderr().lock();
    prepare_for(bytes);
    if let Err(error) = err.write_all(bytes) {
        end_if_unread(&error);
    }
}

fn prepare_for(output: &[u8]) {
    clear_status();
    if let Some(last) = output.last() {
        IS_MID_LINE.store(*last != b'\n', Relaxed);
    }
}

/// Replaces the status line. Standard error must be a terminal.
pub fn show_status(line: &str) {
    // Both streams usually share the terminal.
    let (_out, mut err) = (std::io::stdout().lock(), std::io::stderr().lock());
    if !IS_MID_LINE.load(Relaxed) {
        // A line that wraps cannot be rewritten.
        let columns = rustix::termios::tcgetwinsize(&err).ok().and_then(|size| size.ws_col.checked_sub(1));
        let width = columns.map_or(line.len(), usize::from);
        err.write_all(format!("\r{line:.width$}\x1b[K").as_bytes()).ok();
        HAS_STATUS.store(true, Relaxed);
    }
}

/// Erases the status line, if there is any.
pub fn clear_status() {
    if HAS_STATUS.swap(false, Relaxed) {
        std::io::stderr().write_all(b"\r\x1b[K").ok();
    }
}

/// Ends the process by SIGPIPE when the reader has closed the pipe, as other command-line programs do.
fn end_if_unread(error: &std::io::Error) {
    if error.kind() == std::io::ErrorKind::BrokenPipe {
        // Rust ignores SIGPIPE by default, which the process needs for its connections.
        signal_hook::low_level::emulate_default_handler(signal_hook::consts::SIGPIPE).ok();
    }
}
