//! `--enable-log-rotation`: a log file that gets a new name when it is large. Names and settings are those of lumberjack, the
//! library that etcd uses.
use crate::go::format_path_error;
use detcd_runtime_tokio::process::clock;
use flate2::{Compression, write::GzEncoder};
use serde_json::Value;
use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    thread,
};

const DAY_NANOS: u64 = 86_400 * 1_000_000_000;

/// `--log-rotation-config-json`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rotation {
    bytes_max: u64,
    /// 0 keeps all files, here and in the next field.
    days_max: u64,
    files_max: usize,
    /// Whether the names of old files have the local time instead of UTC.
    is_local_time: bool,
    is_compressed: bool,
}

impl Rotation {
    pub fn parse(json: &str) -> Result<Rotation, String> {
        let value: Value = serde_json::from_str(json)
            .map_err(|error| format!("improperly formatted log rotation config: {error}"))?;
        let fields = value.as_object().ok_or_else(|| format!("invalid log rotation config: {value}"))?;
        // Go ignores the case of names, unknown names and null.
        let given = |name: &str| {
            fields.iter().find(|(given, value)| given.eq_ignore_ascii_case(name) && !value.is_null())
        };
        let invalid = |name: &str, value: &Value| format!("invalid log rotation config: {name} is {value}");
        let number = |name: &str| match given(name) {
            None => Ok::<u64, String>(0),
            Some((_, value)) => {
                let number = value.as_i64().ok_or_else(|| invalid(name, value))?;
                Ok(u64::try_from(number).unwrap_or(0))
            }
        };
        let switch = |name: &str| match given(name) {
            None => Ok(false),
            Some((_, value)) => value.as_bool().ok_or_else(|| invalid(name, value)),
        };
        let mebibytes = Some(number("maxsize")?).filter(|given| *given > 0).unwrap_or(100);
        Ok(Rotation {
            bytes_max: mebibytes.saturating_mul(1 << 20),
            days_max: number("maxage")?,
            files_max: usize::try_from(number("maxbackups")?).unwrap_or(usize::MAX),
            is_local_time: switch("localtime")?,
            is_compressed: switch("compress")?,
        })
    }
}

pub struct RotatedFile {
    path: PathBuf,
    rotation: Rotation,
    file: File,
    bytes: u64,
    /// Held while old files are compressed and removed.
    cleaning: Arc<Mutex<()>>,
}

impl RotatedFile {
    pub fn open(path: &Path, rotation: Rotation) -> io::Result<RotatedFile> {
        if let Some(folder) = path.parent() {
            // As in etcd, others can read logs if the files allow it.
            fs::DirBuilder::new().recursive(true).mode(0o755).create(folder)?;
        }
        let file = open(path, 0o600)?;
        let bytes = file.metadata()?.len();
        Ok(RotatedFile { path: path.to_path_buf(), rotation, file, bytes, cleaning: Arc::default() })
    }

    fn rotate(&mut self) -> io::Result<()> {
        let mode = self.file.metadata()?.permissions().mode();
        let now = clock::wall_nanos();
        let shown = if self.rotation.is_local_time { clock::local_nanos(now) } else { now };
        let (start, end) = around_time(&self.path);
        let time = clock::rfc3339(shown, 3).replace(':', "-");
        let aside = self.path.with_file_name(format!("{start}{}{end}", time.trim_end_matches('Z')));
        fs::rename(&self.path, aside)?;
        self.file = open(&self.path, mode & 0o777)?;
        self.bytes = 0;
        let (path, rotation, cleaning) = (self.path.clone(), self.rotation, self.cleaning.clone());
        // Compression takes seconds, and must not block the logging thread.
        thread::Builder::new().name("log-rotation".to_string()).spawn(move || {
            let _guard = cleaning.lock().unwrap_or_else(PoisonError::into_inner);
            if let Err(error) = clean(&path, rotation, shown) {
                tracing::warn!(error, "cannot compress or remove old log files");
            }
        })?;
        Ok(())
    }
}

impl Write for RotatedFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.bytes > 0 && self.bytes + line.len() as u64 > self.rotation.bytes_max {
            // After a failure, the old file grows on.
            self.rotate().ok();
        }
        self.file.write_all(line)?;
        self.bytes += line.len() as u64;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn open(path: &Path, mode: u32) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(mode).open(path)
}

/// The parts of an old file's name before and after its time: `etcd-` and `.log`.
fn around_time(path: &Path) -> (String, String) {
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let (stem, extension) = name.split_at(name.rfind('.').unwrap_or(name.len()));
    (format!("{stem}-"), extension.to_string())
}

