//! Data directories that are copied, moved, restored and started in any order, drawn from a seed.
//!
//! Each of them serves exactly its own writes, or refuses to start with a command that helps and changes nothing.
//! `WAL_DIR_SEED=n` runs one seed, `WAL_DIR_SEEDS=n` more than the usual few.
use super::{lays_out_as_0_1_0, tree};
use crate::support::{Member, TempDir, alone, etcdutl, json, stdout_of};
use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

const SEEDS: u64 = 8;
const STEPS: u64 = 9;

type Content = BTreeMap<String, String>;

#[derive(Clone, Debug)]
struct Dir {
    path: PathBuf,
    log: Log,
    content: Content,
    /// False for a copy that shares its log outside with the original.
    has_log: bool,
    /// The link is that of version 0.1.0, and the directory has been copied or moved since.
    is_lost: bool,
}

#[derive(Clone, Debug, PartialEq)]
enum Log {
    /// Relative to the data directory.
    Inside(PathBuf),
    Outside(PathBuf),
}

impl Dir {
    fn log(&self) -> PathBuf {
        match &self.log {
            Log::Inside(path) => self.path.join(path),
            Log::Outside(path) => path.clone(),
        }
    }
}

/// SplitMix64.
struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % bound as u64) as usize
    }

    fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[self.below(from.len())]
    }
}

struct World {
    root: PathBuf,
    rng: Rng,
    member: Member,
    /// Runs while another data directory is tried.
    second: Member,
    dirs: Vec<Dir>,
    /// Restored logs that no member has used yet.
    free: BTreeSet<PathBuf>,
    snapshot: Option<Content>,
    made: usize,
    story: Vec<String>,
}

