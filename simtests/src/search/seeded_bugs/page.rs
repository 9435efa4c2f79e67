//! The page about seeded bugs: what each breaks, and how many seeds find it.
use super::{
    hunt::{Attempts, AttemptsByBug},
    impossible::{IMPOSSIBLE, Impossible},
};
use detcd_core::SeededBug;
use serde::{Deserialize, Serialize};
use std::fmt::Write;

/// The results of one hunt, or of several for different bugs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Figures {
    /// The command of each hunt, in order.
    pub commands: Vec<String>,
    /// Maximum number of seeds for one catch.
    pub seeds_max: u64,
    pub finds: AttemptsByBug,
    /// Results by consequences only, with triggered faults and without.
    pub aimed: AttemptsByBug,
    pub unaimed: AttemptsByBug,
    /// Results of plain seeds and of `run --explore`, measured together.
    #[serde(default, skip_serializing_if = "AttemptsByBug::is_empty")]
    pub random: AttemptsByBug,
    #[serde(default, skip_serializing_if = "AttemptsByBug::is_empty")]
    pub explored: AttemptsByBug,
}

impl Figures {
    /// Adds the results of an earlier hunt for bugs that this one did not look for.
    pub fn after(mut self, earlier: Figures) -> Figures {
        self.commands.splice(0..0, earlier.commands);
        self.seeds_max = self.seeds_max.max(earlier.seeds_max);
        for (now, before) in [
            (&mut self.finds, earlier.finds),
            (&mut self.aimed, earlier.aimed),
            (&mut self.unaimed, earlier.unaimed),
            (&mut self.random, earlier.random),
            (&mut self.explored, earlier.explored),
        ] {
            for (name, attempts) in before {
                let smallest = attempts.smallest.clone();
                let now = now.entry(name).or_insert(attempts);
                // Keeps the smallest plan if this hunt did not shrink.
                now.smallest = now.smallest.take().or(smallest);
            }
        }
        self
    }
}

/// The page in Markdown.
pub fn page(figures: &Figures, engine: &str) -> String {
    let mut page = format!(
        "# Seeded bugs\n\n\
         Bugs that can be compiled into a member to test the simulator. Over a third come from other systems or papers.\n\n\
         ```sh\ncargo etcdsim run --seeds 1000 --seeded-bug ack_before_sync\n```\n\n\
         *Seeds* is the mean number of random seeds until a check fails, in the {engine} simulation. `cargo etcdsim bugs` \
         measures it and writes this page.\n\n\
         | bug | what it breaks | source | seeds |\n|---|---|---|---:|\n"
    );
    for bug in SeededBug::ALL {
        if let Some(attempts) = figures.finds.get(bug.name()) {
            let source = if bug.seen_in().is_empty() { "own" } else { bug.seen_in() };
            let (bug, what, seeds) = (bug.name(), bug.what(), seeds(attempts));
            writeln!(page, "| `{bug}` | {what} | {source} | {seeds} |").expect("a String takes everything");
        }
    }
    if !figures.unaimed.is_empty() {
        page += "\n## Gain from triggered faults\n\n\
                 The same plans with triggered faults, and with as many faults at random times. Both are checked by consequences only.\n\n\
                 | bug | seeds, triggered | seeds, random times | gain |\n|---|---:|---:|---:|\n";
        for (name, without) in &figures.unaimed {
            let Some(with) = figures.aimed.get(name) else { continue };
            let (with, without, gain) = (seeds(with), seeds(without), gain(with, without));
            writeln!(page, "| `{name}` | {with} | {without} | {gain} |").expect("a String takes everything");
        }
    }
    if !figures.explored.is_empty() {
        page += &explored(figures);
    }
    page += "\n## Not possible yet\n\n| bug | what it would break | needs |\n|---|---|---|\n";
    for Impossible { name, what, needs, .. } in IMPOSSIBLE {
        writeln!(page, "| `{name}` | {what} | {needs} |").expect("a String takes everything");
    }
    page
}

