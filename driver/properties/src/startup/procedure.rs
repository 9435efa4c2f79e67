//! The procedures of a start, and the machine on which one begins.
use super::{
    host::{SimHost, WALL_MS},
    member::{Content, content},
    server::{self, FOLDERS, files},
};
use detcd_archive::{ChainId, ChainName, Link, Memory, Packing, Store};
use detcd_core::{
    ClusterId, Config, Member, Span, View,
    checkpoint::{LoadedState, LogPosition, MemberFiles, new_cluster},
};
use detcd_driver::startup::{ArchiveRestore, FileSystem as _, Flags, ForceMode, restored};
use detcd_runtime_sim::{
    Rng,
    file_system::{Features, MemoryFileSystem},
    founder,
};
use detcd_testkit::origin::{InitialStore, StoppedEtcd, initial, plan::Past};
use std::{fmt, path::Path, sync::Arc};

pub const DATA_DIR: &str = "/data/m1";
/// A second device.
const VOLUME: &str = "/volume";
pub const FEATURES: Features = Features { exchange: true, flock: true, birth_times: true };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Procedure {
    FirstStart,
    Import,
    SnapshotRestore,
    ArchiveRestore,
    /// One of three members is left.
    ForceNewCluster,
}

impl Procedure {
    pub const ALL: [Procedure; 5] =
        [Self::FirstStart, Self::Import, Self::SnapshotRestore, Self::ArchiveRestore, Self::ForceNewCluster];

    pub fn counted(self) -> &'static str {
        match self {
            Procedure::FirstStart => "start-up: first start",
            Procedure::Import => "start-up: import in place",
            Procedure::SnapshotRestore => "start-up: snapshot restore",
            Procedure::ArchiveRestore => "start-up: restore from the archive",
            Procedure::ForceNewCluster => "start-up: forced cluster",
        }
    }
}

pub struct Setup {
    pub procedure: Procedure,
    pub system: MemoryFileSystem,
    pub features: Features,
    pub wal_dir: Option<&'static str>,
    /// Whether etcd's `member/snap` and `member/wal` are symbolic links.
    pub has_links: bool,
    /// Whether detcd ran here before etcd did, and left its symlink, owner file and marker.
    pub is_reimport: bool,
    pub force: ForceMode,
    pub archive: Option<ArchiveRestore>,
    pub config: Config,
    /// The keys that the member must serve.
    pub expected: InitialStore,
    /// The state in the snapshot or the archive.
    pub view: View,
    pub position: LogPosition,
    /// The files of etcd.
    original: Content,
}

impl Setup {
    pub fn draw(procedure: Procedure, rng: &mut Rng) -> Setup {
        let founders: Vec<Member> =
            (0..if procedure == Procedure::ForceNewCluster { 3 } else { 1 }).map(founder).collect();
        let cluster = ClusterId::from_members(founders.iter().map(|member| member.id));
        let config = Config::new(founders[0].clone(), cluster, founders.clone());
        let past =
            Past { seed: rng.u64(), members: 1, requests: rng.between(5, 30), keys: 8, has_users: false };
        let etcd = StoppedEtcd::draw(past, &founders, &config, rng);
        let has_etcd = matches!(procedure, Procedure::Import | Procedure::ForceNewCluster);
        let features =
            Features { exchange: rng.coin(), flock: has_etcd || rng.coin(), birth_times: rng.permille(650) };
        let mut setup = Setup {
            procedure,
            system: MemoryFileSystem::new(features),
            features,
            wal_dir: *rng.pick(&[None, None, Some("/volume/wal"), Some("/volume/wal"), Some("/data/m1/wal")]),
            has_links: has_etcd && rng.permille(400),
            is_reimport: has_etcd && rng.coin(),
            force: if procedure == Procedure::ForceNewCluster || rng.permille(250) {
                ForceMode::Once
            } else {
                ForceMode::Never
            },
            archive: None,
            config,
            expected: initial(&etcd.view),
            view: etcd.view,
            position: etcd.position,
            original: Content::new(),
        };
        match procedure {
            Procedure::FirstStart => setup.expected = InitialStore::default(),
            Procedure::SnapshotRestore => setup.expected.revision += restored::REVISION_BUMP,
            Procedure::ArchiveRestore => {
                let store = setup.full_copy(WALL_MS - rng.pick(&[10, 60_000]));
                setup.archive = Some(setup.restore_from(store));
            }
            Procedure::Import | Procedure::ForceNewCluster => setup.original = etcd.files,
        }
        setup.lay_out().expect("a new file system has space");
        setup
    }

    /// The same setup on a file system that cannot lock.
    #[cfg(test)]
    pub fn without_flock(self) -> Setup {
        let setup =
            Setup { system: MemoryFileSystem::new(Features { flock: false, ..self.features }), ..self };
        setup.lay_out().unwrap();
        setup
    }

    fn lay_out(&self) -> Result<(), String> {
        let (fs, data_dir) = (files(&self.system), Path::new(DATA_DIR));
        self.system.mount(Path::new(VOLUME)).map_err(|error| error.to_string())?;
        if self.is_reimport {
            let force = if self.procedure == Procedure::Import { self.force } else { ForceMode::Never };
            server::admit(&self.system, fs, &SimHost::default(), Flags { force, ..self.flags() })?;
        }
        for (name, bytes) in &self.original {
            let (folder, name) = name.rsplit_once('/').expect("a file in a folder");
            let link = data_dir.join(folder);
            let place = match self.wal_dir.filter(|_| folder == FOLDERS[1]) {
                Some(wal_dir) => wal_dir.into(),
                None if self.has_links => {
                    let target = if folder == FOLDERS[0] { "../snapshots" } else { "../../../volume/linked" };
                    fs.create_dir_all(&data_dir.join("member"))?;
                    fs.create_dir_all(&data_dir.join("member").join(target))?;
                    // The first file of the folder has made it.
                    fs.symlink(Path::new(target), &link).ok();
                    link
                }
                None => link,
            };
            fs.create_dir_all(&place)?;
            fs.write(&place.join(name), bytes)?;
        }
        self.system.sync_all();
        Ok(())
    }

