//! Counts verdicts, and shows each kind of difference by its smallest case.

use super::Drawn;
use super::differences::MEANT;
use super::judge::Judge;
use super::verdict::{Difference, Verdict, kind};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use std::collections::BTreeMap;

/// Kinds of differences that are shown with an example.
const SHOWN: usize = 20;

/// Chains among which every difference that is meant occurs.
const ENOUGH: u64 = 100_000;

/// The beginnings of the texts that operators meet. They have to be Go's, word for word.
const USUAL_TEXTS: &[&str] = &[
    "x509: certificate has expired or is not yet valid",
    "x509: certificate signed by unknown authority",
    "x509: certificate is valid for ",
    "x509: certificate is not valid for any names",
    "x509: certificate relies on legacy Common Name field",
    "x509: cannot validate certificate for ",
    "x509: certificate specifies an incompatible key usage",
    "x509: certificate is not authorized to sign",
    "x509: too many intermediates",
    "x509: unhandled critical extension",
    "x509: negative serial number",
    "x509: malformed certificate",
    "x509: trailing data",
];

#[derive(Default)]
pub struct Report {
    /// The texts of Go's verdicts, and how often they occurred.
    outcomes: BTreeMap<String, usize>,
    /// The first case of each kind of difference, and the number of such cases.
    found: BTreeMap<String, (Drawn, Difference, usize)>,
    meant: Vec<usize>,
}

impl Report {
    pub fn add(&mut self, drawn: &Drawn, go: &Verdict, ours: &Verdict) {
        let outcome = |result: &Result<(), String>| {
            result.as_ref().map_or_else(|text| kind(text), |()| "accepted".to_owned())
        };
        let mut texts = match &go.file {
            Ok(()) => {
                vec![format!("client: {}", outcome(&go.client)), format!("server: {}", outcome(&go.server))]
            }
            Err(_) => vec![format!("file: {}", outcome(&go.file))],
        };
        if go.leaf.is_ok() {
            texts.extend(go.allowed.iter().map(|name| format!("allowed name: {}", outcome(name))));
        }
        for text in texts {
            *self.outcomes.entry(text).or_default() += 1;
        }
        self.meant.resize(MEANT.len(), 0);
        let differences = go.differences(ours);
        let words = if differences.is_empty() { String::new() } else { drawn.build().1.join("\n") };
        for difference in differences {
            if let Some(at) = MEANT.iter().position(|meant| (meant.covers)(&difference, &words)) {
                self.meant[at] += 1;
                continue;
            }
            let found = self.found.entry(difference.kind());
            found.or_insert_with(|| (drawn.clone(), difference, 0)).2 += 1;
        }
    }

    /// Prints everything, and fails if something differs that has to be equal.
    pub fn finish(self, judge: &mut Judge, chains: u64) {
        let accepted = self.outcomes.get("client: accepted").map_or(0, |count| *count as u64);
        let is_balanced = (chains * 2 / 5..chains * 7 / 10).contains(&accepted);
        let mut outcomes: Vec<_> = self.outcomes.into_iter().collect();
        outcomes.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        for (text, count) in outcomes {
            println!("{count:>8}  {text}");
        }
        for (meant, count) in MEANT.iter().zip(&self.meant) {
            println!("{count:>8}  explained differences: {}", meant.name);
        }
        let mut found: Vec<_> = self.found.into_values().collect();
        found.sort_by_key(|(_, difference, count)| (!difference.is_fault(), std::cmp::Reverse(*count)));
        let faults = found.iter().filter(|(_, difference, _)| difference.is_fault()).count();
        println!("{chains} chains: {faults} kinds of faults, {} of other texts", found.len() - faults);
        for (drawn, difference, count) in found.iter().take(SHOWN) {
            let drawn = reduce(judge, drawn, difference);
            println!(
                "\n{count} times, for example with seed {} (CHAINS={0}..{}):",
                drawn.seed,
                drawn.seed + 1
            );
            for words in drawn.build().1 {
                println!("  - {words}");
            }
            println!("  {}, Go:   {}", difference.place, shown(&difference.go));
            println!("  {}, ours: {}", difference.place, shown(&difference.ours));
        }
        let absent =
            MEANT.iter().zip(&self.meant).filter(|(_, count)| **count == 0).map(|(meant, _)| meant.name);
        let absent: Vec<&str> = absent.collect();
        assert!(chains < ENOUGH || absent.is_empty(), "remove the differences that do not occur: {absent:?}");
        assert!(
            chains < 1000 || is_balanced,
            "Go accepts {accepted} of {chains} chains, which are to be about half"
        );
        assert_eq!(faults, 0, "verdicts differ from Go's, see above");
    }
}

impl Difference {
    fn kind(&self) -> String {
        let text = |result: &Result<String, String>| {
            result.as_ref().map_or_else(|text| kind(text), |_| "accepted".to_owned())
        };
        format!("{}: {} / {}", self.place, text(&self.go), text(&self.ours))
    }

    fn is_fault(&self) -> bool {
        let of_certificate = |text: &str| text.find("x509: ").map_or(0, |at| at);
        let is_usual =
            |text: &String| USUAL_TEXTS.iter().any(|usual| text[of_certificate(text)..].starts_with(usual));
        !self.is_of_texts() || self.go.as_ref().is_err_and(is_usual)
    }
}

fn shown(result: &Result<String, String>) -> String {
    match result {
        Ok(text) => format!("{text:?}"),
        Err(text) => format!("refused, {text}"),
    }
}

/// Leaves out every deviation without which the difference remains.
fn reduce(judge: &mut Judge, drawn: &Drawn, difference: &Difference) -> Drawn {
    let mut smallest = drawn.clone();
    for at in (0..drawn.deviations.len()).rev() {
        let mut smaller = smallest.clone();
        smaller.deviations.remove(at);
        let cases = [smaller.build().0];
        judge.send(&cases);
        let differences = judge.verdicts(&cases)[0].differences(&Verdict::of(&cases[0]));
        if differences.iter().any(|other| other.kind() == difference.kind()) {
            smallest = smaller;
        }
    }
    smallest
}

/// Prints the case as files.
pub fn show(drawn: &Drawn) {
    let (case, words) = drawn.build();
    println!("{}", words.join("\n"));
    println!("dialled: {:?}, allowed: {:?}, seconds since 1970: {}", case.dialled, case.allowed, case.now);
    println!("trusted:\n{}", String::from_utf8_lossy(&case.file));
    for der in &case.shown {
        println!("shown:\n-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----", STANDARD.encode(der));
    }
}
