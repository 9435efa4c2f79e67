//! `etcdsim run`: many seeds.
use super::{
    args::{self, Form, Seeds, Shard},
    exit::{self, Error},
    pool::{Pool, Task, TaskResult},
};
use crate::{
    plan::{
        Plan,
        branch::Branches,
        profile::Profile,
        token::{Engine, parse_seed},
    },
    report::{Failure, Mode, Progress, RunFlags, SavedRun, Shards, Summary, files},
    run::{self, Choices, Options},
    search::shrink,
};
use clap::Args;
use detcd_runtime_sim::RecordedChoices;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

/// The default number of seeds.
const SEEDS: u64 = 100;
/// Maximum number of failure files for one fingerprint.
const FILES_PER_FINGERPRINT: u64 = 100;

/// Run seeds until one fails or all have run
#[derive(Args)]
#[command(after_long_help = EXAMPLES)]
pub struct Run {
    /// Number of seeds from 0, or a range: 1000, 5000..6000, 9c1f..+500 [default: 100, or no limit with --time]
    #[arg(long, value_name = "N|A..B", value_parser = args::seeds)]
    seeds: Option<Seeds>,
    /// Only this seed; with --time or --until-failure, from this seed on. Decimal, 0x hexadecimal, or a commit hash
    #[arg(long, value_name = "SEED", conflicts_with = "seeds", value_parser = parse_seed)]
    seed: Option<u64>,
    /// Run until a seed fails
    #[arg(long, conflicts_with_all = ["seeds", "keep_going"])]
    until_failure: bool,
    /// Start no more seeds after this time: 90s, 10m, 1h30m
    #[arg(long, value_name = "TIME", value_parser = args::duration)]
    time: Option<Duration>,
    /// Give most seeds more faults
    #[arg(long, conflicts_with = "no_aim")]
    explore: bool,
    /// Number of parallel runs [default: one per core]
    #[arg(long, value_name = "J")]
    jobs: Option<usize>,
    /// Continue after a failure
    #[arg(long)]
    keep_going: bool,
    /// The kind of runs: all, swarm, quick, disk, watch, lease, auth, members, space, restore, values, learners,
    /// archive, heavy
    #[arg(long, default_value = "all", value_parser = str::parse::<Profile>)]
    profile: Profile,
    /// Which simulation to use
    #[arg(long, value_enum, default_value = "member")]
    sim: Engine,
    /// Run the I-th of N shards of the seeds
    #[arg(long, value_name = "I/N", value_parser = args::shard)]
    shard: Option<Shard>,
    /// Run this share of the seeds twice and compare
    #[arg(long, value_name = "PERCENT", default_value = "0", value_parser = args::percent)]
    verify: u32,
    /// The format of the summary on standard output
    #[arg(long, value_enum, default_value = "text")]
    summary: Form,
    /// Write summary.json, junit.xml and a file per failure here
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Shrink the first failure of each fingerprint for about this long, and save it too
    #[arg(long, value_name = "TIME", requires = "out", value_parser = args::duration)]
    shrink: Option<Duration>,
    #[arg(long, value_enum, default_value = "auto")]
    progress: Mode,
    #[command(flatten)]
    flags: RunFlags,
}

const EXAMPLES: &str = "\
Examples:
  cargo etcdsim run --seeds 1000                        seeds 0 to 999 on every core; stops at the first failure
  cargo etcdsim run --seeds 5000..6000 --jobs 1         a range, on one core
  cargo etcdsim run --seeds $(git rev-parse HEAD)..+300 300 seeds derived from this commit
  cargo etcdsim run --until-failure                     all seeds, until one fails
  cargo etcdsim run --time 10m --keep-going --out found ten minutes, with a file for each failure
  cargo etcdsim run --time 1h --shard 3/20 --out out    the third of twenty machines; see `etcdsim merge`
  cargo etcdsim run --seeds 1000 --verify 5             one seed in twenty is run twice and must be the same
  cargo etcdsim run --profile quick --seeds 10000       small clusters and short runs
  cargo etcdsim run --sim replica --seeds 10000         the faster simulation
  cargo etcdsim run --explore --time 10m                more faults in each run
  cargo etcdsim run --time 1h --out out --shrink 60s    and shrink each kind of failure
  cargo etcdsim run --seeds 1000 --seeded-bug vote_no_sync
                                                        run until a seed finds this bug

Profiles:
  all      every feature, drawn independently, with every check
  swarm    fixed members without users or quota         quick   at most three members and short storms
  disk     disks and power; the links are fine          watch   many watchers, deletes and compactions
  lease    many leases                                  auth    users with permissions that change
  members  members are added, removed and replaced      space   a small quota, and automatic compaction
  restore  clusters that begin with data                values  large values, which move to checkpoints

Failures are printed as they are found, one line each, and at the end once per fingerprint: checker and message without
the parts that differ between seeds. At most 100 files are kept for one fingerprint.

Exit codes: 0 clean, 1 a violation, 2 undecided or usage error, 3 a simulator bug, \
130 interrupted (the summary is still written).";

