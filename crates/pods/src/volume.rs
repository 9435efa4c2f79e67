//! A pod's data directory.
//!
//! A running member only records what is to happen to its data. The next start does it, so a crash repeats the step.
use crate::{Origin, Position, State, UrlTemplate};
use detcd_core::{
    Line, Member,
    checkpoint::{LoadedState, new_cluster, snap},
};
use detcd_driver::{
    Level,
    startup::{Files, OpenMode, import, restored, text::format_path_error},
};
use detcd_proto::etcdserverpb::Metadata;
use serde::{Deserialize, Serialize};
use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
};

/// Inside a member's directory, so that a rename moves the data and its record together.
const RECORD: &str = "pod.json";
pub const MEMBER: &str = "member";
pub const REPLACED: &str = "member.replaced";
const REMOVED: &str = "member.removed";
/// A complete restored directory. It takes the place of [`MEMBER`] once its record has nothing pending.
const RESTORED: &str = "member.restored";
const WORK: &str = "upload.tmp";
const UPLOAD: &str = "upload.tmp/snapshot.db";
const DRAFT: &str = "upload.tmp/member";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub generation: u64,
    pub pending: Option<Pending>,
    #[serde(default)]
    pub origin: Origin,
    /// The peer URL of the pod that has written the data.
    pub url: Option<String>,
    /// A pod that has a younger cluster. It counts while it is silent, too.
    pub yields_to: Option<u8>,
    /// The generation in the spec when the data was given up.
    #[serde(default)]
    pub replaced_by: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pending {
    /// The data is the first of its generation, and has not served yet. Only the first format sets the field, for a survivor.
    Seed {
        forces_new_cluster: bool,
    },
    /// The member has stopped to become the source of a restore.
    Survive,
    Retire(Retirement),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Retirement {
    /// The cluster has removed the member, and has all its data.
    Removed,
    /// A restore or another cluster has taken the place of the data.
    Replaced,
}

pub struct Volume<'a> {
    pub fs: Files<'a>,
    pub root: &'a Path,
}

