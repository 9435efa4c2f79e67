//! `archive prune`.
use clap::{ArgGroup, Args};
use detcd_archive::retention::{Policy, Removal, expired_of_owner};
use detcd_archive::{ChainId, Error, Store, all_chains, lineage, restore::Target};
use detcd_core::SeededBugs;
use detcd_driver::ArchiveSettings;
use serde_json::json;

use super::{Source, counted, coverage, describe, point_json, time};
use crate::cli::{Exit, error_line, write_out};

/// Deletes expired objects now, or a whole chain or cluster
///
/// Without --yes, only shows what it would delete. Exits with 1 if the store refuses to delete some objects.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("extent").required(true)))]
pub struct PruneArgs {
    #[command(flatten)]
    source: Source,
    /// Keep every moment of this period, such as 7d, and each owner's two newest full copies
    #[arg(long, value_name = "DURATION", value_parser = time::parse_span, group = "extent")]
    keep: Option<u64>,
    /// Delete everything of --chain or --cluster, such as a clone's chain
    #[arg(long, group = "extent")]
    all: bool,
    /// Only this chain
    #[arg(long, value_name = "CHAIN")]
    chain: Option<ChainId>,
    /// Delete the objects
    #[arg(long)]
    yes: bool,
}

impl PruneArgs {
    pub async fn run(self, is_json: bool) -> Result<(), Exit> {
        if self.all && self.chain.is_none() && self.source.cluster.is_none() {
            return Err(Exit::bad_args("--all needs --chain or --cluster"));
        }
        if self.keep == Some(0) {
            return Err(Exit::bad_args(
                "--keep must be above 0: for --archive-keep, 0 means to keep everything",
            ));
        }
        let store = self.source.open()?;
        let removals = self.plan(&*store).await.map_err(|error| self.source.explain(error))?;
        let (mut results, mut left, mut first_error) = (Vec::new(), 0, None);
        for mut removal in removals {
            let objects = removal.names().count() as u64;
            while self.yes && removal.step(&*store).await {}
            let (cluster, chain) = (removal.chain.cluster.to_string(), removal.chain.id.to_string());
            if !is_json {
                let (verb, count) =
                    if self.yes { ("deleted", removal.deleted) } else { ("would delete", objects) };
                let extent = removal
                    .base
                    .map_or("the whole chain".to_owned(), |base| format!("before {}", describe(base)));
                write_out(
                    format!(
                        "cluster {cluster}, chain {chain}: {verb} {}, {extent}\n",
                        counted(count, "object")
                    )
                    .as_bytes(),
                )?;
            }
            results.push(json!({
                "cluster": cluster, "chain": chain, "keptFrom": removal.base.map(point_json), "objects": objects,
                "deleted": removal.deleted,
            }));
            left += removal.left;
            first_error = first_error.or(removal.first_error);
        }
        if results.is_empty() {
            error_line!("Nothing has expired.");
        } else if !self.yes {
            error_line!("Nothing was deleted. Add --yes to delete.");
        }
        if is_json {
            write_out(format!("{}\n", json!(results)).as_bytes())?;
        }
        first_error.map_or(Ok(()), |error| {
            Err(Exit::error(format!("cannot delete {}: {error}", counted(left, "object"))))
        })
    }

    async fn plan(&self, store: &dyn Store) -> Result<Vec<Removal>, Error> {
        let mut chains = all_chains(store, self.source.cluster).await?;
        chains.retain(|chain| self.chain.is_none_or(|id| id == chain.name.id));
        if chains.is_empty() {
            return Err(self.chain.map_or(Error::Empty, Error::NoSuchChain));
        }
        // Chains without a full copy can be pruned too.
        lineage::narrow(store, &mut chains, Target::Newest).await.ok();
        let mut clusters: Vec<_> = chains.iter().map(|chain| chain.name.cluster).collect();
        clusters.dedup();
        if clusters.len() > 1 {
            return Err(Error::SeveralClusters(clusters));
        }
        let mut removals: Vec<Removal> = Vec::new();
        let Some(keep) = self.keep else {
            for chain in chains {
                removals.push(Removal::of_chain(store, chain).await?);
            }
            return Ok(removals);
        };
        let policy = Policy {
            keep,
            copy_interval: ArchiveSettings::default().copy_interval.as_millis(),
            bugs: SeededBugs::NONE,
        };
        chains.sort_by_key(detcd_archive::Chain::owner);
        for own in chains.chunk_by(|one, next| one.owner() == next.owner()) {
            let expired = expired_of_owner(store, own.to_vec(), coverage::now(), policy).await?;
            // A period that is meant for a clone must not cut the original's history.
            if let Some((one, other)) = removals.last().zip(expired.last()).filter(|_| self.yes) {
                return Err(Error::SeveralChains(vec![one.chain.id, other.chain.id]));
            }
            removals.extend(expired);
        }
        Ok(removals)
    }
}
