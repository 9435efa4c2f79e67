//! Runs a property test of a component, with the same outcome and recording as a cluster has.
use super::{
    Options, Outcome, Verdict,
    recording::{FORMAT, Line, Recording, derive},
};
use detcd_runtime_sim::transcript::line;
use detcd_testkit::property::{Played, Property};

pub fn check_property(property: &Property, seed: u64, options: Options) -> Outcome {
    let (result, Played { counts, digest, events, simulated_ns, mut worlds }) =
        property.check(seed, options.bugs, options.trace || options.record);
    let verdict =
        result.err().map_or(Verdict::Clean, |text| Verdict::Fail { checker: property.name.into(), text });
    let text = options.trace.then(|| {
        worlds.iter().flat_map(|(_, events)| events).map(|kept| line(kept.at, &kept.event) + "\n").collect()
    });
    let recording = options.record.then(|| {
        // A property stops at its first failure, so the last world contains the failure.
        let (members, events) = worlds.pop().unwrap_or_default();
        let lines = [("property", property.name), ("rule", property.rule)];
        let mut recording = Recording {
            format: FORMAT,
            title: format!("etcdsim scenario {}, seed {seed:#x}", property.name),
            seed: format!("{seed:#x}"),
            configuration: lines.map(|(label, text)| Line { label: label.into(), text: text.into() }).into(),
            faults: derive::faults(&events),
            members,
            simulated_ns: events.last().map_or(0, |last| last.at),
            counts: counts.iter().map(|(&what, &n)| (what.to_owned(), n)).collect(),
            events,
            ..Recording::default()
        };
        recording.conclude(&verdict, digest);
        Box::new(recording)
    });
    Outcome { seed, verdict, counts, digest, events, simulated_ns, text, recording, ..Outcome::default() }
}
