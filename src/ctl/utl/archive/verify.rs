//! `archive verify`.
use clap::Args;
use detcd_archive::verify::{Verified, verify};
use detcd_archive::{Chain, Error, Scratch, Store, chains};
use serde_json::json;

use super::list::{Row, rows};
use super::{Source, counted};
use crate::cli::{Exit, write_out};
use crate::data_dir::files;

/// Reads every object and replays every entry: each full copy plus the entries after it must equal the next copy
///
/// Exits with 1 if an object is missing, corrupt or wrong. A gap between two chains is only reported.
#[derive(Args, Debug)]
pub struct VerifyArgs {
    #[command(flatten)]
    source: Source,
}

impl VerifyArgs {
    pub async fn run(self, is_json: bool) -> Result<(), Exit> {
        let store = self.source.open()?;
        let mut scratch = files::scratch(&std::env::temp_dir()).map_err(Exit::error)?;
        let mut chains = self.source.chains(&*store).await.map_err(|error| self.source.explain(error))?;
        let (mut problems, mut results) = (0, Vec::new());
        for chain in &mut chains {
            let verified = verify_live(&*store, chain, &mut *scratch).await;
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
        let text = if is_json {
            format!(
                "{}\n",
                json!({ "chains": results, "gaps": rows.iter().filter_map(Row::gap_json).collect::<Vec<_>>() })
            )
        } else {
            let verdict = (problems == 0).then(|| "The archive is sound.".to_owned());
            rows.iter().filter_map(Row::gap).chain(verdict).map(|line| line + "\n").collect()
        };
        write_out(text.as_bytes())?;
        if problems > 0 {
            return Err(Exit::error(format!("the archive has {}", counted(problems, "problem"))));
        }
        Ok(())
    }
}

/// Begins again if retention has removed the chain's oldest full copy meanwhile.
async fn verify_live(
    store: &dyn Store,
    chain: &mut Chain,
    scratch: &mut dyn Scratch,
) -> Result<Verified, Error> {
    loop {
        let verified = verify(store, chain, scratch).await?;
        if verified.problems.is_empty() {
            return Ok(verified);
        }
        let now =
            chains(store, Some(chain.name.cluster)).await?.into_iter().find(|now| now.name == chain.name);
        match now.filter(|now| !now.copies.is_empty()) {
            Some(now) if now.copies[0] <= chain.copies[0] => return Ok(verified),
            Some(now) => *chain = now,
            None => {
                chain.copies.clear();
                return Ok(Verified::default());
            }
        }
        chain.list_files(store, chain.copies[0].index, None).await?;
    }
}