impl Volume<'_> {
    fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), String> {
        self.fs.rename_durably(&self.path(from), &self.path(to))
    }

    /// Completes a recorded retirement or restore. `None` if the pod has no data afterwards.
    pub fn open(&self, urls: &UrlTemplate, ordinal: u8) -> Result<Option<(State, Record)>, String> {
        // A killed process may have left a rename in the cache only.
        let directories = [self.root.to_owned(), self.path(MEMBER), self.path(RESTORED)];
        directories
            .iter()
            .filter(|path| self.fs.exists(path))
            .try_for_each(|path| self.fs.fsync_dir(path))?;
        self.discard_work()?;
        if let Some(record) = self.read(MEMBER)? {
            match record.pending {
                Some(Pending::Retire(retirement)) => self.move_aside(retirement)?,
                // The first format has a seed here.
                Some(Pending::Seed { forces_new_cluster: true }) => {
                    let generation = record.generation.saturating_sub(1);
                    self.write(&Record { generation, pending: Some(Pending::Survive), ..record })?;
                }
                Some(Pending::Seed { .. }) if !self.fs.exists(self.path(RESTORED)) => {
                    self.rename(MEMBER, RESTORED)?
                }
                _ => {}
            }
        }
        let is_own = |urls_of_member: &[String]| urls.ordinal(urls_of_member) == Some(ordinal);
        match self.read(RESTORED)? {
            Some(Record { pending: None, .. }) => {
                if self.read(MEMBER)?.is_some() {
                    self.move_aside(Retirement::Replaced)?;
                }
                self.fs.remove_all(&self.path(MEMBER))?;
                self.rename(RESTORED, MEMBER)?;
            }
            Some(seed) if seed.url.is_none() || is_own(seed.url.as_slice()) => {
                return Ok(Some((State::Seed, seed)));
            }
            Some(_) => self.discard_seed()?,
            None => {}
        }
        let Some(record) = self.read(MEMBER)? else { return Ok(None) };
        let survives = record.pending == Some(Pending::Survive);
        let is_known = is_own(record.url.as_slice())
            || record.url.is_none()
                && self.checkpointed_members().iter().any(|member| is_own(&member.peer_urls));
        if is_known && !survives {
            return Ok(Some((State::Starting, record)));
        }
        let (state, owner) = match self.load(MEMBER) {
            Ok(loaded) => loaded,
            // The member's own start explains the damage.
            Err(_) if is_known || record.url.is_none() => return Ok(Some((State::Starting, record))),
            Err(_) => return Ok(Some((State::Foreign(Position::default()), record))),
        };
        let members = &state.view.members;
        let is_foreign = match members.iter().find(|member| member.id.0 == owner.node_id) {
            _ if is_known => false,
            // `etcdctl member update` may have moved the member here.
            Some(me) => !is_own(&me.peer_urls),
            None if record.url.is_some() => true,
            None => {
                !members.is_empty() && members.iter().all(|member| urls.ordinal(&member.peer_urls).is_none())
            }
        };
        let position = Position { cluster: owner.cluster_id, revision: state.view.keyspace.revision() };
        let state = match (is_foreign, survives) {
            (true, _) => State::Foreign(position),
            (_, true) => State::Stopped(position),
            _ => State::Starting,
        };
        Ok(Some((state, record)))
    }

    /// The members in the newest `.snap` file, which is far quicker to read than the state.
    fn checkpointed_members(&self) -> Vec<Member> {
        let directory = self.path(snap::SNAP_DIR);
        let read = || {
            let name = self
                .fs
                .list_sorted(&directory)
                .ok()?
                .into_iter()
                .rfind(|name| snap::parse_name(name).is_some())?;
            snap::decode_v2_store(&snap::decode(&self.fs.read(directory.join(name)).ok()?).ok()?.data?)
        };
        read().map_or_else(Vec::new, |membership| membership.members)
    }

    /// A state without a WAL counts as data, so that the member's own start explains the damage.
    fn read(&self, member: &str) -> Result<Option<Record>, String> {
        let [path, snap_dir, wal_dir] = [RECORD, "snap", "wal"].map(|name| self.path(member).join(name));
        let is_state = |name: &String| self.fs.metadata(snap_dir.join(name)).is_ok_and(|file| file.len > 0);
        if !self.fs.has_wal(&wal_dir)? && !self.fs.list_sorted_or_empty(&snap_dir)?.iter().any(is_state) {
            return Ok(None);
        }
        match self.fs.read(&path) {
            Ok(json) => serde_json::from_slice(&json)
                .map(Some)
                .map_err(|error| format!("{}: {error}", path.display())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Some(Record::default())),
            Err(error) => Err(format_path_error("read", &path, &error)),
        }
    }

    pub fn write(&self, record: &Record) -> Result<(), String> {
        self.write_in(MEMBER, record)
    }

    fn write_in(&self, member: &str, record: &Record) -> Result<(), String> {
        let member = self.path(member);
        self.fs.create_dir_all(&member)?;
        self.fs
            .write(&member.join(RECORD), &serde_json::to_vec(record).expect("a record has plain fields"))?;
        self.fs.fsync_dir(&member)
    }

    fn move_aside(&self, retirement: Retirement) -> Result<(), String> {
        let name = if retirement == Retirement::Replaced { REPLACED } else { REMOVED };
        if name == REPLACED && self.fs.exists(self.path(name)) {
            // A second attempt at a restore must not cost the data from before the first attempt.
            self.fs.remove_all(&self.path("member.replaced.1"))?;
            self.rename(name, "member.replaced.1")?;
        }
        self.fs.remove_all(&self.path(name))?;
        self.rename(MEMBER, name)?;
        let line =
            Line::new("moved this pod's former data aside").with_text("path", self.path(name).display());
        self.fs.log(Level::Warn, line);
        Ok(())
    }

    pub fn empty_state(&self, candidate: u64) -> State {
        State::Empty {
            candidate,
            has_retired_data: [REMOVED, REPLACED].into_iter().any(|name| self.fs.exists(self.path(name))),
            // Damage in former data must not keep the pod from joining.
            replaced_by: self.read(REPLACED).ok().flatten().map_or(0, |record| record.replaced_by),
        }
    }

    /// For a pod that is a voter again, and so has newer data of the same cluster.
    pub fn discard_removed(&self) -> Result<(), String> {
        self.fs.remove_all(&self.path(REMOVED))
    }

    pub fn discard_work(&self) -> Result<(), String> {
        self.fs.remove_all(&self.path(WORK))
    }

    /// Pieces must come in order.
    pub fn upload(&self, offset: u64, bytes: &[u8]) -> Result<(), String> {
        self.fs.create_dir_all(&self.path(WORK))?;
        let file =
            self.fs.open(&self.path(UPLOAD), if offset == 0 { OpenMode::Truncate } else { OpenMode::Append });
        file.and_then(|mut file| file.append(bytes))
            .map_err(|error| format_path_error("write", &self.path(UPLOAD), &error))
    }

    pub fn load_upload(&self) -> Result<LoadedState, String> {
        self.fs
            .check_digest(&self.path(UPLOAD))
            .map_err(|reason| format!("the uploaded snapshot does not match its checksum: {reason}"))?;
        self.fs.load(&self.path(UPLOAD))
    }

    /// The state in a member's directory, and its IDs.
    pub fn load(&self, member: &str) -> Result<(LoadedState, Metadata), String> {
        import::last_state(self.fs, &self.path(member).join("snap"), &self.path(member).join("wal"))
            .map_err(|reason| format!("cannot read {member} ({reason}): name another source"))
    }

    /// Writes the data of `me`, the only member of a new cluster that begins at `revision`.
    pub fn draft(
        &self,
        state: LoadedState,
        me: Member,
        revision: i64,
        record: &Record,
    ) -> Result<(), String> {
        let (id, bump) = (me.id, revision - state.view.keyspace.revision());
        let data = new_cluster(state, vec![me], id, Some(bump)).ok_or("the revision would overflow")?;
        self.fs.remove_all(&self.path(DRAFT))?;
        restored::write(self.fs, data, &self.path(WORK), &self.path(DRAFT).join("wal"))?;
        self.write_in(DRAFT, record)
    }

    /// Makes the draft the pod's seed. The member's data stays in place.
    pub fn publish_draft(&self) -> Result<(), String> {
        self.discard_seed()?;
        self.rename(DRAFT, RESTORED)
    }

    pub fn discard_seed(&self) -> Result<(), String> {
        if self.fs.exists(self.path(RESTORED)) {
            // A removal is not atomic.
            self.fs.create_dir_all(&self.path(WORK))?;
            self.rename(RESTORED, "upload.tmp/seed")?;
        }
        self.fs.remove_all(&self.path("upload.tmp/seed"))
    }

    /// Lets the next [`Volume::open`] put the seed in the member's place.
    pub fn commit_seed(&self, seed: Record) -> Result<(), String> {
        self.write_in(RESTORED, &Record { pending: None, ..seed })
    }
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
            assert_eq!(record, Record { generation: 2, pending: expected, ..Record::default() });
        }
    }

    #[test]
    fn a_record_of_the_second_format_opens() {
        let json = r#"{"generation":2,"pending":"Survive","origin":{"founded_at":5,"spent":3},"url":"http://e-1:1","yields_to":0}"#;
        let (origin, url) = (Origin { founded_at: 5, spent: 3 }, Some("http://e-1:1".to_owned()));
        let record = Record {
            generation: 2,
            pending: Some(Pending::Survive),
            origin,
            url,
            yields_to: Some(0),
            replaced_by: 0,
        };
        assert_eq!(serde_json::from_str::<Record>(json).unwrap(), record);
        let json = json.replace(r#""url""#, r#""replaced_by":4,"url""#);
        assert_eq!(serde_json::from_str::<Record>(&json).unwrap(), Record { replaced_by: 4, ..record });
    }
}
