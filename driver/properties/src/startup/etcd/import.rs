//! The data directory of a stopped etcd is imported by `etcdutl import` and in place.
use super::{
    super::{
        Context,
        errors::{self, Trace},
        host::{SimHost, versions},
        member::{Content, Members, content},
        procedure::DATA_DIR,
        refused_if,
        server::{self, Log, files},
    },
    bolt::Buckets,
    source::{CLUSTER, Flaw, Shape, Source},
};
use detcd_core::{Config, MemoryBudget, checkpoint::snap};
use detcd_driver::startup::{Files, Flags, ForceMode, import};
use detcd_jepsen_like::history::messages;
use detcd_proto::raftpb::HardState;
use detcd_runtime_sim::{Rng, file_system::MemoryFileSystem, founder};
use detcd_testkit::property::same;
use std::path::Path;

const TARGET: &str = "/data/imported";

pub fn play(context: &mut Context) -> Result<(), String> {
    let source = Source::draw(&mut context.rng)?;
    let version = if source.history.is_legacy { "3.4" } else { "3.6" };
    source.check(context).map_err(|why| format!("etcd {version}, {:?}: {why}", source.shape))
}

impl Source {
    /// A part of the error if the files do not determine the committed state.
    fn refusal(&self) -> Option<&'static str> {
        let Shape { flaw, snapshot, backend, is_purged, is_snap_intact, .. } = self.shape;
        let base = self.shape.base();
        Some(match flaw {
            Flaw::NoFlock => "cannot lock",
            Flaw::CorruptWal | Flaw::CorruptRecord => ".wal",
            Flaw::TruncatedBackend => "db: bolt: page",
            _ if is_purged && base < snapshot => " at entry ",
            Flaw::LostTail => "the log ends at entry",
            Flaw::NoIndex => "does not say which log entries",
            _ if self.history.is_legacy && base == backend && is_purged && !is_snap_intact => {
                if base == snapshot { "missing term" } else { "who the members were" }
            }
            Flaw::UnknownEntry => "cannot be carried out",
            Flaw::ForeignWal => "is not in its own cluster",
            _ => return None,
        })
    }

    fn check(&self, context: &mut Context) -> Result<(), String> {
        let (system, log) = (self.system.fork(), Log::default());
        let result = run_tool(Files { log: &log.sink(), ..files(&system) });
        let trace = Trace::of(&system);
        let imported = refused_if(result, self.refusal())?.map(|()| content(&system, TARGET.as_ref()));
        context.count(if imported.is_some() { "import: accepted" } else { "import: refused" });
        if let Some(imported) = &imported {
            system.lose_power(&mut context.rng);
            self.check_result(&system)?;
            self.check_warnings(&log)?;
            self.check_faulty_disk(imported, &trace, &mut context.rng)?;
            if self.shape.commit == 0 || context.rng.permille(400) {
                context.count("import: forced cluster");
                self.check_forced(&system)?;
            }
        }
        self.check_in_place(imported, &mut context.rng).map_err(|why| format!("in place: {why}"))
    }

    fn check_faulty_disk(&self, imported: &Content, trace: &Trace, rng: &mut Rng) -> Result<(), String> {
        let (system, size) =
            (self.system.fork(), imported.values().map(|file| file.len() as u64).sum::<u64>());
        let run = || run_tool(files(&system));
        let written = || system.reliably(|| content(&system, TARGET.as_ref()));
        match rng.below(5) {
            0 if self.shape.commit > 0 => {
                // The import's estimate omits the few bytes of checksums.
                system.set_free_bytes(size - 100);
                refused_if(run(), Some("no space left"))?;
                ensure!(written().is_empty(), "an import that does not fit writes files");
            }
            1 | 2 => {
                system.fail_call(trace.vital_errors(None, rng).next().ok_or("nothing is written")?);
                refused_if(run(), Some("input/output error"))?;
                let is_whole = written().iter().all(|(name, bytes)| imported.get(name) == Some(bytes));
                ensure!(is_whole, "a partial file is left after EIO at {:?}", system.failed());
            }
            _ => {
                system.fail_call(errors::in_any(&trace.calls, rng));
                system.set_free_bytes(size);
                let is_right = run().map_or_else(|_| system.failed().is_some(), |()| written() == *imported);
                ensure!(is_right, "the result differs after EIO at {:?}", system.failed());
            }
        }
        Ok(())
    }

    /// A memory budget, and whether a member with the imported state would raise NOSPACE under it.
    fn draw_budget(&self, rng: &mut Rng) -> Result<(MemoryBudget, bool), String> {
        let (state, is_short) = if self.shape.flaw == Flaw::None && self.shape.backend == self.shape.commit {
            let view = files(&self.system).load(&Path::new(DATA_DIR).join("member/snap/db"))?.view;
            let peak = MemoryBudget::peak_state_bytes(view.heap_usage());
            *rng.pick(&[(peak, true), (peak + 1, false), (peak + 1, false)])
        } else if rng.permille(50) {
            (0, true)
        } else {
            (1 << 29, false)
        };
        Ok((MemoryBudget { state, ..MemoryBudget::from_limit(1 << 30) }, is_short))
    }

    fn check_result(&self, system: &MemoryFileSystem) -> Result<(), String> {
        let (fs, member, commit) = (files(system), Path::new(TARGET).join("member"), self.shape.commit);
        let wal = fs.replay_wal(&member.join("wal"), 0)?;
        same("the hard state", wal.hard_state, HardState { commit, ..self.hard_state })?;
        same("the uncommitted entries", &wal.entries[..], &self.history.entries[commit as usize..])?;
        let marks = Vec::from_iter(wal.snapshots.iter().skip(1).map(|mark| (mark.index, mark.term)));
        same(
            "the snapshot records",
            marks,
            Vec::from_iter((commit > 0).then(|| (commit, self.history.term(commit)))),
        )?;
        same(
            "the files in member/snap",
            fs.list_sorted(&member.join("snap"))?.len(),
            if commit > 0 { 4 } else { 1 },
        )?;
        if commit == 0 {
            return Ok(());
        }
        let image = member.join("snap").join(snap::image_name(commit));
        fs.verify_checksums(&image, &Files::checksums_path(&image))?;
        Buckets::read(&system.content(&image).unwrap_or_default())?.require(&self.history.checkpoint(commit))
    }

    fn check_warnings(&self, log: &Log) -> Result<(), String> {
        let Shape { flaw, snapshot, is_snap_intact, has_v2_keys, .. } = self.shape;
        let (reads_snap, writes) = ((1..=self.shape.base()).contains(&snapshot), &self.history.v2_writes);
        let loses_keys = has_v2_keys && reads_snap && is_snap_intact || writes.last() > Some(&snapshot);
        // Keys that were written before the snapshot may have been deleted again. Only an intact snapshot tells.
        if loses_keys
            || writes.is_empty()
            || flaw == Flaw::None && is_snap_intact && !writes.contains(&snapshot)
        {
            log.require(&[("keys of the v2 API", loses_keys)])?;
        }
        log.require(&[
            ("failed to read a snap file", reads_snap && !is_snap_intact),
            ("cannot read a checkpoint", matches!(flaw, Flaw::Stale { is_intact: false, .. })),
        ])
    }

    /// `--force-new-cluster` commits the whole log and leaves one voter, even if that was a learner or no member yet.
    fn check_forced(&self, system: &MemoryFileSystem) -> Result<(), String> {
        // A member exits when it commits a v2 write, as etcd 3.6 does.
        if self.history.v2_writes.last() > Some(&self.shape.commit) {
            return Ok(());
        }
        let config = Config::new(founder(0), CLUSTER, vec![founder(0)]);
        let (found, _) = Members::new(config, false).run(system, TARGET.as_ref(), true)?;
        let model = self.history.model(self.shape.last);
        let pairs = model
            .range(&"\0".into(), &"\0".into(), model.revision)
            .into_iter()
            .cloned()
            .map(messages::key_value);
        same("the keys of a forced cluster", (found.revision, found.pairs), (model.revision, pairs.collect()))
    }

    /// The server must write the same files as the tool, or leave etcd's files alone.
    fn check_in_place(&self, imported: Option<Content>, rng: &mut Rng) -> Result<(), String> {
        let (system, Shape { flaw, commit, last, .. }) = (&self.system, self.shape);
        let (original, cluster) =
            (content(system, DATA_DIR.as_ref()), &self.history.clusters[commit.min(last) as usize]);
        let (peer, server) = (founder(usize::from(rng.permille(800))).id, *rng.pick(&["3.4.9", "3.5.0"]));
        let host = SimHost { versions: vec![(peer, versions(server, "3.4.0"))], ..SimHost::default() };
        let is_peer = peer != founder(0).id && cluster.members.contains_key(&peer.0);
        let has_old_peer = is_peer && server < "3.5" && cluster.version == Some("3.4.0");
        let (budget, is_short) = self.draw_budget(rng)?;
        let was_forced = rng.coin();
        if was_forced {
            self.write("", "forced-new-cluster", b"")?;
        }
        // These directories look like detcd's own, which recovery judges.
        let is_native = matches!(
            flaw,
            Flaw::EmptyBackend | Flaw::CorruptRecord | Flaw::Stale { has_checksums: true, .. }
        );
        let refusal = self
            .refusal()
            .or(is_short.then_some("needs a memory limit"))
            .or(has_old_peer.then_some("Upgrade them first"));
        let flags = Flags { force: ForceMode::Once, ..server::flags(DATA_DIR, None) };
        let result =
            server::admit(system, Files { memory_budget: &|| Some(budget), ..files(system) }, &host, flags);
        if let Some(admitted) = refused_if(result, refusal.filter(|_| !is_native))? {
            same("the identity", admitted.identity, Some((founder(0).id, CLUSTER)))?;
            same("a new cluster is forced", admitted.forcing.is_due, !was_forced)?;
        }
        let expected = imported.filter(|_| !is_native && refusal.is_none()).unwrap_or(original);
        same("the files are as expected", content(system, DATA_DIR.as_ref()) == expected, true)
    }
}

fn run_tool(fs: Files) -> Result<(), String> {
    let member = Path::new(DATA_DIR).join("member");
    import::read(fs, &member.join("snap"), &member.join("wal"))?.write_to(fs, TARGET.as_ref())
}
