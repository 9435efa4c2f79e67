//! The flags that select keys and a moment, and the state that they select in a snapshot file or an archive.
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use detcd_archive::{ChainName, restore::Target};
use detcd_undo::{Pattern, Selection, State};

use crate::cli::Exit;
use crate::ctl::utl::archive::history::{ArchiveArgs, History, parse_time};
use crate::data_dir::files::{self, FILES};
use crate::go::format_path_error;

#[derive(Args, Debug)]
pub struct SelectionArgs {
    /// Keys with this prefix; can be repeated
    #[arg(long, value_name = "KEY")]
    prefix: Vec<OsString>,
    /// Keys that match as a whole: * and ? stop at a slash, ** does not; can be repeated
    #[arg(long, value_name = "GLOB")]
    pattern: Vec<OsString>,
    /// A Kubernetes namespace and all objects in it; can be repeated
    #[arg(short = 'n', long, value_name = "NAME", value_delimiter = ',', value_parser = parse_namespace)]
    namespace: Vec<String>,
    /// Leave out keys that match; can be repeated
    #[arg(long, value_name = "GLOB")]
    exclude: Vec<OsString>,
    /// The API server's --etcd-prefix
    #[arg(long, value_name = "KEY", default_value = "/registry")]
    kubernetes_prefix: String,
}

fn parse_namespace(text: &str) -> Result<String, &'static str> {
    let name = text.trim().trim_start_matches("namespace/").to_ascii_lowercase();
    let is_label = !name.is_empty()
        && !name.starts_with('-')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if is_label { Ok(name) } else { Err("a namespace's name has letters, digits and inner hyphens") }
}

impl SelectionArgs {
    pub fn is_empty(&self) -> bool {
        self.prefix.is_empty() && self.pattern.is_empty() && self.namespace.is_empty()
    }

    /// No flag selects all keys.
    pub fn selection(&self) -> Selection {
        let globs =
            |texts: &[OsString]| texts.iter().map(|text| Pattern::glob(text.as_bytes())).collect::<Vec<_>>();
        let mut patterns = globs(&self.pattern);
        patterns.extend(self.prefix.iter().map(|prefix| Pattern::prefix(prefix.as_bytes())));
        patterns.extend(self.is_empty().then(|| Pattern::prefix(b"")));
        Selection {
            patterns,
            namespaces: self.namespace.clone(),
            excluded: globs(&self.exclude),
            kubernetes_prefix: format!("/{}/", self.kubernetes_prefix.trim_matches('/'))
                .replace("//", "/")
                .into(),
        }
    }
}

#[derive(Args, Debug)]
pub struct SourceArgs {
    /// A snapshot file of detcd or etcd, or an archive as given to `etcd --archive`
    #[arg(value_name = "SOURCE")]
    pub source: PathBuf,
    /// The archive's state at this time: 2026-12-21T10:15:00Z, 10:15:30, '15m ago'; local unless it has a zone
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "revision")]
    pub time: Option<u64>,
    /// The state at this revision
    #[arg(long, value_name = "N")]
    pub revision: Option<i64>,
    #[command(flatten)]
    pub keys: SelectionArgs,
    #[command(flatten)]
    pub archive: ArchiveArgs,
}

pub fn target(time: Option<u64>, revision: Option<i64>) -> Target {
    time.map(Target::Time).or(revision.map(Target::Revision)).unwrap_or_default()
}

pub enum Source {
    Snapshot(PathBuf),
    Archive(History),
}

pub struct Loaded {
    pub state: State,
    /// The chain and time of a state from an archive.
    pub archived: Option<(ChainName, u64)>,
    pub warnings: Vec<String>,
}

impl Source {
    pub fn open(path: &Path, args: &ArchiveArgs) -> Result<Source, Exit> {
        let text = path.to_string_lossy();
        let file = text.strip_prefix("file://").map_or(path, Path::new);
        match file.metadata() {
            Ok(metadata) if metadata.is_file() => Ok(Source::Snapshot(file.to_owned())),
            Ok(metadata) if !metadata.is_dir() => {
                Err(Exit::bad_args(format!("{text} is not a regular file: save the snapshot first")))
            }
            Err(error) if !text.contains("://") => Err(Exit::error(format_path_error("stat", path, &error))),
            _ => History::open(&text, args).map(Source::Archive),
        }
    }

    pub async fn load(&self, target: Target) -> Result<Loaded, Exit> {
        let path = match self {
            Source::Archive(history) => return history.load(target).await,
            Source::Snapshot(path) => path,
        };
        if let Target::Time(_) = target {
            return Err(Exit::bad_args("a snapshot file has no times, only revisions"));
        }
        files::check_content(path).map_err(Exit::error)?;
        let unreadable = |why| Exit::error(format!("cannot read {} as a snapshot: {why}", path.display()));
        let view = FILES.load(path).map_err(unreadable)?.view;
        files::check_end(path).map_err(Exit::error)?;
        let (first, last) = (view.keyspace.compact_revision().max(1), view.keyspace.revision());
        let revision = if let Target::Revision(revision) = target { revision } else { last };
        if !(first..=last).contains(&revision) {
            return Err(Exit::error(format!(
                "{} has the revisions {first} to {last}, not {revision}",
                path.display()
            )));
        }
        Ok(Loaded { state: State::new(view, revision), archived: None, warnings: Vec::new() })
    }
}
