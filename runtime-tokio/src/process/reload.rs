//! Reloads keys, certificates and other files that change while the member runs.
use crate::process::{clock, log::log};
use detcd_driver::Level;
use std::{
    collections::BTreeMap,
    fmt, fs, io,
    os::unix::fs::MetadataExt as _,
    path::PathBuf,
    sync::{
        Arc, Mutex, PoisonError, RwLock,
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::Duration,
};
use tokio::sync::oneshot;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const DAY_SECS: u64 = 24 * 60 * 60;
/// A warning is logged this many days before a certificate expires.
const EXPIRY_WARNING_DAYS: [u64; 3] = [30, 7, 1];

/// A value that is parsed from files, and can be reloaded when they change.
pub struct Reloadable<T, E> {
    files: Vec<PathBuf>,
    read: Box<dyn Fn() -> Result<T, E> + Send + Sync>,
    current: RwLock<Arc<T>>,
    last_attempt: Mutex<LoadAttempt<E>>,
}

/// A file's device, inode, length and mtime; `None` if it is missing. Symlinks are followed, because Kubernetes updates
/// a secret by swapping a symlinked parent directory.
type FileStamp = Option<(u64, u64, u64, i64, i64)>;

/// The last attempt to read the files.
struct LoadAttempt<E> {
    /// The files' metadata, taken before reading them, so that any later change is detected.
    stamps: Vec<FileStamp>,
    error: Option<E>,
    /// The number of consecutive attempts that failed with `error`.
    failures: u64,
}

/// The outcome of [`Reloadable::reload`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReloadOutcome<E> {
    Unchanged,
    Changed,
    /// The files cannot be used; the old content stays. Reported once per error.
    Failed(E),
}

fn stamps(files: &[PathBuf]) -> Vec<FileStamp> {
    let stamp = |path: &PathBuf| {
        let file = fs::metadata(path).ok()?;
        Some((file.dev(), file.ino(), file.len(), file.mtime(), file.mtime_nsec()))
    };
    files.iter().map(stamp).collect()
}

impl<T, E: Clone + PartialEq> Reloadable<T, E> {
    pub fn open(
        files: Vec<PathBuf>,
        read: impl Fn() -> Result<T, E> + Send + Sync + 'static,
    ) -> Result<Reloadable<T, E>, E> {
        let last_attempt = Mutex::new(LoadAttempt { stamps: stamps(&files), error: None, failures: 0 });
        let current = RwLock::new(Arc::new(read()?));
        Ok(Reloadable { files, read: Box::new(read), current, last_attempt })
    }

    /// Holds the default value until a reload succeeds.
    pub fn unread(
        files: Vec<PathBuf>,
        read: impl Fn() -> Result<T, E> + Send + Sync + 'static,
    ) -> Reloadable<T, E>
    where
        T: Default,
    {
        let last_attempt = Mutex::new(LoadAttempt { stamps: Vec::new(), error: None, failures: 0 });
        Reloadable { files, read: Box::new(read), current: RwLock::default(), last_attempt }
    }

    pub fn current(&self) -> Arc<T> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Rereads the files if they changed, if the last attempt failed, or if `is_forced`. Unless forced, an error is
    /// reported only on its second occurrence, because a certificate and its key are not replaced atomically.
    pub fn reload(&self, is_forced: bool) -> ReloadOutcome<E> {
        let mut last_attempt = self.last_attempt.lock().unwrap_or_else(PoisonError::into_inner);
        let stamps = stamps(&self.files);
        if !is_forced && last_attempt.error.is_none() && last_attempt.stamps == stamps {
            return ReloadOutcome::Unchanged;
        }
        last_attempt.stamps = stamps;
        match (self.read)() {
            Ok(new) => {
                *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(new);
                (last_attempt.error, last_attempt.failures) = (None, 0);
                ReloadOutcome::Changed
            }
            Err(error) => {
                let is_repeated = last_attempt.error.as_ref() == Some(&error);
                last_attempt.failures = if is_repeated { last_attempt.failures + 1 } else { 1 };
                last_attempt.error = Some(error.clone());
                if is_forced || last_attempt.failures == 2 {
                    // The next poll must not repeat the report of a forced attempt.
                    last_attempt.failures = 2;
                    ReloadOutcome::Failed(error)
                } else {
                    ReloadOutcome::Unchanged
                }
            }
        }
    }

    /// Calls [`Reloadable::reload`] and logs the outcome. `name` describes the files, such as "the keys of signed
    /// tokens".
    pub fn reload_and_log(&self, is_forced: bool, name: &str)
    where
        E: fmt::Display,
    {
        match self.reload(is_forced) {
            ReloadOutcome::Unchanged => {}
            ReloadOutcome::Changed => log(Level::Info, format_args!("reloaded {name}")),
            ReloadOutcome::Failed(error) => {
                log(Level::Error, format_args!("failed to reload {name}; keeping the old: {error}"));
            }
        }
    }
}

/// The expiry time of a certificate file. For a bundle, the earliest expiry counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    pub file: String,
    /// The expiry time in seconds since the Unix epoch.
    pub at_secs: u64,
}

/// A metric that tells whether the last reload failed.
pub struct StatusGauge {
    pub name: &'static str,
    pub help: &'static str,
    pub has_failed: bool,
}

/// Files that a [`Reloader`] keeps current.
pub trait Reload: Send + Sync {
    /// Rereads the files if they changed or if `is_forced`. If they are invalid, logs the error and keeps the old
    /// content.
    fn reload(&self, is_forced: bool);

    fn expiries(&self) -> Vec<Expiry> {
        Vec::new()
    }

