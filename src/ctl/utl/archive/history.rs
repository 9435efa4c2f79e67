//! The archive as `etcdctl undo` and `etcdutl keys` read it.
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use detcd_archive::changes::{self, Found};
use detcd_archive::lineage::{self, Lineages};
use detcd_archive::restore::{self, Request, Restored, Target, restore};
use detcd_archive::{ChainId, Error, Point, Store};
use detcd_core::ClusterId;
use detcd_undo::deletions::{Deletion, Finder};
use detcd_undo::{LastValues, Selection, State};

pub use super::time::parse as parse_time;
use super::{Source, coverage, parse_cluster, restore::warnings};
use crate::cli::Exit;
use crate::ctl::utl::keys::Loaded;
use crate::data_dir::files;
use crate::go::format_time;

#[derive(Args, Debug)]
pub struct ArchiveArgs {
    /// The cluster's ID, if the archive has several
    #[arg(long, value_name = "ID", value_parser = parse_cluster)]
    cluster: Option<ClusterId>,
    /// The archive's chain, if several have the moment
    #[arg(long, value_name = "CHAIN")]
    chain: Option<ChainId>,
    /// Additional CAs to verify the object store's certificate
    #[arg(long, value_name = "FILE")]
    archive_cacert: Option<PathBuf>,
    /// The keys of an encrypted archive
    #[arg(long, value_name = "FILE", env = "ETCD_ARCHIVE_KEY_FILE", hide_env_values = true)]
    key_file: Option<OsString>,
}

pub struct History {
    source: Source,
    chain: Option<ChainId>,
    store: Arc<dyn Store>,
}

impl History {
    pub fn open(url: &str, args: &ArchiveArgs) -> Result<History, Exit> {
        let source = Source {
            url: url.to_owned(),
            cluster: args.cluster,
            cacert: args.archive_cacert.clone(),
            key_file: args.key_file.clone(),
        };
        Ok(History { store: source.open()?, source, chain: args.chain })
    }

    /// The state, and the warnings about it.
    pub async fn restore(&self, target: Target) -> Result<(Restored, Vec<String>), Exit> {
        let request = Request {
            target,
            cluster: self.source.cluster,
            chain: self.chain,
            now: coverage::now(),
            ..Default::default()
        };
        let mut scratch = files::scratch(&std::env::temp_dir()).map_err(Exit::error)?;
        let restored = restore(&*self.store, request, &mut *scratch).await.map_err(|error| match error {
            // The usual advice names `--entry`, which these commands lack.
            Error::Broken { why, last: Some(last) } => {
                Exit::error(format!("{why}; --revision {} is the last state before it", last.revision))
            }
            error => self.source.explain(error),
        })?;
        let warnings = warnings(target, &restored);
        Ok((restored, warnings))
    }

    pub async fn load(&self, target: Target) -> Result<Loaded, Exit> {
        let (restored, warnings) = self.restore(target).await?;
        Ok(Loaded {
            warnings,
            archived: Some((restored.chain, restored.point.time)),
            state: State::new(restored.view, restored.point.revision),
        })
    }

    /// Chooses `live` or its predecessor at `target`, unless flags have chosen. Returns whether the archive has one of them.
    pub async fn follow_lineage(&mut self, live: ClusterId, target: Target) -> Result<bool, Exit> {
        let (store, explain) = (&*self.store, |error| self.source.explain(error));
        let mut chains = detcd_archive::chains(store, self.source.cluster).await.map_err(explain)?;
        chains.retain(|chain| !chain.copies.is_empty() && self.chain.is_none_or(|id| id == chain.name.id));
        let lineages = Lineages::list(store).await.map_err(explain)?;
        chains.retain(|chain| match target {
            // A predecessor's last deletion is not the incident.
            Target::Newest if self.source.cluster.is_none() => chain.name.cluster == live,
            _ => lineages.are_related(live, chain.name.cluster),
        });
        if !chains.is_empty() {
            lineage::narrow(store, &mut chains, target).await.map_err(explain)?;
            self.source.cluster = Some(chains[0].name.cluster);
        }
        Ok(!chains.is_empty())
    }

    /// The cluster and the end of the chain that has the newest state.
    pub async fn end(&self) -> Result<(ClusterId, Point), Exit> {
        let request = Request { cluster: self.source.cluster, chain: self.chain, ..Request::default() };
        let chain =
            restore::chain_of(&*self.store, &request).await.map_err(|error| self.source.explain(error))?;
        Ok((chain.name.cluster, chain.end()))
    }

    /// Replays the changes from this time on. Fails if an object is unreadable.
    async fn replay(
        &self,
        since: u64,
        warnings: &mut Vec<String>,
        mut observe: impl FnMut(changes::Change<'_>) + Send,
    ) -> Result<(), Exit> {
        let (cluster, times) = (self.source.cluster, since..=u64::MAX);
        let request = changes::Request { cluster, chain: self.chain, prefix: Vec::new(), times };
        let mut scratch = files::scratch(&std::env::temp_dir()).map_err(Exit::error)?;
        let mut broken = None;
        let mut visit = |found: Found<'_>| {
            match found {
                Found::Change(found) => observe(found),
                Found::Gap { since, until } => warnings.push(format!(
                    "the archive has a gap from {} to {}, whose deletions are unknown",
                    format_time(since),
                    format_time(until)
                )),
                Found::Broken(why) => broken = Some(why),
            }
            if broken.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        let covered = changes::changes(&*self.store, &request, &mut *scratch, &mut visit)
            .await
            .map_err(|error| self.source.explain(error))?;
        warnings.extend(coverage::warnings(&covered, None, None));
        broken.map_or(Ok(()), |why| {
            Err(Exit::error(format!(
                "{why}, so deletions may be missing; give a later --since, or --time or --revision"
            )))
        })
    }

    /// The state before a deletion, in which each key that was deleted since has its last value.
    pub async fn load_before(&self, deletion: &Deletion, selection: &Selection) -> Result<Loaded, Exit> {
        let mut loaded = self.load(Target::Revision(deletion.before)).await?;
        let mut last_values = LastValues::new(&mut loaded.state, selection, deletion);
        // The search has given the warnings about this period.
        self.replay(deletion.time, &mut Vec::new(), |found| last_values.observe(found.change, found.ttl))
            .await?;
        Ok(loaded)
    }

    /// The deletions of selected keys from this time on, oldest first. Fails if chains overlap in this period.
    pub async fn deletions(
        &self,
        selection: &Selection,
        since: u64,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<Deletion>, Exit> {
        // Each chain's finder, and the time of its last change.
        let mut chains = BTreeMap::<ChainId, (Finder, u64)>::new();
        let observe = |found: changes::Change<'_>| {
            let (finder, last) = chains.entry(found.chain).or_default();
            *last = found.entry.time;
            if found.revoked.is_none() {
                finder.observe(selection, found.entry.time, found.change);
            }
        };
        self.replay(since, warnings, observe).await?;
        for ((earlier, (_, last)), later) in chains.iter().zip(chains.keys().skip(1)) {
            if *last > later.time {
                return Err(self.source.explain(Error::SeveralChains(vec![*earlier, *later])));
            }
        }
        Ok(chains.into_values().flat_map(|(finder, _)| finder.finish()).collect())
    }
}
