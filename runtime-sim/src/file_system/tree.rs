//! Inodes and directory entries, each in a cached and a durable version.
use crate::Rng;
use bytes::Bytes;
use detcd_driver::startup::{FileType, Metadata};
use std::{
    collections::BTreeMap,
    ffi::OsString,
    io::{self, ErrorKind},
    path::{Component, Path, PathBuf},
};

pub type Inode = usize;

pub const ROOT: Inode = 0;
/// Linux's limit on the symbolic links followed while resolving one path.
const LINKS_MAX: usize = 40;
/// The time between two changes, in nanoseconds. It is more than the resolution of real timestamps.
const TICK: u64 = 10_000_000;

#[derive(Clone)]
pub struct Node {
    pub facts: Metadata,
    /// The content of a file, or the target of a symbolic link.
    pub data: Bytes,
    synced_data: Bytes,
    pub entries: BTreeMap<String, Inode>,
    synced_entries: BTreeMap<String, Inode>,
}

/// A name in a directory.
pub type Place = (Inode, String);

/// An atomic change of names that is not durable yet.
#[derive(Clone)]
struct Change {
    names: Vec<(Place, Option<Inode>)>,
    /// The inode that loses its name.
    replaced: Option<Inode>,
    /// A power loss drops this change and keeps all others.
    is_held: bool,
}

impl Change {
    fn is_in(&self, directory: Inode) -> bool {
        self.names.iter().any(|(place, _)| place.0 == directory)
    }

    /// Whether this change can be durable only if `earlier` is: both use the same name, or this change removes a
    /// directory that `earlier` emptied. POSIX guarantees no other ordering.
    fn needs(&self, earlier: &Change) -> bool {
        earlier.names.iter().any(|(place, _)| {
            self.replaced == Some(place.0) || self.names.iter().any(|(own, _)| own == place)
        })
    }
}

/// A resolved path, whose last component may not exist.
pub struct Found {
    /// Every component of the path, from the root.
    names: Vec<Place>,
    pub inode: Option<Inode>,
}

impl Found {
    pub fn existing(&self) -> io::Result<Inode> {
        self.inode.ok_or_else(|| ErrorKind::NotFound.into())
    }

    pub fn place(&self) -> io::Result<Place> {
        self.names.last().cloned().ok_or(ErrorKind::InvalidInput.into())
    }

    pub fn path(&self) -> PathBuf {
        self.names.iter().fold(PathBuf::from("/"), |path, (_, name)| path.join(name))
    }
}

#[derive(Clone)]
pub struct Tree {
    pub nodes: Vec<Node>,
    unsynced: Vec<Change>,
    /// Caches lookups until a name changes, because start-up repeats most of them. Indexed by whether a final symbolic
    /// link is followed.
    lookups: [BTreeMap<OsString, Result<Inode, ErrorKind>>; 2],
    now: u64,
}

impl Tree {
    pub fn new() -> Tree {
        let mut tree =
            Tree { nodes: Vec::new(), unsynced: Vec::new(), lookups: Default::default(), now: TICK };
        tree.allocate(FileType::Directory, 0, Bytes::new());
        tree
    }

    /// Resolves a path from the root. Its last component need not exist; a symbolic link there is followed only with
    /// `follows`.
    pub fn find(&self, path: &Path, follows: bool) -> io::Result<Found> {
        let mut found = Found { names: Vec::new(), inode: Some(ROOT) };
        self.walk(&mut found, path, follows, 0)?;
        Ok(found)
    }

    /// The inode at a path that must exist.
    pub fn look_up(&mut self, path: &Path, follows: bool) -> io::Result<Inode> {
        if let Some(&cached) = self.lookups[usize::from(follows)].get(path.as_os_str()) {
            return Ok(cached?);
        }
        let found = self.find(path, follows).and_then(|found| found.existing()).map_err(|error| error.kind());
        self.lookups[usize::from(follows)].insert(path.into(), found);
        Ok(found?)
    }

    fn walk(&self, found: &mut Found, path: &Path, follows: bool, links: usize) -> io::Result<()> {
        let mut parts = path.components().peekable();
        while let Some(part) = parts.next() {
            let directory = self.directory(found)?;
            match part {
                Component::RootDir => *found = Found { names: Vec::new(), inode: Some(ROOT) },
                Component::CurDir | Component::Prefix(_) => {}
                Component::ParentDir => {
                    found.inode = Some(found.names.pop().map_or(ROOT, |(parent, _)| parent))
                }
                Component::Normal(name) => {
                    let name = name.to_string_lossy().into_owned();
                    let inode = self.nodes[directory].entries.get(&name).copied();
                    let link = inode.and_then(|inode| self.target(inode));
                    match link.filter(|_| follows || parts.peek().is_some()) {
                        Some(_) if links == LINKS_MAX => {
                            return Err(io::Error::other("too many symbolic links"));
                        }
                        Some(target) => self.walk(found, &target, true, links + 1)?,
                        None => {
                            found.names.push((directory, name));
                            found.inode = inode;
                        }
                    }
                }
            }
        }
        Ok(())
    }

    pub fn directory(&self, found: &Found) -> io::Result<Inode> {
        let inode = found.existing()?;
        if self.is_directory(inode) { Ok(inode) } else { Err(ErrorKind::NotADirectory.into()) }
    }

    pub fn is_directory(&self, inode: Inode) -> bool {
        self.nodes[inode].facts.kind == FileType::Directory
    }

