//! Reports and exports of real runs can be read back.

use detcd_jepsen_like::{
    check::{self, Verdict, etcd, wgl},
    formats::{
        jepsen,
        robustness::{self, LeftOut},
    },
    subject::{self, Subject},
};
use detcd_simtests::{
    report::{
        diff,
        export::{self, ExportFile, Format},
        page::page,
    },
    run::{
        self, Options, Outcome,
        recording::{
            CallResult, Recording,
            derive::{self, Role},
        },
        run,
    },
};
use std::{collections::BTreeSet, iter::Peekable, str::Chars, sync::OnceLock};

/// Seeds with three and five members, watchers, faults and triggered faults.
const SEEDS: [u64; 4] = [7, 8, 16, 23];

/// Runs each seed once for all tests.
fn recorded(seed: u64) -> &'static (Outcome, Box<Recording>) {
    static RUNS: [OnceLock<(Outcome, Box<Recording>)>; SEEDS.len()] =
        [const { OnceLock::new() }; SEEDS.len()];
    let index = SEEDS.iter().position(|known| *known == seed).unwrap();
    RUNS[index].get_or_init(|| {
        let mut outcome = run(seed, Options { record: true, ..Options::default() });
        let recording = outcome.recording.take().unwrap();
        (outcome, recording)
    })
}

#[test]
fn recording_does_not_change_a_run() {
    for seed in SEEDS {
        let (outcome, recording) = recorded(seed);
        let plain = run(seed, Options { trace: true, ..Options::default() });
        assert_eq!((outcome.digest, &outcome.verdict), (plain.digest, &plain.verdict));
        assert_eq!(recording.text(), plain.text.unwrap());
        assert_eq!(recording.digest, outcome.digest.to_string());
    }
}

/// These seeds have changed pages, and watchers at the limit of a budget.
#[test]
fn recording_uses_none_of_a_members_pages_or_budgets() {
    for seed in [0x603, 0x79f, 0x7bf] {
        let digest = |record| run(seed, Options { record, ..Options::default() }).digest;
        assert_eq!(digest(true), digest(false), "{seed:#x}");
    }
}

#[test]
fn a_recording_lists_every_counted_fault() {
    let mut total = 0;
    for seed in SEEDS {
        let (outcome, recording) = recorded(seed);
        let plan = run::plan(seed, Options::default());
        let faults: BTreeSet<&str> = plan
            .faults
            .iter()
            .map(|fault| fault.kind.name())
            .chain(plan.lasting_fault.map(|fault| fault.ailment.fault(0, 1).name()))
            .collect();
        let is_fault = |what: &str| what.starts_with("aimed") || faults.contains(what);
        let counted: u64 = outcome.counts.iter().filter(|(what, _)| is_fault(what)).map(|(_, n)| n).sum();
        assert_eq!(recording.faults.len() as u64, counted, "seed {seed}: {:#?}", recording.faults);
        total += counted;
    }
    assert!(total > 10);
}

#[test]
fn derived_messages_and_roles_agree_with_the_counters() {
    for seed in SEEDS {
        let (outcome, recording) = recorded(seed);
        let flights = derive::flights(&recording.events);
        let arrived = flights.iter().filter(|flight| flight.arrived.is_some()).count() as u64;
        // Messages that are repeated later or misrouted are not matched.
        let delivered = outcome.counts["net: message delivered"];
        assert!(arrived <= delivered && arrived * 10 >= delivered * 8, "{arrived} of {delivered}");
        assert!(flights.iter().all(|flight| flight.arrived.is_none_or(|at| at >= flight.sent)));
        let tracks = derive::tracks(recording);
        assert_eq!(tracks.len(), recording.members);
        assert!(tracks.iter().any(|track| track.roles.iter().any(|span| span.is == Role::Leader)));
        for track in tracks {
            // The roles of a member cover the whole run.
            assert_eq!(track.roles.first().map(|span| span.from), Some(0));
            assert!(track.roles.windows(2).all(|pair| pair[0].upto == pair[1].from));
            assert_eq!(track.roles.last().map(|span| span.upto), Some(recording.simulated_ns));
        }

        let asked: Vec<_> = recording.calls.iter().filter(|call| call.client < 1_000).collect();
        assert!(asked.iter().all(|call| call.member.is_some() && call.call_event.is_some()));
        for call in &asked {
            let (Some(ret), Some(point)) = (call.ret, call.point) else { continue };
            assert!(
                call.call <= point.at && (point.at <= ret || call.result == CallResult::Unknown),
                "{call:?}"
            );
        }
        // In a clean run every successful write has a point.
        let placed = |call: &&&detcd_simtests::run::recording::Call| {
            call.result == CallResult::Ok && call.operation.request.can_write()
        };
        let lost = asked.iter().filter(placed).find(|call| call.point.is_none());
        assert!(lost.is_none(), "{lost:?}");
    }
}

