//! `snapshot save`. etcdutl has the commands that read snapshots.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};

use super::context::Context;
use super::globals::Options;
use crate::cli::{Exit, write_out};
use crate::client::{Client, SnapshotStream, Timeout};
use crate::go::format_path_error;

/// Takes backups; etcdutl inspects and restores them
#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    Save(SaveArgs),
    #[command(external_subcommand)]
    #[expect(dead_code, reason = "clap needs a field for the arguments")]
    Unknown(Vec<OsString>),
}

/// Downloads one member's data as a snapshot file
///
/// Has no timeout unless --command-timeout is given.
#[derive(Args, Debug)]
#[command(override_usage = "etcdctl snapshot save [options] <file>")]
pub struct SaveArgs {
    /// The snapshot file to write
    #[arg(value_name = "FILE")]
    words: Vec<OsString>,
}

impl SnapshotCommand {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        match self {
            SnapshotCommand::Save(args) => args.run(context).await,
            SnapshotCommand::Unknown(_) => context.show_help("snapshot"),
        }
    }
}

/// Size of the file's blocks, and of the digest after the last one, in bytes.
const SECTOR: u64 = 512;
const DIGEST: u64 = 32;

impl SaveArgs {
    async fn run(self, context: &Context) -> Result<(), Exit> {
        let [file] = self.words.as_slice() else {
            return Err(Exit::bad_args("snapshot save expects one argument <filename>"));
        };
        let Options { settings, is_timeout_given, .. } = context.options()?;
        let [_] = settings.endpoints.as_slice() else {
            let all = settings.endpoints.join(" ");
            return Err(Exit::interrupted(format!(
                "snapshot must be requested to one selected node, not multiple [{all}]"
            )));
        };
        let timeout = if is_timeout_given { Timeout::Command } else { Timeout::None };
        let mut client = Client::open(&settings, timeout).await?;
        let path = PathBuf::from(file);
        let version = save(&mut client, &path).await?;
        let mut text = format!("Snapshot saved at {}\n", path.display());
        if !version.is_empty() {
            text += &format!("Server version {version}\n");
        }
        write_out(text.as_bytes())
    }
}

/// Writes to a temporary file, which gets its name when it is complete and synced.
async fn save(client: &mut Client, path: &Path) -> Result<String, Exit> {
    let mut part = path.as_os_str().to_owned();
    part.push(".part");
    let part = PathBuf::from(part);
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&part);
    let file = file.map_err(|error| {
        Exit::interrupted(format!("could not open {} ({})", part.display(), open_error(&part, &error)))
    })?;
    let saved = fill(client, file).await.and_then(|version| {
        fs::rename(&part, path).map_err(|error| {
            let (from, to) = (part.display(), path.display());
            Exit::interrupted(format!("could not rename {from} to {to} ({error})"))
        })?;
        Ok(version)
    });
    match saved {
        Ok(version) => {
            let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
            File::open(folder.unwrap_or(Path::new("."))).and_then(|folder| folder.sync_all())?;
            Ok(version)
        }
        Err(exit) => {
            // The error above matters more than a leftover file.
            fs::remove_file(&part).ok();
            Err(exit)
        }
    }
}

/// Writes the snapshot to the file. Returns the server's version, if the server sent it.
async fn fill(client: &mut Client, mut file: File) -> Result<String, Exit> {
    let mut stream: SnapshotStream = client.snapshot().await.map_err(Exit::interrupted)?;
    let mut version = String::new();
    let mut bytes = 0u64;
    while let Some(piece) = stream.next().await.map_err(Exit::interrupted)? {
        if bytes == 0 {
            version = piece.version;
        }
        bytes += piece.blob.len() as u64;
        file.write_all(&piece.blob).map_err(Exit::interrupted)?;
    }
    if bytes % SECTOR != DIGEST {
        return Err(Exit::interrupted(format!("sha256 checksum not found [bytes: {bytes}]")));
    }
    file.sync_all().map_err(Exit::interrupted)?;
    Ok(version)
}

/// Formats the error of opening a file as Go does.
fn open_error(path: &Path, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::IsADirectory => format!("open {}: is a directory", path.display()),
        _ => format_path_error("open", path, error),
    }
}
