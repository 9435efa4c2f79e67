//! Keeps the limits of `--client-limits-file` in force.
//!
//! A bad file never stops a start: all members share the file, so a typo would become an outage at their next restarts.
//! The member falls back on its copy of the last valid file instead.
use super::host::FILES;
use crate::config::{Settings, client_limits};
use detcd_driver::load::ClientLimits;
use detcd_runtime_tokio::process::reload::{Reload, ReloadOutcome, Reloadable, StatusGauge};
use std::{
    path::PathBuf,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

const LAST_VALID_COPY: &str = "member/client-limits.last-valid";

pub struct LimitsFile {
    path: PathBuf,
    copy_path: PathBuf,
    /// Unparsed, or a large invalid file would be parsed at every poll.
    content: Reloadable<Vec<u8>, String>,
    set_limits: Box<dyn Fn(ClientLimits) + Send + Sync>,
    state: Mutex<State>,
    has_failed: AtomicBool,
}

#[derive(Default)]
struct State {
    /// The content at the last poll; `None` while the file is unreadable.
    polled: Option<Arc<Vec<u8>>>,
    /// Whether `polled` has yet to be parsed.
    is_pending: bool,
    has_limits: bool,
}

impl LimitsFile {
    /// Sets the first limits before it returns. `None` without the flag.
    pub fn open(
        settings: &Settings,
        set_limits: impl Fn(ClientLimits) + Send + Sync + 'static,
    ) -> Option<LimitsFile> {
        let (copy_path, memory_limit) = (settings.data_dir.join(LAST_VALID_COPY), settings.memory_limit);
        let Some(path) = settings.client_limits_file.clone() else {
            // Outdated limits must not return with the flag. Usually there is no copy.
            FILES.remove_file(&copy_path).ok();
            return None;
        };
        let last_valid = client_limits::load(&copy_path, memory_limit).unwrap_or_default();
        let has_limits = last_valid != ClientLimits::default();
        set_limits(last_valid);
        let file = LimitsFile {
            path: path.clone(),
            copy_path,
            content: Reloadable::unread(vec![path.clone()], move || {
                client_limits::read(&path, memory_limit).map_err(|error| error.to_string())
            }),
            set_limits: Box::new(set_limits),
            state: Mutex::new(State { has_limits, ..State::default() }),
            has_failed: AtomicBool::new(false),
        };
        file.reload(true);
        Some(file)
    }

    fn poll(&self, state: &mut State, is_forced: bool) -> Result<(), String> {
        let (outcome, content) = (self.content.reload(is_forced), self.content.current());
        let is_new = match outcome {
            ReloadOutcome::Unchanged => false,
            ReloadOutcome::Changed => state.polled.replace(content.clone()).as_ref() != Some(&content),
            ReloadOutcome::Failed(error) => {
                (state.polled, state.is_pending) = (None, false);
                return Err(error);
            }
        };
        // The first half of a file is often valid YAML, so new content has to last for one poll.
        let is_due = is_forced || (state.is_pending && !is_new);
        state.is_pending = is_new && !is_due;
        if is_due { self.apply(state, &content) } else { Ok(()) }
    }

    fn apply(&self, state: &mut State, content: &[u8]) -> Result<(), String> {
        // A full disk or a failed `generate > file` leaves an empty file.
        if content.trim_ascii().is_empty() && state.has_limits {
            return Err("the file is empty; to lift all limits, write `clients: {}`".to_owned());
        }
        let limits = client_limits::parse(content)?;
        let clients = limits.by_name.len();
        state.has_limits = limits != ClientLimits::default();
        (self.set_limits)(limits);
        self.has_failed.store(false, Relaxed);
        let saved = FILES.write(&self.copy_path, content);
        if let Err(error) = saved.and_then(|()| FILES.fsync_dir(&self.copy_path.with_file_name(""))) {
            tracing::warn!(error, "failed to save a copy of the client limits");
        }
        tracing::info!(path = %self.path.display(), clients, "loaded the client limits");
        Ok(())
    }
}

impl Reload for LimitsFile {
    fn reload(&self, is_forced: bool) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if let Err(error) = self.poll(&mut state, is_forced) {
            self.has_failed.store(true, Relaxed);
            let effect =
                if state.has_limits { "keeping the last valid limits" } else { "no client is limited" };
            tracing::error!(path = %self.path.display(), error, "failed to load the client limits; {effect}");
        }
    }

    fn status_gauge(&self) -> Option<StatusGauge> {
        Some(StatusGauge {
            name: "etcd_server_client_limits_reload_failed",
            help: "Whether the client limits file is invalid or unreadable. 1 is failed, 0 is not.",
            has_failed: self.has_failed.load(Relaxed),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_test_cluster::TempDir;
    use std::{fs, os::unix::fs::symlink, process::Command, sync::mpsc};

    #[test]
    fn only_complete_and_valid_files_replace_the_limits() {
        let dir = TempDir::new("limits-file");
        let path = dir.file("limits");
        let flags = ["--data-dir", &dir.file(""), "--client-limits-file", &path];
        let (sender, applied) = mpsc::channel();
        let set_limits = move |limits: ClientLimits| sender.send(limits.by_name.len()).unwrap();
        let file = LimitsFile::open(&Settings::from_args(&flags).unwrap(), set_limits).unwrap();
        let after_polls = |count| {
            (0..count).for_each(|_| file.reload(false));
            (Vec::from_iter(applied.try_iter()), file.has_failed.load(Relaxed))
        };
        assert_eq!(after_polls(0), (vec![0], true), "missing at the start");
        fs::write(&path, "").unwrap();
        assert_eq!(after_polls(3), (vec![0], false), "empty, and no limits to lose");
        for written in ["clients:\n", "clients:\n a: {", "clients:\n a: {}"] {
            fs::write(&path, written).unwrap();
            assert_eq!(after_polls(1), (vec![], false), "{written}");
        }
        assert_eq!(after_polls(3), (vec![1], false));

        fs::rename(&path, dir.file("valid")).unwrap();
        let faults: [&dyn Fn(); 5] = [
            &|| {},
            &|| fs::write(&path, "").unwrap(),
            &|| fs::write(&path, "client:").unwrap(),
            &|| fs::File::create(&path).unwrap().set_len(17 << 20).unwrap(),
            &|| assert!(Command::new("mkfifo").arg(&path).status().unwrap().success()),
        ];
        for fault in faults {
            fault();
            assert_eq!(after_polls(3), (vec![], true));
            symlink("valid", dir.file("link")).unwrap();
            fs::rename(dir.file("link"), &path).unwrap();
            assert_eq!(after_polls(3), (vec![1], false));
            fs::remove_file(&path).unwrap();
        }
    }
}
