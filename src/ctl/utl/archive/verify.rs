//! `archive verify`.
use clap::Args;
use detcd_archive::coverage::{Coverage, Doubt, STALE_AFTER_MS};
use detcd_archive::verify::{Verified, verify};
use detcd_archive::{Chain, Error, Scratch, Store, chains};
use serde_json::json;

use super::list::{Row, rows};
use super::{Source, counted, coverage, time};
use crate::cli::{Exit, write_out};
use crate::data_dir::files;
use crate::go::format_time;

/// Reads every object and replays every entry: each full copy plus the entries after it must equal the next copy
///
/// Exits with 1 if an object is missing, corrupt or wrong, or if the archive is stale. A gap between two chains is only
/// reported.
#[derive(Args, Debug)]
pub struct VerifyArgs {
    #[command(flatten)]
    source: Source,
    /// Only from the last full copy before this time, such as '25h ago' in a daily job
    #[arg(long, value_name = "TIME", value_parser = time::parse, allow_hyphen_values = true)]
    since: Option<u64>,
    /// Fail if the newest restorable state is older than this; 0 accepts any age [default: 26h]
    #[arg(long, value_name = "DURATION", value_parser = time::parse_span)]
    max_age: Option<u64>,
}

impl VerifyArgs {
    pub async fn run(self, is_json: bool) -> Result<(), Exit> {
        let store = self.source.open()?;
        let mut scratch = files::scratch(&std::env::temp_dir()).map_err(Exit::error)?;
        let listed = self.source.chains(&*store, self.since.unwrap_or(0)).await;
        let (mut chains, covered) = listed.map_err(|error| self.source.explain(error))?;
        let (faults, warnings) = self.judge(&chains, &covered);
        chains.retain(|chain| !chain.copies.is_empty() || chain.lost_copies().next().is_some());
        let (mut problems, mut results) = (faults.len() as u64, Vec::new());
        for chain in &mut chains {
            let is_newest = chain.end().time >= covered.until;
            let verified = verify_live(&*store, chain, is_newest, &mut *scratch).await;
            let Verified { entries, copies_compared, problems: found } =
                verified.map_err(|error| self.source.explain(error))?;
            let (cluster, id, copies) =
                (chain.name.cluster.to_string(), chain.name.id.to_string(), chain.copies.len() as u64);
            if !is_json {
                let mut text =
                    format!("cluster {cluster}, chain {id}: {} replayed", counted(entries, "entry"));
                if copies > 1 {
                    text += &format!(
                        "; later full copies that equal the replay: {copies_compared} of {}",
                        copies - 1
                    );
                }
                text.push('\n');
                text.extend(found.iter().map(|problem| format!("  {problem}\n")));
                write_out(text.as_bytes())?;
            }
            problems += found.len() as u64;
            results.push(json!({
                "cluster": cluster, "chain": id, "entries": entries, "fullCopies": copies,
                "fullCopiesCompared": copies_compared, "problems": found,
            }));
        }
        let clusters = chains.chunk_by(|one, next| one.name.cluster == next.name.cluster);
        let rows: Vec<Row<'_>> = clusters.flat_map(rows).collect();
        let (from, to) = (format_time(covered.since), format_time(covered.until));
        let text = if is_json {
            let gaps: Vec<_> = rows.iter().filter_map(Row::gap_json).collect();
            let report = json!({
                "chains": results, "gaps": gaps, "from": from, "to": to, "problems": faults, "warnings": warnings,
            });
            format!("{report}\n")
        } else {
            let mut lines: Vec<String> = rows.iter().filter_map(Row::gap).chain(faults).collect();
            lines.push(format!("Checked the time from {from} to {to}."));
            lines.extend((problems == 0).then(|| "The archive is sound.".to_owned()));
            lines.join("\n") + "\n"
        };
        coverage::warn(&warnings);
        write_out(text.as_bytes())?;
        if problems > 0 {
            return Err(Exit::error(format!("the archive has {}", counted(problems, "problem"))));
        }
        Ok(())
    }

    /// The problems and the warnings that the names of the objects show.
    fn judge(&self, chains: &[Chain], covered: &Coverage) -> (Vec<String>, Vec<String>) {
        let (mut problems, mut warnings) = (Vec::new(), coverage::shortfalls(covered, self.since, None));
        let max_age = self.max_age.unwrap_or(STALE_AFTER_MS);
        for doubt in &covered.doubts {
            let is_problem = match *doubt {
                Doubt::NoCopy { until, .. } => until > covered.until,
                // A live clone must not hide a dead original.
                Doubt::Rivals([(_, original), (_, clone)]) => {
                    clone == covered.until && max_age > 0 && coverage::stale(original, max_age).is_some()
                }
                Doubt::Forked(_) => false,
            };
            if is_problem { &mut problems } else { &mut warnings }.push(coverage::describe(doubt));
        }
        if max_age > 0 {
            // Jobs that check a retired archive of format 1 keep their exit code.
            let is_strict = self.max_age.is_some() || chains.iter().any(|chain| chain.owner().is_some());
            let untimely =
                coverage::stale(covered.until, max_age).or(coverage::ahead_of_clock(covered.until));
            if is_strict { &mut problems } else { &mut warnings }.extend(untimely);
            // A live cluster must not hide a dead cluster on the same path.
            for chains in chains.chunk_by(|one, next| one.name.cluster == next.name.cluster) {
                let end =
                    chains.iter().map(|chain| chain.reached().time).max().filter(|end| *end < covered.until);
                let stale = end.and_then(|end| coverage::stale(end, max_age));
                warnings.extend(stale.map(|text| format!("for cluster {}, {text}", chains[0].name.cluster)));
            }
        }
        (problems, warnings)
    }
}

/// Begins again if retention has removed the chain's oldest full copy meanwhile. Retention never removes the newest chain.
async fn verify_live(
    store: &dyn Store,
    chain: &mut Chain,
    is_newest: bool,
    scratch: &mut dyn Scratch,
) -> Result<Verified, Error> {
    loop {
        let verified = verify(store, chain, scratch).await?;
        if verified.problems.is_empty() || chain.copies.is_empty() {
            return Ok(verified);
        }
        let (name, oldest) = (chain.name, chain.copies[0]);
        let now = chains(store, Some(name.cluster)).await?.into_iter().find(|now| now.name == name);
        match now.filter(|now| !now.copies.is_empty()) {
            Some(now) if now.copies[0] <= oldest && now.expired_before() <= Some(oldest) => {
                return Ok(verified);
            }
            Some(now) => *chain = now,
            None if is_newest => return Ok(verified),
            None => {
                chain.copies.clear();
                return Ok(Verified::default());
            }
        }
        chain.list_since(store, 0).await?;
    }
}
