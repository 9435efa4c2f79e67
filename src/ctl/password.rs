//! Reads passwords and confirmations from the terminal, or from a pipe.

use std::io::{Read as _, Write as _};

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

use crate::cli::{Exit, write_err};

/// Prompts for a new password twice.
pub fn ask_for_new(user: &str) -> Result<String, Exit> {
    let failed = |error| Exit::bad_args(format!("failed to ask password: {error}"));
    let first = ask(&format!("Password of {user}: ")).map_err(failed)?;
    if first.is_empty() {
        return Err(Exit::bad_args("empty password"));
    }
    let again = ask(&format!("Type password of {user} again for confirmation: ")).map_err(failed)?;
    if first == again { Ok(first) } else { Err(Exit::bad_args("given passwords are different")) }
}

/// Prompts once.
pub fn ask(prompt: &str) -> std::io::Result<String> {
    let mut out = std::io::stdout();
    out.write_all(prompt.as_bytes())?;
    out.flush()?;
    let line = {
        let _echo_off = EchoOff::begin();
        read_line()?
    };
    out.write_all(b"\n")?;
    out.flush()?;
    Ok(line)
}

/// Asks a yes-or-no question on standard error. The default is no.
pub fn confirm(question: &str) -> std::io::Result<bool> {
    write_err(format!("{question} [y/N] ").as_bytes());
    let answer = read_line()?;
    if !rustix::termios::isatty(std::io::stdin()) {
        write_err(b"\n");
    }
    Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
}

/// The first word of a line of standard input, as Go's `fmt.Scanf`; empty at the end.
pub fn scan() -> std::io::Result<String> {
    Ok(read_line()?.split_whitespace().next().unwrap_or_default().to_owned())
}

/// Reads a line byte by byte, to leave the next line for the next prompt.
fn read_line() -> std::io::Result<String> {
    let mut line = Vec::new();
    let mut input = std::io::stdin().lock();
    let mut byte = [0];
    while input.read(&mut byte)? == 1 && byte != *b"\n" {
        line.extend(byte);
    }
    if line.last() == Some(&b'\r') {
        line.pop();
    }
    Ok(String::from_utf8_lossy(&line).into_owned())
}

/// Disables the terminal's echo until dropped.
struct EchoOff(Option<Termios>);

impl EchoOff {
    fn begin() -> EchoOff {
        // Fails if standard input is not a terminal.
        let Ok(before) = tcgetattr(std::io::stdin()) else { return EchoOff(None) };
        let mut silent = before.clone();
        silent.local_modes -= LocalModes::ECHO;
        EchoOff(tcsetattr(std::io::stdin(), OptionalActions::Now, &silent).is_ok().then_some(before))
    }
}

impl Drop for EchoOff {
    fn drop(&mut self) {
        if let Some(before) = &self.0 {
            // Fails only if the terminal was closed.
            tcsetattr(std::io::stdin(), OptionalActions::Now, before).ok();
        }
    }
}
