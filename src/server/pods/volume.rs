//! A pod's data directory.
//!
//! A running member only records what is to happen to its data. The next start does it, so a crash repeats the step.
use crate::{
    data_dir::files::{self, FILES},
    go::format_path_error,
};
use detcd_core::{Member, checkpoint::new_cluster};
use detcd_driver::startup::restored;
use detcd_pods::Retirement;
use serde::{Deserialize, Serialize};
use std::{
    fs,
    io::ErrorKind,
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

/// Inside the directory `member`, so that a rename moves the data and its record together.
const RECORD: &str = "pod.json";
const UPLOAD: &str = "upload.tmp";
/// A complete restored `member` directory, which replaces the current directory at the next start.
const RESTORED: &str = "member.restored";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub generation: u64,
    pub pending: Option<Pending>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pending {
    /// The data is the first of its generation, and has not served yet.
    Seed {
        forces_new_cluster: bool,
    },
    Retire(Retirement),
}

pub struct Volume(pub PathBuf);

impl Volume {
    /// Completes a recorded retirement or restore. `None` if the pod has no data afterwards.
    pub fn open(&self) -> Result<Option<Record>, String> {
        self.discard_upload()?;
        if let Some(Record { pending: Some(Pending::Retire(retirement)), .. }) = self.read()? {
            self.move_aside(retirement)?;
        }
        if FILES.exists(self.0.join(RESTORED)) {
            if self.read()?.is_some() {
                self.move_aside(Retirement::Replaced)?;
            }
            FILES.remove_all(&self.member())?;
            FILES.rename_durably(&self.0.join(RESTORED), &self.member())?;
        }
        self.read()
    }

    fn member(&self) -> PathBuf {
        self.0.join("member")
    }

    fn retired(&self, retirement: Retirement) -> PathBuf {
        self.0.join(match retirement {
            Retirement::Removed => "member.removed",
            Retirement::Replaced => "member.replaced",
        })
    }

    /// A state without a WAL counts as data, so that the member's own start explains the damage.
    fn read(&self) -> Result<Option<Record>, String> {
        let (path, snap_dir) = (self.member().join(RECORD), self.member().join("snap"));
        let is_state = |name: &String| FILES.metadata(snap_dir.join(name)).is_ok_and(|file| file.len > 0);
        if !FILES.has_wal(&self.member().join("wal"))?
            && !FILES.list_sorted_or_empty(&snap_dir)?.iter().any(is_state)
        {
            return Ok(None);
        }
        match fs::read(&path) {
            Ok(json) => serde_json::from_slice(&json)
                .map(Some)
                .map_err(|error| format!("{}: {error}", path.display())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Some(Record::default())),
            Err(error) => Err(format_path_error("read", &path, &error)),
        }
    }

    pub fn write(&self, record: Record) -> Result<(), String> {
        write_record(&self.member(), record)
    }

    fn move_aside(&self, retirement: Retirement) -> Result<(), String> {
        let path = self.retired(retirement);
        if retirement == Retirement::Replaced && FILES.exists(&path) {
            // A second attempt at a restore must not cost the data from before the first attempt.
            let older = self.0.join("member.replaced.1");
            FILES.remove_all(&older)?;
            FILES.rename_durably(&path, &older)?;
        }
        FILES.remove_all(&path)?;
        FILES.rename_durably(&self.member(), &path)?;
        tracing::warn!(path = %path.display(), "moved this pod's former data aside");
        Ok(())
    }

    pub fn has_retired_data(&self) -> bool {
        [Retirement::Removed, Retirement::Replaced]
            .into_iter()
            .any(|retirement| FILES.exists(self.retired(retirement)))
    }

    /// For a pod that is a voter again, and so has newer data of the same cluster.
    pub fn discard_removed(&self) -> Result<(), String> {
        FILES.remove_all(&self.retired(Retirement::Removed))
    }

    pub fn discard_upload(&self) -> Result<(), String> {
        FILES.remove_all(&self.0.join(UPLOAD))
    }

    pub fn upload(&self, offset: u64, bytes: &[u8]) -> Result<(), String> {
        FILES.create_dir_all(&self.0.join(UPLOAD))?;
        let path = self.0.join(UPLOAD).join("snapshot.db");
        let file =
            fs::File::options().write(true).create(offset == 0).truncate(offset == 0).mode(0o600).open(&path);
        file.and_then(|file| file.write_all_at(bytes, offset))
            .map_err(|error| format_path_error("write", &path, &error))
    }

    /// Turns the uploaded snapshot into the data of `me`, the only member of a new cluster.
    pub fn restore(&self, me: Member, generation: u64, revision_min: i64) -> Result<(), String> {
        let work = self.0.join(UPLOAD);
        let (snapshot, member, id) = (work.join("snapshot.db"), work.join("member"), me.id);
        files::check_digest(&snapshot)?;
        let loaded = FILES.load(&snapshot)?;
        let behind = revision_min.saturating_sub(loaded.view.keyspace.revision()).max(0);
        let data = new_cluster(loaded, vec![me], id, Some(behind.saturating_add(restored::REVISION_BUMP)));
        restored::write(FILES, data.ok_or("the revision would overflow")?, &work, &member.join("wal"))?;
        write_record(
            &member,
            Record { generation, pending: Some(Pending::Seed { forces_new_cluster: false }) },
        )?;
        FILES.rename_durably(&member, &self.0.join(RESTORED))
    }
}

fn write_record(member: &Path, record: Record) -> Result<(), String> {
    FILES.create_dir_all(member)?;
    FILES.write(&member.join(RECORD), &serde_json::to_vec(&record).expect("a record has plain fields"))?;
    FILES.fsync_dir(member)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_records_of_the_first_format_open() {
        for (pending, expected) in [
            ("null", None),
            (r#"{"Seed":{"forces_new_cluster":true}}"#, Some(Pending::Seed { forces_new_cluster: true })),
            (r#"{"Retire":"Removed"}"#, Some(Pending::Retire(Retirement::Removed))),
            (r#"{"Retire":"Replaced"}"#, Some(Pending::Retire(Retirement::Replaced))),
        ] {
            let record: Record =
                serde_json::from_str(&format!(r#"{{"generation":2,"pending":{pending}}}"#)).unwrap();
            assert_eq!(record, Record { generation: 2, pending: expected });
        }
    }
}
