//! Chains of certificates, drawn from seeds, get the same verdicts from this crate as from Go's `crypto/x509`.
//!
//! `CHAINS=100000` compares more of them than the usual few thousand. `CHAINS=7..8` compares the chain of seed 7 and prints
//! it. Both need Go, without which the usual run is skipped.

mod damage;
mod der;
mod deviations;
mod differences;
mod draw;
mod file;
mod judge;
mod keys;
mod name;
mod plan;
mod report;
mod revocation;
mod time;
mod verdict;

use deviations::Deviation;
use draw::Draw;
use judge::Judge;
use plan::{Case, Plan};
use report::Report;
use std::ops::Range;
use verdict::Verdict;

/// Chains of the usual run.
const USUAL: u64 = 3000;

/// Rare chains that the usual run adds: bytes behind an RSA key, and a bracket in the host of a URI.
const RARE: [u64; 2] = [1_051_150_441, 1_051_082_921];

/// Chains that are judged at a time.
const BATCH: usize = 1000;

/// The case of a seed, before it is built.
#[derive(Clone, Debug)]
struct Drawn {
    seed: u64,
    deviations: Vec<Deviation>,
}

impl Drawn {
    fn new(seed: u64) -> Drawn {
        Drawn { seed, deviations: Deviation::draw_all(&mut Draw::new(seed)) }
    }

    /// The case, and its deviations in words.
    fn build(&self) -> (Case, Vec<String>) {
        let mut plan = Plan::plain();
        let words = self.deviations.iter().map(|deviation| deviation.apply(&mut plan)).collect();
        let mut draw = Draw::new(!self.seed);
        plan.allowed = (0..4).map(|_| deviations::host_or_address(&mut draw)).collect();
        let case = Case { revocations: revocation::list(&mut draw), ..plan.case() };
        (case, words)
    }
}

fn seeds() -> Option<Range<u64>> {
    let text = std::env::var("CHAINS").ok()?;
    let number = |text: &str| text.parse().expect("CHAINS is a number or a range of seeds");
    Some(match text.split_once("..") {
        Some((from, to)) => number(from)..number(to),
        None => 0..number(&text),
    })
}

#[test]
fn verdicts_are_those_of_go() {
    let mut judge = match Judge::start() {
        Ok(judge) => judge,
        Err(why) => {
            assert!(seeds().is_none(), "{why}");
            return detcd_test_cluster::skip(&why).unwrap();
        }
    };
    let seeds = seeds().map_or_else(|| (0..USUAL).chain(RARE).collect(), Vec::from_iter);
    let mut report = Report::default();
    for batch in seeds.chunks(BATCH) {
        let drawn: Vec<Drawn> = batch.iter().copied().map(Drawn::new).collect();
        let cases: Vec<Case> = drawn.iter().map(|drawn| drawn.build().0).collect();
        judge.send(&cases);
        let ours: Vec<Verdict> = cases.iter().map(Verdict::of).collect();
        for ((drawn, ours), go) in drawn.iter().zip(&ours).zip(judge.verdicts(&cases)) {
            report.add(drawn, &go, ours);
        }
    }
    if let [seed] = seeds[..] {
        report::show(&Drawn::new(seed));
    }
    report.finish(&mut judge, seeds.len() as u64);
}

#[test]
fn a_seed_gives_the_same_case_again() {
    for seed in 0..50 {
        let [first, second] = [(); 2].map(|()| Drawn::new(seed).build());
        assert_eq!(first.1, second.1);
        // The signatures of RSA-PSS are random.
        if first.1.iter().all(|words| !words.contains("Pss") && !words.contains("algorithm")) {
            assert_eq!((first.0.file, first.0.shown), (second.0.file, second.0.shown), "seed {seed}");
        }
    }
}