pub fn run(command: &str) {
    let output = Command::new("sh").args(["-c", command]).output().unwrap();
    assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Starts a member. Returns whether it serves.
fn serves(member: &mut Member, dir: &Path, flag: &str) -> bool {
    member.set("data-dir", dir.to_str().unwrap());
    member.set("wal-dir", flag);
    starts(member)
}

pub fn starts(member: &mut Member) -> bool {
    member.start();
    member.wait_outcome()
}

/// Four digits are the base64 form of three bytes.
fn content(member: &Member) -> Content {
    let (code, body) = member.http_post("/v3/kv/range", r#"{"key":"AA==","range_end":"AA=="}"#);
    assert_eq!(code, 200, "{body}");
    let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
    let kvs = json(&body)["kvs"].as_array().cloned().unwrap_or_default();
    kvs.iter().map(|kv| (text(&kv["key"]), text(&kv["value"]))).collect()
}

impl World {
    fn new(folder: &TempDir, seed: u64) -> World {
        let root = folder.path().join("dirs");
        fs::create_dir(&root).unwrap();
        let one = || {
            let mut member = alone(folder);
            member.flag("--wal-dir=");
            member
        };
        World {
            root,
            rng: Rng(seed),
            member: one(),
            second: one(),
            dirs: Vec::new(),
            free: BTreeSet::new(),
            snapshot: None,
            made: 0,
            story: Vec::new(),
        }
    }

    fn name(&mut self, kind: &str) -> PathBuf {
        self.made += 1;
        self.root.join(format!("{kind}{}", self.made))
    }

    fn tell(&mut self, what: String) {
        self.story.push(what.replace(self.root.to_str().unwrap(), ""));
    }

    /// The places of a log, as people choose them.
    fn layout(&mut self, dir: &Path) -> (Log, Option<PathBuf>) {
        let inner = *self.rng.pick(&["member/wal", "wal", "logs/fast"]);
        if self.rng.below(3) == 0 {
            let outside = self.name("log");
            return (Log::Outside(outside.clone()), Some(outside));
        }
        (Log::Inside(inner.into()), (inner != "member/wal").then(|| dir.join(inner)))
    }

    fn create(&mut self) {
        let path = self.name("data");
        let (log, flag) = self.layout(&path);
        self.tell(format!("create {} with {flag:?}", path.display()));
        let dir = Dir { path, log, content: Content::new(), has_log: true, is_lost: false };
        self.dirs.push(dir);
        let flag = flag.map_or_else(String::new, |flag| flag.display().to_string());
        self.start(self.dirs.len() - 1, &flag, true);
    }

    fn restore(&mut self) {
        let Some(content) = self.snapshot.clone() else { return self.create() };
        let path = self.name("restored");
        let (log, flag) = self.layout(&path);
        self.tell(format!("restore {} with {flag:?}", path.display()));
        let file = self.root.with_file_name("snapshot.db");
        let peer = self.member.setting("initial-advertise-peer-urls");
        let mut words = vec!["snapshot".to_owned(), "restore".to_owned(), file.display().to_string()];
        words.push(format!("--data-dir={}", path.display()));
        words.extend(flag.map(|flag| format!("--wal-dir={}", flag.display())));
        words.push("--name=m0".to_owned());
        words.push(format!("--initial-cluster=m0={peer}"));
        words.push(format!("--initial-advertise-peer-urls={peer}"));
        stdout_of(etcdutl(&words.iter().map(String::as_str).collect::<Vec<_>>()));
        if let Log::Outside(log) = &log {
            self.free.insert(log.clone());
        }
        self.dirs.push(Dir { path, log, content, has_log: true, is_lost: false });
    }

    fn copy(&mut self, from: usize) {
        let tool = *self.rng.pick(&["cp -a", "cp -r", "cp -rL", "tar"]);
        let mut dir = self.dirs[from].clone();
        dir.path = self.name("copy");
        let (old, new) = (self.dirs[from].path.display().to_string(), dir.path.display().to_string());
        self.tell(format!("{tool} {old} {new}"));
        match tool {
            "tar" => run(&format!("mkdir {new} && tar -C {old} -cf - . | tar -C {new} -xpf -")),
            // The link of a copy from version 0.1.0 can lead nowhere.
            _ if dir.is_lost => run(&format!("cp -a {old} {new}")),
            _ => run(&format!("{tool} {old} {new}")),
        }
        if tool == "cp -rL" && !dir.is_lost {
            dir.log = Log::Inside("member/wal".into());
            dir.has_log = true;
        }
        dir.has_log &= matches!(dir.log, Log::Inside(_));
        dir.is_lost |= self.is_old(from);
        self.dirs.push(dir);
    }

    /// A backup of both directories.
    fn copy_both(&mut self, from: usize) {
        let Log::Outside(log) = self.dirs[from].log.clone() else { return self.copy(from) };
        if !self.dirs[from].has_log {
            return;
        }
        let (path, wals) = (self.name("backup"), self.name("log"));
        let mut dir = Dir { path, log: Log::Outside(wals.clone()), ..self.dirs[from].clone() };
        run(&format!("cp -a {} {}", self.dirs[from].path.display(), dir.path.display()));
        run(&format!("cp -a {} {}", log.display(), wals.display()));
        self.tell(format!(
            "copy {} and {} to {} and {}",
            self.dirs[from].path.display(),
            log.display(),
            dir.path.display(),
            wals.display()
        ));
        if self.free.contains(&log) {
            self.free.insert(wals.clone());
        }
        dir.is_lost = false;
        self.dirs.push(dir);
        self.start(self.dirs.len() - 1, &wals.display().to_string(), true);
    }

    fn rename(&mut self, at: usize) {
        let path = self.name("moved");
        self.tell(format!("mv {} {}", self.dirs[at].path.display(), path.display()));
        let is_old = self.is_old(at);
        fs::rename(&self.dirs[at].path, &path).unwrap();
        self.dirs[at].is_lost |= is_old && matches!(self.dirs[at].log, Log::Inside(_));
        self.dirs[at].path = path;
    }

    fn delete(&mut self, at: usize) {
        let dir = self.dirs.remove(at);
        self.tell(format!("rm -r {}", dir.path.display()));
        fs::remove_dir_all(&dir.path).unwrap();
    }

    fn is_old(&self, at: usize) -> bool {
        let link = fs::read_link(self.dirs[at].path.join("member/wal"));
        matches!(self.dirs[at].log, Log::Inside(_)) && link.is_ok_and(|link| link.is_absolute())
    }

    fn visit(&mut self, at: usize) {
        let dir = self.dirs[at].clone();
        let log = dir.log().display().to_string();
        let (flag, is_own) = match self.rng.below(8) {
            0..=2 => (String::new(), true),
            3 => (log, true),
            4 => (format!("{log}/"), true),
            5 => (format!("{}/../{}/.", log, dir.log().file_name().unwrap().display()), true),
            6 => {
                let link = self.name("link");
                std::os::unix::fs::symlink(&log, &link).unwrap();
                (link.display().to_string(), true)
            }
            // The unit file of another member.
            _ => {
                let other = self.rng.below(self.dirs.len());
                (self.dirs[other].log().display().to_string(), self.dirs[other].log() == dir.log())
            }
        };
        let must = is_own && dir.has_log && !(dir.is_lost && flag.is_empty());
        self.start(at, &flag, must);
    }

    /// Starts a member on a directory, looks at its content and writes to it.
    fn start(&mut self, at: usize, flag: &str, must: bool) {
        let dir = self.dirs[at].clone();
        self.tell(format!("start {} with {flag:?}", dir.path.display()));
        let before = tree(&self.root);
        if !serves(&mut self.member, &dir.path, flag) {
            let log = self.member.log_text();
            let why = log.lines().last().unwrap();
            self.tell(format!("refused: {why}"));
            assert!(!must, "it does not start: {why}");
            assert!(why.contains('`') && why.contains("wal"), "the message has no command: {why}");
            assert!(tree(&self.root) == before, "a refused start has changed something");
            if !dir.has_log && flag.is_empty() {
                self.follow_advice(at, why);
            }
            return;
        }
        assert_eq!(content(&self.member), dir.content, "content");
        let is_first = self.free.remove(&dir.log());
        assert!(dir.has_log || is_first, "it uses the log of another directory");
        for other in
            self.dirs.iter_mut().filter(|other| other.log == dir.log && matches!(dir.log, Log::Outside(_)))
        {
            other.has_log = other.path == dir.path;
        }
        for _ in 0..2 {
            let (key, value) =
                (format!("{:04}", self.rng.below(5)), format!("{:04}", self.rng.below(10_000)));
            let (code, body) =
                self.member.http_post("/v3/kv/put", &format!(r#"{{"key":"{key}","value":"{value}"}}"#));
            assert_eq!(code, 200, "{body}");
            self.dirs[at].content.insert(key, value);
        }
        if self.rng.below(3) == 0 {
            let file = self.root.with_file_name("snapshot.db");
            stdout_of(self.member.etcdctl(&["snapshot", "save", file.to_str().unwrap()]));
            self.snapshot = Some(self.dirs[at].content.clone());
        }
        if self.rng.below(4) == 0 {
            self.start_beside(at);
        }
        if self.rng.below(2) == 0 {
            self.member.terminate()
        } else {
            self.member.kill()
        }
        self.dirs[at].is_lost = false;
        let after = tree(&self.root);
        let is_own = |path: &Path| path.starts_with(&dir.path) || path.starts_with(dir.log());
        for path in before.keys().chain(after.keys()).filter(|path| !is_own(path)) {
            assert!(before.get(path) == after.get(path), "{} has changed", path.display());
        }
        if self.rng.below(4) == 0 {
            self.tell(format!("{} is as version 0.1.0 leaves it", dir.path.display()));
            lays_out_as_0_1_0(&dir.path);
        }
    }

    /// Starts a copy of a directory whose member runs.
    fn start_beside(&mut self, original: usize) {
        let dir = &self.dirs[original];
        let path = self.root.with_file_name("beside");
        run(&format!("cp -a {} {}", dir.path.display(), path.display()));
        let is_served = serves(&mut self.second, &path, "");
        assert_eq!(is_served, matches!(dir.log, Log::Inside(_)), "a copy beside its running original");
        if is_served {
            assert_eq!(content(&self.second), dir.content, "content beside the original");
            self.second.kill();
        }
        fs::remove_dir_all(path).unwrap();
    }

    /// Runs the command of a message, which gives the copy a log of its own.
    fn follow_advice(&mut self, at: usize, why: &str) {
        let dir = self.dirs[at].clone();
        let owner = self.dirs.iter().find(|other| other.log == dir.log && other.has_log);
        let Some(owner) = owner.cloned() else { return };
        let command = why.split('`').find(|part| part.starts_with("rm -f ")).expect("a command");
        run(command);
        self.tell(command.to_owned());
        // The log has the later writes of the original, too.
        let log = Log::Inside("member/wal".into());
        self.dirs[at] = Dir { log, content: owner.content, has_log: true, is_lost: false, ..dir };
        self.start(at, "", true);
    }

    fn step(&mut self) {
        if self.dirs.is_empty() {
            return self.create();
        }
        let at = self.rng.below(self.dirs.len());
        match self.rng.below(12) {
            0 => self.create(),
            1 => self.restore(),
            2..=4 => self.copy(at),
            5 => self.copy_both(at),
            6 => self.rename(at),
            7 => self.delete(at),
            _ => self.visit(at),
        }
    }
}

#[test]
fn each_directory_serves_its_own_writes_or_refuses() {
    let number = |name| env::var(name).ok().map(|value| value.parse::<u64>().expect("a number"));
    let seeds = match number("WAL_DIR_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("WAL_DIR_SEEDS").unwrap_or(SEEDS),
    };
    for seed in seeds {
        let folder = TempDir::new(&format!("wal-dir-{seed}"));
        let mut world = World::new(&folder, seed);
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            (0..STEPS).for_each(|_| world.step());
            (0..world.dirs.len()).for_each(|at| world.visit(at));
        }));
        assert!(result.is_ok(), "WAL_DIR_SEED={seed} repeats this:\n{}", world.story.join("\n"));
    }
}