    /// Where a symbolic link leads.
    pub fn target(&self, inode: Inode) -> Option<PathBuf> {
        let node = &self.nodes[inode];
        (node.facts.kind == FileType::Symlink)
            .then(|| String::from_utf8_lossy(&node.data).into_owned().into())
    }

    pub fn create(&mut self, found: &Found, kind: FileType, data: Bytes) -> io::Result<Inode> {
        if found.inode.is_some() {
            return Err(ErrorKind::AlreadyExists.into());
        }
        let place = found.place()?;
        let inode = self.allocate(kind, self.nodes[place.0].facts.device, data);
        self.change(vec![(place, Some(inode))], None);
        Ok(inode)
    }

    pub fn copy(&mut self, from: Inode, to: &Path, is_snapshot: bool) -> io::Result<()> {
        let Node { facts, data, entries, .. } = self.nodes[from].clone();
        let copy = self.create(&self.find(to, false)?, facts.kind, data)?;
        entries.iter().try_for_each(|(name, inode)| self.copy(*inode, &to.join(name), is_snapshot))?;
        self.nodes[copy].facts.mtime = facts.mtime;
        if is_snapshot {
            self.nodes[copy].facts.birth_time = facts.birth_time;
        }
        Ok(())
    }

    fn allocate(&mut self, kind: FileType, device: u64, data: Bytes) -> Inode {
        let (inode, len, now) = (self.nodes.len(), data.len() as u64, self.now + TICK);
        let facts = Metadata {
            kind,
            len,
            device,
            inode: inode as u64,
            birth_time: Some(now),
            mtime: now,
            ctime: now,
        };
        let (entries, synced_entries) = Default::default();
        self.nodes.push(Node { facts, synced_data: data.clone(), data, entries, synced_entries });
        inode
    }

    pub fn change(&mut self, names: Vec<(Place, Option<Inode>)>, replaced: Option<Inode>) {
        self.now += TICK;
        for ((directory, name), inode) in &names {
            set(&mut self.nodes[*directory].entries, name, *inode);
            self.nodes[*directory].facts.mtime = self.now;
            if let Some(inode) = inode {
                self.nodes[*inode].facts.ctime = self.now;
            }
        }
        self.lookups = Default::default();
        self.unsynced.push(Change { names, replaced, is_held: false });
    }

    pub fn write(&mut self, inode: Inode, data: Bytes) {
        self.now += TICK;
        let node = &mut self.nodes[inode];
        node.facts = Metadata { len: data.len() as u64, mtime: self.now, ctime: self.now, ..node.facts };
        node.data = data;
    }

    pub fn sync(&mut self, inode: Inode) {
        self.nodes[inode].synced_data = self.nodes[inode].data.clone();
        self.persist(|change| change.is_in(inode));
    }

    pub fn hold_last_change(&mut self) {
        if let Some(change) = self.unsynced.last_mut() {
            change.is_held = true;
        }
    }

    pub fn holds_change_in(&self, directory: Inode) -> bool {
        self.unsynced.iter().any(|change| change.is_held && change.is_in(directory))
    }

    pub fn listing(&self) -> Vec<(String, FileType, u64)> {
        let (mut listing, mut pending) = (Vec::new(), vec![(String::new(), ROOT)]);
        while let Some((path, inode)) = pending.pop() {
            let node = &self.nodes[inode];
            pending.extend(node.entries.iter().map(|(name, inode)| (format!("{path}/{name}"), *inode)));
            listing.push((path, node.facts.kind, node.facts.len));
        }
        listing
    }

    pub fn bytes_below(&self, inode: Inode) -> u64 {
        let node = &self.nodes[inode];
        node.entries.values().fold(node.facts.len, |sum, child| sum + self.bytes_below(*child))
    }

    pub fn sync_all(&mut self) {
        self.persist(|_| true);
        self.nodes.iter_mut().for_each(|node| node.synced_data = node.data.clone());
    }

    /// Makes the chosen changes durable, along with the changes that they depend on.
    fn persist(&mut self, mut is_chosen: impl FnMut(&Change) -> bool) {
        let mut durable: Vec<Change> = Vec::new();
        for change in std::mem::take(&mut self.unsynced).into_iter().rev() {
            if is_chosen(&change) || durable.iter().any(|later| later.needs(&change)) {
                durable.push(change);
            } else {
                self.unsynced.insert(0, change);
            }
        }
        for ((directory, name), inode) in durable.iter().rev().flat_map(|change| &change.names) {
            set(&mut self.nodes[*directory].synced_entries, name, *inode);
        }
    }

    /// Keeps a random, often empty, part of the unsynced changes.
    pub fn lose_power(&mut self, rng: &mut Rng) {
        let keeps = rng.coin();
        let holds = self.unsynced.iter().any(|change| change.is_held);
        self.persist(|change| if holds { !change.is_held } else { keeps && rng.coin() });
        self.unsynced.clear();
        self.lookups = Default::default();
        for node in &mut self.nodes {
            if keeps && node.data != node.synced_data {
                let len = node.data.len();
                node.synced_data = node.data.slice(..if rng.coin() { len } else { rng.index(len + 1) });
            }
            node.entries.clone_from(&node.synced_entries);
            node.data = node.synced_data.clone();
            node.facts.len = node.data.len() as u64;
        }
    }
}

fn set(entries: &mut BTreeMap<String, Inode>, name: &str, inode: Option<Inode>) {
    match inode {
        Some(inode) => entries.insert(name.to_owned(), inode),
        None => entries.remove(name),
    };
}