/// The part about `run --explore`. Runs differ in length, so CPU time is compared.
fn explored(figures: &Figures) -> String {
    let mut part = "\n## Gain from more faults\n\n\
         CPU seconds for one catch, by plain seeds and by `run --explore`, on the same machine.\n\n\
         | bug | runs, plain | runs, more faults | CPU s, plain | CPU s, more faults | gain |\n|---|---:|---:|---:|---:|---:|\n"
        .to_owned();
    let mut sums = [0.0; 2];
    for (name, explored) in &figures.explored {
        let Some(random) = figures.random.get(name) else { continue };
        let (runs, times) = ([seeds(random), seeds(explored)], [cpu_seconds(random), cpu_seconds(explored)]);
        let [Some(slow), Some(fast)] = times else { continue };
        (sums[0], sums[1]) = (sums[0] + slow, sums[1] + fast);
        let gain = slow / fast;
        writeln!(part, "| `{name}` | {} | {} | {slow:.1} | {fast:.1} | {gain:.1} times |", runs[0], runs[1])
            .expect("a String takes everything");
    }
    let gain = sums[0] / sums[1];
    writeln!(part, "| all | | | {:.1} | {:.1} | {gain:.1} times |", sums[0], sums[1])
        .expect("a String takes everything");
    part
}

/// Mean CPU time per catch, with that of attempts that found nothing. None if there was no catch.
fn cpu_seconds(attempts: &Attempts) -> Option<f64> {
    let cpu_ns = attempts.catches.iter().map(|catch| catch.cpu_ns).sum::<u64>() + attempts.missed_cpu_ns;
    (!attempts.catches.is_empty()).then(|| cpu_ns as f64 / 1e9 / attempts.catches.len() as f64)
}

fn seeds(attempts: &Attempts) -> String {
    match (attempts.seeds_mean(), estimate(attempts)) {
        (Some(mean), _) => format!("{mean:.1}"),
        (None, Some(about)) => format!("about {about:.0}"),
        (None, None) => format!("> {}", attempts.missed_seeds),
    }
}

/// Seeds per catch, counting those of attempts that found nothing.
fn estimate(attempts: &Attempts) -> Option<f64> {
    let ran = attempts.catches.iter().map(|catch| catch.seeds).sum::<u64>() + attempts.missed_seeds;
    (!attempts.catches.is_empty()).then(|| ran as f64 / attempts.catches.len() as f64)
}

fn gain(with: &Attempts, without: &Attempts) -> String {
    match (estimate(with), estimate(without)) {
        (Some(with), Some(without)) => format!("{:.1} times", without / with),
        (Some(with), None) => format!("more than {:.0} times", (without.missed_seeds as f64 / with).floor()),
        _ => "not known".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::{super::hunt::Catch, *};

    fn found(seeds_max: u64, name: &str, missed_seeds: u64) -> Figures {
        let finds =
            AttemptsByBug::from([(name.to_owned(), Attempts { missed_seeds, ..Attempts::default() })]);
        let commands = vec![format!("hunt {name}")];
        Figures {
            commands,
            seeds_max,
            aimed: finds.clone(),
            unaimed: finds.clone(),
            finds,
            ..Figures::default()
        }
    }

    #[test]
    fn a_later_hunt_replaces_earlier_results_for_the_same_bugs() {
        let first = found(9, "vote_no_sync", 1).after(found(5, "dup_votes", 2));
        let both = found(7, "dup_votes", 3).after(first);
        assert_eq!(both.commands, ["hunt dup_votes", "hunt vote_no_sync", "hunt dup_votes"]);
        assert_eq!((both.seeds_max, both.finds["vote_no_sync"].missed_seeds), (9, 1));
        assert_eq!((both.finds["dup_votes"].missed_seeds, both.unaimed["dup_votes"].missed_seeds), (3, 3));
        assert!(page(&both, "replica").contains("| `vote_no_sync` |"));
    }

    #[test]
    fn attempts_that_found_nothing_count_in_the_estimate() {
        let found = |seeds: &[u64], missed_seeds| {
            let catch = |seeds: &u64| Catch { seed: 0, seeds: *seeds, cpu_ns: 0, checker: String::new() };
            Attempts { catches: seeds.iter().map(catch).collect(), missed_seeds, ..Attempts::default() }
        };
        let aimed = found(&[50, 150], 0);
        for (without, told, gain_told) in [
            (found(&[100, 300], 0), "200.0", "2.0 times"),
            (found(&[100, 300], 1000), "about 700", "7.0 times"),
            (found(&[], 2000), "> 2000", "more than 20 times"),
        ] {
            assert_eq!((seeds(&without), gain(&aimed, &without)), (told.to_owned(), gain_told.to_owned()));
        }
    }
}
