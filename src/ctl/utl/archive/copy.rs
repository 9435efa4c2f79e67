//! `archive copy`.
use std::time::{Duration, Instant};

use clap::Args;
use detcd_archive::coverage::STALE_AFTER_MS;
use detcd_archive::{Chain, ChainId, Error, Marker, chains, lineage, put_marker, restore::Target};
use serde_json::json;

use super::{Source, describe, point_json, time};
use crate::cli::{Exit, error_line, write_out};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Asks the running cluster for a full copy, and waits for the copy
///
/// The request is an object in the archive. The uploader sees it at its next audit, within a minute.
#[derive(Args, Debug)]
pub struct CopyArgs {
    #[command(flatten)]
    source: Source,
    /// The chain, if several clusters write to the archive
    #[arg(long, value_name = "CHAIN")]
    chain: Option<ChainId>,
    /// How long to wait
    #[arg(long, value_name = "DURATION", value_parser = time::parse_span, default_value = "15m")]
    wait: u64,
}

impl CopyArgs {
    pub async fn run(self, is_json: bool) -> Result<(), Exit> {
        let (store, explain) = (self.source.open()?, |error| self.source.explain(error));
        let mut listed = chains(&*store, self.source.cluster).await.map_err(explain)?;
        listed.retain(|chain| !chain.copies.is_empty() && self.chain.is_none_or(|id| id == chain.name.id));
        if let Some(id) = self.chain.filter(|_| listed.is_empty()) {
            return Err(explain(Error::NoSuchChain(id)));
        }
        // Unrelated clusters are no obstacle if they have ended long ago.
        lineage::narrow(&*store, &mut listed, Target::Newest).await.ok();
        for chain in &mut listed {
            chain.list_since(&*store, u64::MAX).await.map_err(explain)?;
        }
        let chain = live_chain(listed).map_err(explain)?;
        let request = chain.next_copy_request();
        let sent = put_marker(&*store, chain.name, request, Marker::CopyRequest).await;
        sent.map_err(|error| Exit::error(format!("cannot write the request: {error}")))?;
        error_line!("Asked for a full copy in chain {}; waiting for the uploader.", chain.name.id);
        let begun = Instant::now();
        while begun.elapsed() < Duration::from_millis(self.wait) {
            tokio::time::sleep(POLL_INTERVAL).await;
            let listed = chains(&*store, Some(chain.name.cluster)).await.map_err(explain)?;
            let own =
                listed.iter().filter(|other| other.name == chain.name || other.owner() == chain.owner());
            if let Some(&copy) = own.flat_map(|other| &other.copies).find(|copy| copy.time >= request.time) {
                let text = if is_json {
                    json!({ "fullCopy": point_json(copy) }).to_string()
                } else {
                    format!("The archive has a full copy at {}.", describe(copy))
                };
                return write_out(format!("{text}\n").as_bytes());
            }
        }
        Err(Exit::error(
            "no full copy has arrived yet, and the request stays; is the cluster running? See its leader's log",
        ))
    }
}

/// The chain that began last, unless an older chain of another owner was in use after that, and recently.
fn live_chain(mut chains: Vec<Chain>) -> Result<Chain, Error> {
    let latest = chains.iter().map(Chain::alive_until).max().unwrap_or(0);
    chains.retain(|chain| chain.alive_until() + STALE_AFTER_MS > latest);
    chains.sort_by_key(|chain| chain.name.id);
    let newest = chains.pop().ok_or(Error::Empty)?;
    if let Some(other) = chains.iter().find(|other| other.name.cluster != newest.name.cluster) {
        return Err(Error::SeveralClusters(vec![other.name.cluster, newest.name.cluster]));
    }
    match chains
        .iter()
        .find(|other| other.owner() != newest.owner() && other.alive_until() >= newest.name.id.time)
    {
        Some(other) => Err(Error::SeveralChains(vec![other.name.id, newest.name.id])),
        None => Ok(newest),
    }
}