#[test]
fn every_export_of_a_real_run_can_be_read() {
    assert!(SEEDS.iter().any(|&seed| !recorded(seed).1.watchers.is_empty()));

    for seed in SEEDS {
        let (_, recording) = recorded(seed);
        let one = |format| {
            let (mut files, _) = export::files(recording, format);
            assert_eq!(files.len(), 1);
            String::from_utf8(files.remove(0).content).unwrap()
        };
        let trace: serde_json::Value = serde_json::from_str(&one(Format::Perfetto)).unwrap();
        assert!(trace["traceEvents"].as_array().unwrap().len() > recording.calls.len());

        assert_eq!(Recording::parse(&one(Format::Recording)).unwrap().events, recording.events);

        let steps = one(Format::Tla);
        assert!(steps.contains("InitState"), "{seed}");
        assert!(steps.lines().all(|line| serde_json::from_str::<serde_json::Value>(line).is_ok()));

        let shiviz = one(Format::Shiviz);
        let lines: Vec<&str> = shiviz.lines().skip(2).collect();
        assert_eq!(lines.len(), 2 * recording.events.len());
        for pair in lines.chunks(2) {
            let (host, clock) = pair[1].split_once(' ').unwrap();
            let clock: std::collections::BTreeMap<String, u64> = serde_json::from_str(clock).unwrap();
            assert!(clock[host] > 0);
        }

        // A clean run is legal for other checkers too.
        let edn = one(Format::Edn);
        let read = jepsen::read(&edn).unwrap();
        let checked = subject::judge(&read, Subject::Register, &wgl::Options::default()).unwrap();
        assert!(checked.verdict.is_ok(), "{seed}: {:?}", checked.verdict);
        for line in edn.lines() {
            let mut chars = line.chars().peekable();
            read_edn(&mut chars);
            assert_eq!(chars.next(), None, "{line}");
        }

        let (files, _) = export::files(recording, Format::Robustness);
        let verdict = of_report(&files);
        assert!(verdict.violation().is_none(), "{seed}: {verdict:?}");
        let named =
            |name: &str| files.iter().filter(|file| file.path.ends_with(name)).collect::<Vec<&ExportFile>>();
        assert!(!named("operations.json").is_empty());
        let left_out = std::str::from_utf8(&named(LeftOut::FILE)[0].content).unwrap();
        let left_out = LeftOut::parse(left_out).unwrap();
        assert_eq!(named("watch.json").len() + left_out.watchers, recording.watchers.len());
        for file in files.iter().filter(|file| file.path.extension().is_some_and(|ext| ext == "json")) {
            for line in std::str::from_utf8(&file.content).unwrap().lines() {
                serde_json::from_str::<serde_json::Value>(line).unwrap();
            }
        }
        for member in 1..=recording.members {
            let folder = format!("server-m{member}/member/wal");
            assert!(files.iter().any(|file| file.path.starts_with(&folder) && !file.content.is_empty()));
        }
    }
}

#[test]
fn a_page_contains_its_recording() {
    let ((_, one), (_, other)) = (recorded(SEEDS[0]), recorded(SEEDS[1]));
    let page = page(one);
    assert_eq!(diff::lines_of_file(&page).unwrap(), diff::lines(one));
    assert_eq!(diff::diverge(&diff::lines(one), &diff::lines(one)), None);
    let parted = diff::diverge(&diff::lines(one), &diff::lines(other)).unwrap();
    assert_ne!(parted.left.first(), parted.right.first());
}

/// Checks a report that has every write.
fn of_report(files: &[ExportFile]) -> Verdict {
    let text = |file: &ExportFile| String::from_utf8(file.content.clone()).unwrap();
    let left_out = files.iter().find(|file| file.path.ends_with(LeftOut::FILE)).unwrap();
    if !LeftOut::parse(&text(left_out)).unwrap().is_harmless() {
        return Verdict::Unknown("writes are missing".into());
    }
    let mut report = robustness::Report::default();
    for file in files {
        if file.path.ends_with("operations.json") {
            report.operations(&text(file)).unwrap();
        } else if file.path.ends_with("watch.json") {
            report.watches(0, &text(file)).unwrap();
        }
    }
    let options = etcd::Options { lease_expiry: true, auto_compaction: true, ..etcd::Options::default() };
    check::check_all(&report.history(), &options).verdict
}

/// Parses the EDN values that occur in a history.
fn read_edn(chars: &mut Peekable<Chars<'_>>) {
    while chars.peek().is_some_and(|c| c.is_whitespace() || *c == ',') {
        chars.next();
    }
    match chars.next().unwrap() {
        '{' => read_until(chars, '}'),
        '[' => read_until(chars, ']'),
        '"' => loop {
            match chars.next().unwrap() {
                '"' => return,
                '\\' => assert!("\"\\nrtu".contains(chars.next().unwrap())),
                c => assert!(!c.is_control()),
            }
        },
        c => {
            assert!(c.is_alphanumeric() || ":-".contains(c), "{c} begins nothing");
            while chars.peek().is_some_and(|c| c.is_alphanumeric() || "-.".contains(*c)) {
                chars.next();
            }
        }
    }
}

fn read_until(chars: &mut Peekable<Chars<'_>>, end: char) {
    loop {
        while chars.peek().is_some_and(|c| c.is_whitespace() || *c == ',') {
            chars.next();
        }
        if chars.peek() == Some(&end) {
            chars.next();
            return;
        }
        read_edn(chars);
    }
}
