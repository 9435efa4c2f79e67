//! Job control for the command. Its process group gets the terminal only when it tries to use it, as under sudo. Until
//! then Ctrl-C reaches this program, and a pager in the same pipeline keeps working.

use std::fs::File;

use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, getpgrp, kill_current_process_group, kill_process_group, waitid,
};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr, tcsetpgrp};

/// The controlling terminal. Dropping this value takes the terminal back from the command.
pub struct Terminal {
    file: File,
    group: Pid,
    /// The modes from before the command got the terminal. A killed command cannot restore them.
    modes: Option<Termios>,
}

impl Terminal {
    pub fn open(group: Pid) -> Option<Terminal> {
        File::open("/dev/tty").ok().map(|file| Terminal { file, group, modes: None })
    }

    pub fn is_lent(&self) -> bool {
        tcgetpgrp(&self.file) == Ok(self.group)
    }

    /// Resumes the command if the terminal has stopped it. Errors mean that the command or the terminal is gone.
    pub fn resume_command(&mut self) {
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let status = waitid(WaitId::Pid(self.group), options).ok().flatten();
        let Some(signal) = status.and_then(|status| status.stopping_signal()) else { return };
        if self.is_lent() {
            // Ctrl-Z. The shell only notices it if this job stops too.
            self.take_back();
            kill_current_process_group(Signal::TSTP).ok();
        } else if [Signal::TTIN, Signal::TTOU].map(Signal::as_raw).contains(&signal)
            && tcgetpgrp(&self.file) == Ok(getpgrp())
        {
            self.modes = tcgetattr(&self.file).ok();
            tcsetpgrp(&self.file, self.group).ok();
        } else {
            return;
        }
        kill_process_group(self.group, Signal::CONT).ok();
    }

    fn take_back(&mut self) {
        if self.modes.is_some() || self.is_lent() {
            detcd_platform::with_sigttou_blocked(|| tcsetpgrp(&self.file, getpgrp())).ok();
        }
        if let Some(modes) = self.modes.take() {
            tcsetattr(&self.file, OptionalActions::Now, &modes).ok();
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.take_back();
    }
}
