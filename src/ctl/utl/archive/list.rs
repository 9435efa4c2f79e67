//! `archive list`.
use std::fmt::Write as _;
use std::time::Duration;

use clap::Args;
use detcd_archive::{Chain, Stretch};
use serde_json::{Value, json};

use super::{Source, counted, coverage, describe, point_json, time};
use crate::cli::{Exit, write_out};
use crate::go::{format_duration, format_time, human_size};

/// Shows the times and revisions that can be restored, and the gaps between them
#[derive(Args, Debug)]
pub struct ListArgs {
    #[command(flatten)]
    source: Source,
    /// Show each full copy
    #[arg(long)]
    copies: bool,
    /// Only from the last full copy before this time, which takes far fewer requests
    #[arg(long, value_name = "TIME", value_parser = time::parse, allow_hyphen_values = true)]
    since: Option<u64>,
}

/// A stretch of a chain, and the last time before it that can be restored, if there is a gap between the two.
pub(super) struct Row<'a> {
    chain: &'a Chain,
    stretch: Stretch,
    gap_since: Option<u64>,
}

/// The stretches of one cluster's chains, by their beginnings.
pub(super) fn rows(chains: &[Chain]) -> Vec<Row<'_>> {
    let of = |chain| {
        Chain::stretches(chain).into_iter().map(move |stretch| Row { chain, stretch, gap_since: None })
    };
    let mut rows: Vec<Row<'_>> = chains.iter().flat_map(of).collect();
    rows.sort_by_key(|row| row.stretch.first.time);
    let mut reached = None;
    for row in &mut rows {
        row.gap_since = reached.filter(|reached| *reached < row.stretch.first.time);
        reached = reached.max(Some(row.stretch.last.time));
    }
    rows
}

impl Row<'_> {
    pub(super) fn gap(&self) -> Option<String> {
        let (since, until) = (self.gap_since?, self.stretch.first.time);
        let length = format_duration(Duration::from_millis(until - since));
        Some(format!("gap of {length}, from {} to {}", format_time(since), format_time(until)))
    }

    pub(super) fn gap_json(&self) -> Option<Value> {
        Some(json!({ "from": format_time(self.gap_since?), "to": format_time(self.stretch.first.time) }))
    }

    fn copies(&self) -> impl Iterator<Item = detcd_archive::Point> {
        let Stretch { first, last } = self.stretch;
        self.chain.copies.iter().copied().filter(move |copy| (first.index..=last.index).contains(&copy.index))
    }

    /// The chain has entries behind this stretch that no full copy leads to.
    fn is_cut_off(&self) -> bool {
        let last = self.stretch.last.index;
        self.chain.end().index > last && self.chain.copies.iter().all(|copy| copy.index <= last)
    }
}

impl ListArgs {
    pub async fn run(self, is_json: bool) -> Result<(), Exit> {
        let store = self.source.open()?;
        let listed = self.source.chains(&*store, self.since.unwrap_or(0)).await;
        let (mut chains, covered) = listed.map_err(|error| self.source.explain(error))?;
        let mut warnings = coverage::warnings(&covered, self.since, None);
        for chain in &chains {
            warnings
                .extend(chain.lost_copies().map(|copy| format!("{} is missing", chain.name.manifest(copy))));
        }
        chains.retain(|chain| !chain.copies.is_empty());
        let clusters = chains.chunk_by(|one, next| one.name.cluster == next.name.cluster);
        let text: String = if is_json {
            format!("{}\n", Value::Array(clusters.map(json_of).collect()))
        } else {
            clusters.map(|chains| self.text_of(chains)).collect()
        };
        write_out(text.as_bytes())?;
        coverage::warn(&warnings);
        Ok(())
    }

    fn text_of(&self, chains: &[Chain]) -> String {
        let bytes: u64 = chains.iter().map(|chain| chain.bytes).sum();
        let mut text = format!("cluster {}, {}\n", chains[0].name.cluster, human_size(bytes));
        let has_several_owners = chains.iter().any(|chain| chain.owner() != chains[0].owner());
        let mut line = |line: String| writeln!(text, "  {line}").expect("a String grows as needed");
        for row in rows(chains) {
            row.gap().into_iter().for_each(&mut line);
            line(format!(
                "chain {}, {}",
                row.chain.name.id,
                counted(row.copies().count() as u64, "full copy")
            ));
            line(format!("  from {}", describe(row.stretch.first)));
            line(format!("  to   {}", describe(row.stretch.last)));
            if let Some(owner) = row.chain.owner().filter(|_| has_several_owners) {
                line(format!("  owner {owner}"));
            }
            for copy in row.copies().filter(|_| self.copies) {
                line(format!("  full copy at {}", describe(copy)));
            }
            if row.is_cut_off() {
                line(format!(
                    "  a file is missing, so later entries up to {} cannot be restored",
                    row.chain.end().index
                ));
            }
        }
        text
    }
}

fn json_of(chains: &[Chain]) -> Value {
    let rows = rows(chains);
    let stretch = |row: &Row<'_>| {
        json!({
            "chain": row.chain.name.id.to_string(),
            "from": point_json(row.stretch.first),
            "to": point_json(row.stretch.last),
            "fullCopies": row.copies().map(point_json).collect::<Vec<_>>(),
            "owner": row.chain.owner().map(|owner| owner.to_string()),
            "isCutOff": row.is_cut_off(),
        })
    };
    json!({
        "cluster": chains[0].name.cluster.to_string(),
        "bytes": chains.iter().map(|chain| chain.bytes).sum::<u64>(),
        "restorable": rows.iter().map(stretch).collect::<Vec<_>>(),
        "gaps": rows.iter().filter_map(Row::gap_json).collect::<Vec<_>>(),
    })
}