impl Run {
    pub(super) fn run(&self) -> Result<u8, Error> {
        let flags = &self.flags;
        let options = flags.options(self.profile, self.sim)?;
        let seeds = self.seeds();
        let shard = self.shard.unwrap_or(Shard { index: 0, of: 1 });
        let ours = seeds.count.saturating_sub(shard.index).div_ceil(shard.of);
        let total = (seeds.count < u64::MAX).then_some(ours);

        let jobs = self.jobs.unwrap_or_else(args::cores).min(usize::try_from(ours).unwrap_or(usize::MAX));
        let mut pool = Pool::new(jobs)?;
        pool.keep_going = self.keep_going;
        pool.verify = self.verify;
        pool.time_limit = self.time;
        let mut reporter = Reporter {
            summary: Summary::default(),
            progress: Progress::new(self.progress, total, self.time),
            flags: flags.clone(),
            form: self.summary,
            out: self.out.as_deref().map(OutputFolder::new).transpose()?,
            shrink: self.shrink,
        };

        reporter.summary.runs.insert(flags.label(options));
        if shard.of > 1 {
            let run = format!("{} shards of {}", shard.of, flags.label(options));
            reporter.summary.shards.insert(run, Shards { of: shard.of, present: [shard.index + 1].into() });
        }

        let task = |number: u64| {
            let index = number.checked_mul(shard.of)?.checked_add(shard.index)?;
            let seed = seeds.first.wrapping_add(index);
            let run = self.explore.then(|| {
                let plan = run::plan(seed, options).branched(Branches::exploring(seed, self.profile));
                Box::new(SavedRun { plan, choices: RecordedChoices::default() })
            });
            (index < seeds.count).then_some(Task { seed, options, run })
        };
        pool.run(task, |done| reporter.report(&done))?;
        reporter.progress.clear();
        let mut summary = reporter.summary;
        pool.finish(&mut summary);
        if let Some(out) = &reporter.out {
            out.write("summary.json", &summary.to_json())?;
            out.write("junit.xml", &summary.to_junit())?;
        }
        println!("{}", self.summary.show(&summary));
        if let (Some(bug), Form::Text) = (&flags.bug, self.summary) {
            let verdict = if summary.failed > 0 { "found" } else { "NOT found" };
            println!("seeded bug {bug}: {verdict} within {} seeds", summary.seeds);
        }
        self.summary.repeat_failure(&summary);
        Ok(exit::of_summary(&summary))
    }

    fn seeds(&self) -> Seeds {
        let endless = self.until_failure || self.time.is_some();
        match (self.seeds, self.seed) {
            (Some(seeds), _) => seeds,
            (None, Some(first)) => Seeds { first, count: if endless { u64::MAX } else { 1 } },
            (None, None) => Seeds { first: 0, count: if endless { u64::MAX } else { SEEDS } },
        }
    }
}

/// Reports results while seeds run.
struct Reporter {
    summary: Summary,
    progress: Progress,
    flags: RunFlags,
    form: Form,
    out: Option<OutputFolder>,
    shrink: Option<Duration>,
}

impl Reporter {
    fn report(&mut self, done: &TaskResult) -> Result<(), String> {
        let TaskResult { options, outcome, again, .. } = done;
        self.summary.add(outcome);
        let mut failures: Vec<Failure> = Failure::of(outcome, *options, &self.flags).into_iter().collect();
        if let Some(again) = again {
            self.summary.verified += 1;
            failures.extend(Failure::of_two(outcome, again, *options, &self.flags));
        }
        for mut failure in failures {
            self.progress.clear();
            self.form.print_failure(&failure);
            let of_its_kind = self.summary.add_failure(&failure);
            if let Some(out) = self.out.as_ref().filter(|_| of_its_kind <= FILES_PER_FINGERPRINT) {
                // A second run records the choices: recording every seed would cost too much.
                let plan = run::plan(outcome.seed, *options).branched(outcome.branches);
                let ran = run::run_plan_with(plan.clone(), *options, Choices::Record);
                failure = failure.with_run(&plan, &ran);
                out.save(&failure)?;
                if let Some(budget) = self.shrink.filter(|_| of_its_kind == 1) {
                    out.save_shrunk(&plan, *options, &self.flags, budget)?;
                }
            }
        }
        let summary = &self.summary;
        let wrong = summary.failed + summary.broken + summary.differing;
        self.progress.show(summary.seeds, || summary.faults(), wrong);
        Ok(())
    }
}

/// The directory for summaries and failures.
struct OutputFolder(PathBuf);

impl OutputFolder {
    fn new(folder: &Path) -> Result<OutputFolder, String> {
        files::create_folder(folder)?;
        Ok(OutputFolder(folder.to_path_buf()))
    }

    fn write(&self, name: &str, text: &str) -> Result<(), String> {
        files::write(&self.0.join(name), format!("{}\n", text.trim_end()))
    }

    fn save_shrunk(
        &self,
        plan: &Plan,
        options: Options,
        flags: &RunFlags,
        budget: Duration,
    ) -> Result<(), String> {
        let Some(shrunk) = shrink::shrink(plan, options, budget, |_, _| {}) else { return Ok(()) };
        let Some(small) = Failure::of(&shrunk.ran.outcome, options, flags) else { return Ok(()) };
        let small = small.with_run(&shrunk.plan, &shrunk.ran);
        let text =
            serde_json::to_string_pretty(&small).map_err(|error| format!("{}: {error}", small.token))?;
        self.write(&format!("failures/{}-{}.small.json", small.token, small.fingerprint), &text)
    }

    fn save(&self, failure: &Failure) -> Result<(), String> {
        files::create_folder(&self.0.join("failures"))?;
        let text = serde_json::to_string(failure).map_err(|error| format!("{}: {error}", failure.token))?;
        self.write(&format!("failures/{}-{}.json", failure.token, failure.fingerprint), &text)
    }
}