    /// An archive with one full copy of this time.
    pub fn full_copy(&self, time: u64) -> Memory {
        let (store, me) = (Memory::default(), &self.config.me);
        let chain = ChainName { cluster: self.config.cluster_id, id: ChainId { time, salt: 0 } };
        let state = (self.view.clone(), &self.position);
        store.objects().extend(Packing::new(chain, state, time, Link::default(), (me.id, 0), usize::MAX));
        store
    }

    pub fn restore_from(&self, store: impl Store + 'static) -> ArchiveRestore {
        ArchiveRestore {
            store: Arc::new(store),
            location: "/archive".into(),
            interval: Span::secs(1),
            must_exist: false,
            members: Ok(self.new_members()),
        }
    }

    fn new_members(&self) -> Vec<Member> {
        vec![Member { client_urls: Vec::new(), ..self.config.me.clone() }]
    }

    /// The files that `etcdutl snapshot restore` writes.
    pub fn restored(&self) -> MemberFiles {
        let loaded = LoadedState {
            view: self.view.clone(),
            log_position: LogPosition::default(),
            storage_version: None,
        };
        new_cluster(loaded, self.new_members(), self.config.me.id, Some(restored::REVISION_BUMP))
            .expect("there are revisions left")
    }

    pub fn imports_symlinks(&self) -> bool {
        !self.original.is_empty() && (self.wal_dir.is_some() || self.has_links)
    }

    pub fn complications(&self) -> usize {
        let has_volume = self.wal_dir.is_some_and(|dir| dir.starts_with(VOLUME));
        [has_volume, self.has_links, self.is_reimport, !self.features.birth_times]
            .map(usize::from)
            .iter()
            .sum()
    }

    pub fn flags(&self) -> Flags<'_> {
        Flags {
            archive_restore: self.archive.as_ref(),
            force: self.force,
            ..server::flags(DATA_DIR, self.wal_dir)
        }
    }

    /// Log messages, and whether the first start has to write each.
    pub fn announcements(&self) -> [(&'static str, bool); 7] {
        let (imports, has_flag) = (!self.original.is_empty(), self.wal_dir.is_some());
        let links = imports && !self.is_reimport || self.procedure == Procedure::FirstStart;
        [
            ("importing etcd data", imports),
            ("imported etcd data", imports),
            ("kept the original files", imports),
            ("kept the original log", imports && has_flag),
            ("linked the dedicated WAL", has_flag && links),
            ("restored this member", self.archive.is_some()),
            ("cannot lock this file", !self.features.flock && self.procedure != Procedure::FirstStart),
        ]
    }

    /// `writes`: the writes of earlier starts that the member has, of `served`.
    pub fn judge(&self, found: &InitialStore, writes: i64, served: i64) -> Result<(), String> {
        let expected = &self.expected;
        if writes < served {
            return Err(format!("the member has {writes} of {served} acknowledged writes"));
        }
        // A restore from the archive skips revisions by the clock.
        let skips = self.procedure == Procedure::ArchiveRestore;
        let revision = found.revision - writes;
        let is_right = if skips {
            revision > expected.revision + restored::REVISION_BUMP
        } else {
            revision == expected.revision
        };
        if found.pairs != expected.pairs || !is_right {
            let (keys, wanted) = (found.pairs.len(), expected.pairs.len());
            return Err(format!(
                "the member serves {keys} keys at revision {revision}, not {wanted} at {}",
                expected.revision
            ));
        }
        Ok(())
    }

    pub fn check_backup(&self, system: &MemoryFileSystem, data_dir: &Path) -> Result<(), String> {
        let backup = data_dir.join("before-import");
        ensure!(
            content(system, &backup) == self.original,
            "{} does not have the files of etcd",
            backup.display()
        );
        Ok(())
    }

    /// Checks that etcd's files are where the log says, and that no temporary folder is left.
    pub fn check_leftovers(&self, system: &MemoryFileSystem) -> Result<(), String> {
        self.check_backup(system, DATA_DIR.as_ref())?;
        let folders = [DATA_DIR, "/data/m1/member", self.wal_dir.unwrap_or(DATA_DIR)];
        let mut names =
            folders.into_iter().flat_map(|folder| system.list(Path::new(folder)).unwrap_or_default());
        let temporary =
            ["import.tmp", "import.old", "import.new", "restore.tmp", "importing", "before-import.2"];
        names
            .find(|name| temporary.contains(&name.as_str()))
            .map_or(Ok(()), |name| Err(format!("{name} is left over")))
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.procedure.counted().trim_start_matches("start-up: "))?;
        self.wal_dir.map_or(Ok(()), |wal_dir| write!(f, ", --wal-dir {wal_dir}"))?;
        let details = [
            (self.force == ForceMode::Once, "--force-new-cluster-once"),
            (self.is_reimport, "after a rollback to etcd"),
            (self.has_links, "linked folders"),
            (!self.features.exchange, "no RENAME_EXCHANGE"),
            (!self.features.flock, "no flock"),
            (!self.features.birth_times, "no birth times"),
        ];
        details.into_iter().filter(|(is, _)| *is).try_for_each(|(_, detail)| write!(f, ", {detail}"))
    }
}
