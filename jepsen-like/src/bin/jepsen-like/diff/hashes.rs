//! `jepsen-like hashes`: the same calls to two servers, then their HashKV before and after a compaction.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use detcd_proto::etcdserverpb as pb;

use super::generate::Area;
use super::normalise::Normaliser;
use super::pair::ServerPair;
use super::relative_revision::newest;
use super::schema::Schema;
use super::step::Step;
use super::steps_of_round;
use crate::etcd::{Server, Target, TlsArgs, path, temp_directory};
use crate::exit_code;
use crate::util::at_path;

/// Revisions that the compaction keeps.
const KEPT: i64 = 20;

/// Makes the same calls to two servers and compares their HashKV, before and after a compaction
#[derive(Args)]
pub struct HashesArgs {
    /// The server under test: a binary
    #[arg(long, value_name = "SERVER")]
    a: String,
    /// The server to compare with: a binary, or 3.5.1 or 3.4.23 to fetch a real etcd
    #[arg(long, value_name = "SERVER", default_value = "3.5.1")]
    b: String,
    /// The seed of the first round's calls; each round uses the next seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of rounds, each with two empty servers
    #[arg(long, default_value_t = 3)]
    rounds: u64,
    /// The number of calls in one round
    #[arg(long, default_value_t = 2_000)]
    calls: u64,
    #[command(flatten)]
    tls: TlsArgs,
    /// The directory for the servers' data
    #[arg(long, value_name = "DIR", default_value_os_t = temp_directory())]
    dir: PathBuf,
}

pub async fn run(args: &HashesArgs) -> Result<ExitCode, String> {
    println!("{:>5} {:>9} {:>10} {:>9}  {:>10} {:>10}", "seed", "at", "revision", "compacted", "a", "b");
    let mut different = 0;
    for seed in (args.seed..).take(usize::try_from(args.rounds).unwrap_or(usize::MAX)) {
        different += round(args, seed).await?;
    }
    println!("{different} different");
    Ok(exit_code::of(different, 0))
}

/// Runs one round and returns the number of hashes that differ.
async fn round(args: &HashesArgs, seed: u64) -> Result<usize, String> {
    let folder = args.dir.join(format!("jepsen-like-{}-hashes", std::process::id()));
    let (a, b) = (Target::parse(&args.a, &args.tls)?, Target::parse(&args.b, &args.tls)?);
    let release = a.release().await?.min(b.release().await?);
    let (a_folder, b_folder) = (folder.join("a"), folder.join("b"));
    let (a, b) = tokio::join!(Server::open(&a, &a_folder), Server::open(&b, &b_folder));
    let (schema, normaliser, mut implemented) =
        (Schema::new(), Normaliser { hide_ids: false }, BTreeSet::from([path::COMPACT]));
    let mut pair = ServerPair::new(&schema, &normaliser, [a?, b?], release, &mut implemented);
    let calls = steps_of_round(seed, &[Area::Kv, Area::Lease], args.calls, release);
    for step in calls.iter().filter(|step| step.path() != path::COMPACT) {
        pair.run(step).await;
    }
    let mut different = 0;
    let last = pair.revisions.newest;
    for revision in [last / 2, 0] {
        different += compare(&pair, seed, revision).await?;
    }
    let compaction = pb::CompactionRequest { revision: newest(-KEPT), physical: true };
    pair.run(&Step::unary(path::COMPACT, &compaction)).await;
    for revision in [last - KEPT / 2, 0] {
        different += compare(&pair, seed, revision).await?;
    }
    drop(pair);
    std::fs::remove_dir_all(&folder).map_err(at_path(&folder))?;
    Ok(different)
}

/// Prints both hashes at a revision (0: the newest). Returns 1 if they differ.
async fn compare(pair: &ServerPair<'_>, seed: u64, revision: i64) -> Result<usize, String> {
    let mut answers: Vec<pb::HashKvResponse> = Vec::new();
    for side in &pair.sides {
        let request = pb::HashKvRequest { revision };
        let answer = side.server.connection.call(path::HASH_KV, &Vec::new(), &request).await;
        answers.push(answer.map_err(|status| format!("HashKV: {}", status.message()))?);
    }
    let [a, b] = [&answers[0], &answers[1]];
    let at = if revision == 0 { "newest".to_owned() } else { revision.to_string() };
    let header = a.header.as_ref().map_or(0, |header| header.revision);
    let is_equal = (a.hash, a.compact_revision) == (b.hash, b.compact_revision);
    let verdict = if is_equal { "equal" } else { "DIFFERENT" };
    println!(
        "{seed:>5} {at:>9} {header:>10} {:>9}  {:>10} {:>10}  {verdict}",
        a.compact_revision, a.hash, b.hash
    );
    Ok(usize::from(!is_equal))
}