    fn status_gauge(&self) -> Option<StatusGauge> {
        None
    }
}

/// Polls files for changes every second, on a dedicated thread that exits when this handle is dropped. The thread acks
/// each forced reload once it is done.
pub struct Reloader(mpsc::Sender<oneshot::Sender<()>>);

impl Reloader {
    pub fn start(items: Vec<Arc<dyn Reload>>) -> io::Result<Reloader> {
        let (sender, requests) = mpsc::channel::<oneshot::Sender<()>>();
        thread::Builder::new().name("reload".to_string()).spawn(move || {
            let mut warned = BTreeMap::new();
            loop {
                warn_of_expiry(&items, &mut warned, clock::wall_nanos() / 1_000_000_000);
                let request = match requests.recv_timeout(POLL_INTERVAL) {
                    Ok(request) => Some(request),
                    Err(RecvTimeoutError::Timeout) => None,
                    Err(RecvTimeoutError::Disconnected) => return,
                };
                items.iter().for_each(|item| item.reload(request.is_some()));
                if let Some(request) = request {
                    // The caller may have stopped waiting for the ack.
                    request.send(()).ok();
                }
            }
        })?;
        Ok(Reloader(sender))
    }

    /// Reads all files again, as after SIGHUP.
    pub async fn reload_all(&self) {
        let (request, done) = oneshot::channel();
        // Sending cannot fail: the reload thread lives as long as `self`.
        self.0.send(request).ok();
        done.await.ok();
    }
}

/// Warns of certificates that expire soon. `warned`: the number of warnings given so far for a file's certificate.
fn warn_of_expiry(items: &[Arc<dyn Reload>], warned: &mut BTreeMap<(String, u64), usize>, now_secs: u64) {
    for Expiry { file, at_secs } in items.iter().flat_map(|item| item.expiries()) {
        let left_secs = at_secs.saturating_sub(now_secs);
        let is_expired = left_secs == 0;
        let warnings_due = EXPIRY_WARNING_DAYS.iter().filter(|days| left_secs <= **days * DAY_SECS).count()
            + usize::from(is_expired);
        let warnings_logged = warned.entry((file.clone(), at_secs)).or_default();
        if warnings_due > *warnings_logged {
            *warnings_logged = warnings_due;
            let at = clock::rfc3339(at_secs.saturating_mul(1_000_000_000), 1);
            match is_expired {
                true => log(Level::Error, format_args!("the certificate in {file} has expired at {at}")),
                false => log(
                    Level::Warn,
                    format_args!(
                        "the certificate in {file} expires in {} days, at {at}",
                        left_secs / DAY_SECS
                    ),
                ),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_test_cluster::TempDir;
    use std::{os::unix::fs::symlink, path::Path};

    struct ExpiringCertificate(u64);

    impl Reload for ExpiringCertificate {
        fn reload(&self, _: bool) {}

        fn expiries(&self) -> Vec<Expiry> {
            vec![Expiry { file: "a.pem".to_string(), at_secs: self.0 }]
        }
    }

    fn replace(path: &Path, content: &str) {
        // Renaming changes the inode, so the change is detected even with a coarse mtime.
        let new = path.with_extension("new");
        fs::write(&new, content).unwrap();
        fs::rename(&new, path).unwrap();
    }

    #[test]
    fn changed_files_are_read_again_and_unusable_ones_keep_the_old_content() {
        let dir = TempDir::new("reload");
        let path = |name: &str| dir.path().join(name);
        for version in ["1", "2"] {
            fs::create_dir(path(version)).unwrap();
            fs::write(path(version).join("number"), version).unwrap();
        }
        symlink("1", path("data")).unwrap();
        let file = path("data/number");
        let read = {
            let file = file.clone();
            move || {
                fs::read_to_string(&file)
                    .unwrap_or_default()
                    .parse::<u32>()
                    .map_err(|error| error.to_string())
            }
        };
        let number = Reloadable::open(vec![file.clone()], read).unwrap();
        assert_eq!((*number.current(), number.reload(false)), (1, ReloadOutcome::Unchanged));
        // Swap the directory symlink, as Kubernetes does to update a secret.
        symlink("2", path("new")).unwrap();
        fs::rename(path("new"), path("data")).unwrap();
        assert_eq!((number.reload(false), *number.current()), (ReloadOutcome::Changed, 2));

        replace(&file, "x");
        let failed = ReloadOutcome::Failed("invalid digit found in string".to_string());
        assert_eq!(number.reload(false), ReloadOutcome::Unchanged, "the next attempt may succeed");
        assert_eq!(number.reload(false), failed);
        assert_eq!(number.reload(false), ReloadOutcome::Unchanged, "reported once");
        assert_eq!((number.reload(true), *number.current()), (failed, 2));
        replace(&file, "3");
        assert_eq!((number.reload(false), *number.current()), (ReloadOutcome::Changed, 3));
    }

    #[test]
    fn warns_thirty_seven_and_one_day_before_expiry() {
        let items: Vec<Arc<dyn Reload>> = vec![Arc::new(ExpiringCertificate(100 * DAY_SECS))];
        let mut warned = BTreeMap::new();
        let mut warnings = Vec::new();
        for day in 0..=100 {
            let count = |warned: &BTreeMap<_, usize>| warned.values().sum::<usize>();
            let before = count(&warned);
            warn_of_expiry(&items, &mut warned, day * DAY_SECS);
            if count(&warned) > before {
                warnings.push(day);
            }
        }
        assert_eq!(warnings, [70, 93, 99, 100]);
    }
}