/// Removes the oldest files and compresses the others. `now` is in the time zone of the names.
fn clean(path: &Path, rotation: Rotation, now: u64) -> Result<(), String> {
    const GZIP: &str = ".gz";
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let (start, end) = around_time(path);
    let oldest = clock::rfc3339(now.saturating_sub(rotation.days_max.saturating_mul(DAY_NANOS)), 3);
    let oldest = oldest.replace(':', "-");
    let entries = fs::read_dir(folder).map_err(|error| format_path_error("open", folder, &error))?;
    let mut old: Vec<(String, PathBuf)> = entries
        .flatten()
        .filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            let time = name.strip_suffix(GZIP).unwrap_or(&name).strip_prefix(&start)?.strip_suffix(&end)?;
            let is_time = time.len() == "2006-01-02T15-04-05.000".len()
                && time.bytes().all(|byte| byte.is_ascii_digit() || b"-T.".contains(&byte));
            is_time.then(|| (time.to_string(), entry.path()))
        })
        .collect();
    // The newest first.
    old.sort_by(|one, other| other.cmp(one));
    for (at, (time, path)) in old.iter().enumerate() {
        let is_surplus = rotation.files_max > 0 && at >= rotation.files_max;
        if is_surplus || (rotation.days_max > 0 && time.as_str() < oldest.trim_end_matches('Z')) {
            fs::remove_file(path).map_err(|error| format_path_error("remove", path, &error))?;
        } else if rotation.is_compressed && !path.to_string_lossy().ends_with(GZIP) {
            let mut packed = path.clone().into_os_string();
            packed.push(GZIP);
            compress(path, Path::new(&packed))
                .map_err(|error| format_path_error("compress", path, &error))?;
        }
    }
    Ok(())
}

fn compress(from: &Path, to: &Path) -> io::Result<()> {
    let mut plain = File::open(from)?;
    let mode = plain.metadata()?.permissions().mode() & 0o777;
    let packed = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(to)?;
    let mut encoder = GzEncoder::new(packed, Compression::default());
    io::copy(&mut plain, &mut encoder)?;
    encoder.finish()?.sync_all()?;
    fs::remove_file(from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read as _;

    #[test]
    fn settings_are_read_as_in_go() {
        let usual = Rotation::parse("{}").unwrap();
        assert_eq!(usual.bytes_max, 100 << 20);
        let given =
            r#"{"MaxSize": 1, "maxage": 2, "maxbackups": 3, "localtime": true, "compress": null, "x": 1}"#;
        let expected = Rotation {
            bytes_max: 1 << 20,
            days_max: 2,
            files_max: 3,
            is_local_time: true,
            is_compressed: false,
        };
        assert_eq!(Rotation::parse(given), Ok(expected));
        let why = Rotation::parse("{\"maxsize\": 1").unwrap_err();
        assert!(why.starts_with("improperly formatted log rotation config: "), "{why}");
        assert!(
            Rotation::parse("{\"compress\": 1}").unwrap_err().starts_with("invalid log rotation config: ")
        );
    }

    #[test]
    fn a_full_file_is_renamed_and_old_ones_are_compressed_or_removed() {
        let folder = std::env::temp_dir().join(format!("detcd-rotation-{}", std::process::id()));
        fs::remove_dir_all(&folder).ok();
        let path = folder.join("etcd.log");
        let rotation =
            Rotation { bytes_max: 10, days_max: 0, files_max: 2, is_local_time: true, is_compressed: true };
        let mut log = RotatedFile::open(&path, rotation).unwrap();
        for name in ["etcd-2001-01-01T00-00-00.000.log.gz", "etcd-2000-01-01T00-00-00.000.log", "etcd-x.log"]
        {
            fs::write(folder.join(name), name).unwrap();
        }
        for line in ["first\n", "1\n", "second\n"] {
            log.write_all(line.as_bytes()).unwrap();
        }
        assert_eq!(fs::read_to_string(&path).unwrap(), "second\n");
        // The thread holds one of the two references until it is done.
        while Arc::strong_count(&log.cleaning) > 1 {
            thread::yield_now();
        }
        let names =
            fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<String> = names.collect();
        names.sort();
        let [old, new, current, other] = &names[..] else { panic!("{names:?}") };
        assert_eq!(
            (&**old, &**current, &**other),
            ("etcd-2001-01-01T00-00-00.000.log.gz", "etcd-x.log", "etcd.log")
        );
        assert!(new.ends_with(".log.gz"), "{new}");
        let mut text = String::new();
        let packed = File::open(folder.join(new)).unwrap();
        flate2::read::GzDecoder::new(packed).read_to_string(&mut text).unwrap();
        assert_eq!(text, "first\n1\n");

        let aged = Rotation { days_max: 1, files_max: 0, is_compressed: false, ..rotation };
        clean(&path, aged, clock::wall_nanos()).unwrap();
        assert!(
            !folder.join(old).exists() && folder.join(new).exists() && folder.join("etcd-x.log").exists()
        );
        fs::remove_dir_all(&folder).unwrap();
    }
}
