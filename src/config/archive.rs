//! The flags of the archive, `--archive*`.
use super::{KeyFile, Settings, Values, span};
use detcd_archive::Store;
use detcd_archive_stores::{Location, Options};
use detcd_driver::ArchiveSettings;
use std::{path::PathBuf, sync::Arc, time::Duration};

/// The flags that need `--archive`.
const DETAILS: [&str; 8] = [
    "archive-interval",
    "archive-keep",
    "archive-buffer-bytes",
    "archive-cacert",
    "archive-key-file",
    "archive-always",
    "archive-restore",
    "archive-must-exist",
];
/// Retention must not overtake a full copy that is being uploaded.
const KEEP_MIN: Duration = Duration::from_secs(3600);
const INTERVAL_MIN: Duration = Duration::from_millis(10);
const BUFFER_BYTES_MIN: u64 = 1 << 20;

#[derive(Clone, Debug)]
pub struct Archive {
    pub location: Location,
    pub cacert: Option<PathBuf>,
    pub keys: Option<Arc<KeyFile>>,
    pub settings: ArchiveSettings,
    pub must_exist: bool,
}

impl Archive {
    /// `None`: the member has no archive.
    pub fn from_values(values: &Values) -> Result<Option<Archive>, String> {
        if values.text("archive").is_empty() {
            // Without it, a member that was meant to restore itself would start empty.
            let is_asked = |flag: &&str| values.is_set(flag) && !matches!(values.text(flag), "" | "false");
            return DETAILS
                .into_iter()
                .find(is_asked)
                .map_or(Ok(None), |flag| Err(format!("--{flag} needs --archive")));
        }
        let location = values.text("archive").parse().map_err(|why| format!("--archive: {why}"))?;
        let (interval, keep) = (values.duration("archive-interval"), values.duration("archive-keep"));
        let buffer_bytes = values.unsigned("archive-buffer-bytes");
        if !keep.is_zero() && keep < KEEP_MIN {
            return Err("--archive-keep must be at least 1h, or 0 to keep everything".to_owned());
        }
        if buffer_bytes < BUFFER_BYTES_MIN {
            return Err(format!("--archive-buffer-bytes must be at least {BUFFER_BYTES_MIN}"));
        }
        let defaults =
            super::memory::archive_within(super::memory::limit(values)?, ArchiveSettings::default());
        let settings = ArchiveSettings {
            interval: span(interval)
                .filter(|_| interval >= INTERVAL_MIN)
                .ok_or("--archive-interval must be at least 10ms")?,
            keep: span(keep),
            always: values.switch("archive-always"),
            stays_alone: values.switch("archive-restore"),
            buffer_bytes: if values.is_set("archive-buffer-bytes") {
                buffer_bytes
            } else {
                defaults.buffer_bytes
            },
            ..defaults
        };
        let cacert = Some(values.text("archive-cacert")).filter(|path| !path.is_empty()).map(PathBuf::from);
        let must_exist = values.switch("archive-must-exist");
        if must_exist && !settings.stays_alone {
            return Err("--archive-must-exist needs --archive-restore".to_owned());
        }
        let keys = KeyFile::open(values.text("archive-key-file").as_ref())
            .map_err(|why| format!("--archive-key-file: {why}"))?;
        Ok(Some(Archive { location, cacert, keys, settings, must_exist }))
    }

    /// Whether the member restores itself if it has no data.
    pub fn restores(&self) -> bool {
        self.settings.stays_alone
    }

    /// Fails if the member would restore itself although its flags name other members.
    pub(super) fn check(&self, member: &Settings) -> Result<(), String> {
        let is_alone = || member.listed().is_ok_and(|listed| listed.len() == 1);
        if self.restores() && (!member.initial_cluster_is_new || member.discovery.is_given() || !is_alone()) {
            return Err("--archive-restore is for a cluster of one member: the others may live on when this one has lost its data"
                .to_owned());
        }
        Ok(())
    }

    /// Sends no request. `is_patient`: see [`Options`].
    pub fn store(&self, is_patient: bool) -> Result<Arc<dyn Store>, String> {
        let keys = self.keys.clone().map(|keys| keys as _);
        detcd_archive_stores::open(&self.location, &Options { cacert: self.cacert.clone(), is_patient, keys })
            .map_err(|why| format!("--archive {}: {why}", self.location))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_core::Span;

    fn archive(args: &[&str]) -> Result<Option<ArchiveSettings>, String> {
        Settings::from_args(&[&["--memory-limit-bytes=-1"], args].concat())
            .map(|settings| settings.archive.map(|archive| archive.settings))
    }

    #[test]
    fn a_memory_limit_lowers_only_the_default_buffer() {
        let buffer = |flag| {
            archive(&["--archive=/b", "--memory-limit-bytes=240000000", flag]).unwrap().unwrap().buffer_bytes
        };
        assert_eq!(buffer("--archive-always"), 10_000_000);
        assert_eq!(buffer("--archive-buffer-bytes=50000000"), 50_000_000);
    }

    #[test]
    fn the_flags_reach_the_uploader() {
        assert_eq!(archive(&["--archive-restore=false"]), Ok(None));
        assert_eq!(archive(&["--archive=s3://b"]), Ok(Some(ArchiveSettings::default())));
        for flag in ["--archive-keep=30d", "--archive-keep=30 days", "--archive-interval=5 seconds"] {
            assert_eq!(archive(&["--archive=/b", flag]), Ok(Some(ArchiveSettings::default())));
        }
        let flags = "--archive=/b --archive-interval=1s --archive-keep=0 --archive-buffer-bytes=2000000 --archive-always";
        let given = ArchiveSettings {
            interval: Span::secs(1),
            keep: None,
            always: true,
            buffer_bytes: 2_000_000,
            ..ArchiveSettings::default()
        };
        assert_eq!(archive(&flags.split(' ').collect::<Vec<_>>()), Ok(Some(given)));
    }

    #[test]
    fn wrong_flags_are_named() {
        let two = "--initial-cluster=default=http://localhost:2380,b=http://localhost:2381";
        for (args, says) in [
            (&["--archive-restore"][..], "--archive-restore needs --archive"),
            (&["--archive-key-file=k"], "--archive-key-file needs --archive"),
            (&["--archive=file://b"], "three slashes"),
            (&["--archive=/b", "--archive-keep=30m"], "at least 1h"),
            (&["--archive=/b", "--archive-interval=0"], "at least 10ms"),
            (&["--archive=/b", "--archive-buffer-bytes=64"], "at least 1048576"),
            (&["--archive=/b", "--archive-restore", two], "one member"),
            (&["--archive=/b", "--archive-restore", "--initial-cluster-state=existing"], "one member"),
        ] {
            assert!(archive(args).unwrap_err().contains(says), "{args:?}");
        }
    }
}
