//! Runs the member that ships on the files that a start has prepared, in a world of its own, and writes its files back.
use super::server::{FOLDERS, TOUCHED, files};
use bytes::Bytes;
use detcd_core::Config;
use detcd_driver::startup::{FileSystem as _, FileType, OpenMode};
use detcd_proto::etcdserverpb::PutRequest;
use detcd_runtime_sim::{
    Keep, Nodes, Setup, WorldHandle, clock::Clock, file_system::MemoryFileSystem, links::Weather,
    perform_tasks,
};
use detcd_testkit::origin::{InitialStore, initial};
use std::{collections::BTreeMap, path::Path};

/// Each run writes this key once.
const KEY: &str = "start-up";
const POLL_NS: u64 = 20_000_000;
const POLLS: usize = 500;

/// Files by their names below the data directory.
pub type Content = BTreeMap<String, Bytes>;

#[derive(Clone)]
struct Run {
    /// The keys before this run's write, and the writes of earlier runs.
    found: (InitialStore, i64),
    after: Content,
}

pub struct Members {
    config: Config,
    /// Whether a run ends with a clean stop.
    stops: bool,
    /// Most failures lead to the same files in the end.
    runs: Vec<((Content, bool), Run)>,
}

impl Members {
    pub fn new(config: Config, stops: bool) -> Members {
        Members { config, stops, runs: Vec::new() }
    }

    /// Returns the keys that the member serves, and how many earlier runs have left their write.
    pub fn run(
        &mut self,
        system: &MemoryFileSystem,
        data_dir: &Path,
        forces: bool,
    ) -> Result<(InitialStore, i64), String> {
        let given = (content(system, data_dir), forces);
        let run = match self.runs.iter().find(|(known, _)| *known == given) {
            Some((_, run)) => run.clone(),
            None => {
                let (config, files, stops) = (
                    Config { force_new_cluster: forces, ..self.config.clone() },
                    given.0.clone(),
                    self.stops,
                );
                let run = perform_tasks(0, move || simulate(config, files, stops))??;
                self.runs.push((given.clone(), run.clone()));
                run
            }
        };
        write_back(system, data_dir, &given.0, &run.after)?;
        Ok(run.found)
    }
}

/// The files of the member in a data directory.
pub fn content(system: &MemoryFileSystem, data_dir: &Path) -> Content {
    let mut found = Content::new();
    for folder in FOLDERS {
        for name in system.list(&data_dir.join(folder)).unwrap_or_default() {
            let name = format!("{folder}/{name}");
            let path = data_dir.join(&name);
            if system.stat(&path).is_ok_and(|facts| facts.kind == FileType::File)
                && !name.contains("owner.json")
                && !name.ends_with(TOUCHED)
            {
                found.insert(name, system.content(&path).expect("a listed file"));
            }
        }
    }
    found
}

/// Syncs only what the member does, so that a name that start-up has not synced can still be lost.
fn write_back(
    system: &MemoryFileSystem,
    data_dir: &Path,
    before: &Content,
    after: &Content,
) -> Result<(), String> {
    let fs = files(system);
    for folder in FOLDERS {
        let is_inside = |name: &&String| name.starts_with(folder);
        let written: Vec<_> = after
            .iter()
            .filter(|(name, bytes)| is_inside(name) && before.get(*name) != Some(bytes))
            .collect();
        for name in before.keys().filter(is_inside).filter(|name| !after.contains_key(*name)) {
            fs.remove_file(&data_dir.join(name))?;
        }
        if !written.is_empty() {
            if !fs.is_dir(data_dir.join(folder)) {
                fs.create_dir_all(&data_dir.join(folder))?;
            }
            for (name, bytes) in written {
                let path = data_dir.join(name);
                // A segment that grows keeps its birth time, by which a start recognizes copies.
                match before
                    .get(name)
                    .filter(|_| name.ends_with(".wal"))
                    .and_then(|old| bytes.strip_prefix(&old[..]))
                {
                    Some(tail) => fs
                        .open(&path, OpenMode::Append)
                        .and_then(|mut file| file.append(tail).and_then(|()| file.sync()))
                        .map_err(|error| error.to_string())?,
                    None => fs.write(&path, bytes)?,
                }
            }
            fs.fsync_dir(&data_dir.join(folder))?;
        }
    }
    fs.fsync_dir(&data_dir.join("member"))?;
    fs.fsync_dir(data_dir)
}

async fn simulate(config: Config, files: Content, stops: bool) -> Result<Run, String> {
    let (members, clocks) = (vec![config.me.id], vec![Clock::TRUE]);
    let handle = WorldHandle::new(Setup {
        seed: 0,
        members,
        clocks,
        weather: Weather::FINE,
        keep: Keep::Text,
        budget: 100_000,
    });
    let nodes = Nodes::new(1);
    handle.enter(|world| {
        nodes.boot_with(world, move |_| config.clone());
        world.replace_files(0, files.into_iter().map(|(name, bytes)| (name, bytes.into())).collect());
        world.start(0);
    });
    let found = serve(&handle, &nodes, stops).await;
    let (after, text) = handle.enter(|world| (world.disk(0).files(), world.take_text().unwrap_or_default()));
    nodes.clear();
    handle.end().await;
    let last =
        text.lines().rev().find(|line| line.contains("halt")).or(text.lines().last()).unwrap_or_default();
    let found =
        found.ok_or_else(|| format!("the member does not serve as the only member: {}", last.trim()))?;
    Ok(Run { found, after: after.into_iter().map(|(name, bytes)| (name, bytes.into())).collect() })
}

async fn serve(handle: &WorldHandle, nodes: &Nodes, stops: bool) -> Option<(InitialStore, i64)> {
    let (node, _) =
        until(handle, || nodes.get(handle, 0).filter(|(node, _)| node.latest().raft_status.is_published))
            .await?;
    let mut found = initial(&node.latest().view);
    // A restore keeps its skipped revision in a record without a key.
    found.pairs.retain(|pair| !pair.key.is_empty());
    let writes = found.pairs.extract_if(.., |pair| pair.key == KEY.as_bytes()).map(|pair| pair.version).sum();
    node.put(PutRequest { key: KEY.into(), ..PutRequest::default() }).await.ok()?;
    matches!(&node.latest().view.members[..], [me] if !me.is_learner).then_some(())?;
    if stops {
        handle.enter(|world| world.stop(0));
        until(handle, || handle.enter(|world| !world.is_up(0)).then_some(())).await?;
    }
    Some((found, writes))
}

async fn until<T>(handle: &WorldHandle, poll: impl Fn() -> Option<T>) -> Option<T> {
    for _ in 0..POLLS {
        handle.sleep(POLL_NS).await;
        if let Some(found) = poll() {
            return Some(found);
        }
    }
    None
}
