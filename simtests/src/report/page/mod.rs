//! One run as one HTML file that needs no network and no libraries.
//!
//! The file is a template (`page.html`) with a style sheet, two scripts and the data as JSON. The data is derived here,
//! where it can be tested; the scripts only draw.
use crate::run::recording::{
    Fault, Recording,
    derive::{self, Flight, Track},
    renewals::{Renewal, renewals},
};
use crate::{
    check::checkers::READER,
    report::explain::{describe_triggered, summarize},
};
use detcd_jepsen_like::report::escaped;
use detcd_runtime_sim::{Event, Recorded};
use serde::Serialize;

const TEMPLATE: &str = include_str!("page.html");
const STYLE: &str = include_str!("page.css");
const DIAGRAM: &str = include_str!("diagram.js");
const SCRIPT: &str = include_str!("page.js");

#[derive(Serialize)]
struct Data<'a> {
    recording: &'a Recording,
    /// The text of each event, without its time.
    lines: Vec<String>,
    faults: Vec<Fault>,
    flights: Vec<Flight>,
    tracks: Vec<Track>,
    renewals: Vec<Renewal>,
    reader: u32,
    /// The verdict in one sentence.
    sentence: String,
    /// The times and texts of the events that led to the violation.
    steps: Vec<(u64, String)>,
}

pub fn page(recording: &Recording) -> String {
    let (sentence, steps) = summarize(recording);
    let (mut flights, tracks) = (derive::flights(&recording.events), derive::tracks(recording));
    // A message to a member that is not recorded may have arrived.
    flights.retain(|flight| {
        let role = || tracks.get(flight.to)?.roles.iter().rfind(|span| span.from <= flight.sent);
        flight.arrived.is_some() || role().is_none_or(|span| span.is != derive::Role::Unknown)
    });
    let data = Data {
        recording,
        lines: recording.events.iter().map(|kept| named(kept.event.to_string(), recording)).collect(),
        faults: shown_faults(recording),
        flights,
        tracks,
        renewals: renewals(&recording.events),
        reader: READER,
        sentence,
        steps,
    };
    let json = serde_json::to_string(&data).expect("a recording holds nothing that JSON cannot");
    fill(&[
        ("title", &escaped(&format!("{} {}", recording.verdict.word, recording.title))),
        ("style", STYLE),
        ("data", &escape_for_script(&json)),
        ("diagram", DIAGRAM),
        ("script", SCRIPT),
    ])
}

/// The recording's faults, with triggered faults in plain words, followed by the epilogue's lost disks.
fn shown_faults(recording: &Recording) -> Vec<Fault> {
    let mut faults = recording.faults.clone();
    for fault in &mut faults {
        if let Some(text) = describe_triggered(recording, fault) {
            fault.text = text;
        }
    }
    faults.extend(epilogue_faults(recording));
    faults
}

/// The disks that the epilogue wiped or rolled back. Without a label, a member's falling term would look like a bug.
fn epilogue_faults(recording: &Recording) -> Vec<Fault> {
    let Some(epilogue) = recording.configuration.iter().find(|line| line.label == "epilogue") else {
        return Vec::new();
    };
    let mut faults = Vec::new();
    let mut is_healed = false;
    for (index, Recorded { at, event }) in recording.events.iter().enumerate() {
        is_healed |= matches!(event, Event::Harness { line } if line == "everything heals");
        if let Event::Disk { member, what, .. } = event
            && what == "wiped"
            && is_healed
        {
            let text = format!("disk of m{} replaced (epilogue: {})", member + 1, epilogue.text);
            faults.push(Fault { from: *at, upto: *at, text, members: vec![*member], event: index });
        }
    }
    faults
}

/// Gives real members their names. The members of an event are among the first words of its line.
fn named(line: String, recording: &Recording) -> String {
    let Some(origin) = &recording.origin else { return line };
    let name = |word: &str| origin.names.get(word.strip_prefix('m')?.parse::<usize>().ok()?.checked_sub(1)?);
    let words = line.splitn(5, ' ').enumerate();
    let words = words.map(|(nth, word)| name(word).filter(|_| nth < 4).map_or(word, String::as_str));
    words.collect::<Vec<_>>().join(" ")
}

/// Replaces each `{{name}}`, in one pass: inserted text is not searched again.
fn fill(parts: &[(&str, &str)]) -> String {
    let mut page = String::new();
    let mut rest = TEMPLATE;
    for (name, part) in parts {
        let hole = format!("{{{{{name}}}}}");
        let (before, after) =
            rest.split_once(&hole).expect("the template has a hole for every part, in order");
        page.push_str(before);
        page.push_str(part);
        rest = after;
    }
    page + rest
}

/// Escapes JSON so that it cannot end its script element or begin a comment.
fn escape_for_script(json: &str) -> String {
    json.replace('<', "\\u003c")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::recording::Line;

    const NASTY: &str = "</script><script>alert(1)</script><!-- {{script}} \u{2028} \" & '";

    fn nasty() -> Recording {
        let event = Event::Client { client: 0, line: NASTY.to_owned() };
        Recording {
            format: crate::run::recording::FORMAT,
            title: NASTY.into(),
            members: 1,
            events: vec![Recorded { at: 5, event }],
            ..Recording::default()
        }
    }

    #[test]
    fn values_are_escaped() {
        let page = page(&nasty());
        // The template has one element of data and one of code.
        assert_eq!(page.matches("</script>").count(), 2);
        assert_eq!(page.matches("<script").count(), 2);
        assert!(!page.contains("<!-- {{"));
        assert!(page.contains("&lt;/script&gt;&lt;script&gt;"));
        assert_eq!(page.matches(SCRIPT).count(), 1);
    }

    #[test]
    fn the_recording_can_be_read_back_from_a_page() {
        let recording = nasty();
        let back = crate::report::diff::recording_of_page(&page(&recording));
        assert_eq!(back.expect("it is there").events, recording.events);
    }

    #[test]
    fn triggered_faults_and_the_disks_of_an_epilogue_are_labelled() {
        let harness = |at: u64, line: &str| Recorded { at, event: Event::Harness { line: line.to_owned() } };
        let wiped = |at: u64| Recorded {
            at,
            event: Event::Disk { member: 0, what: "wiped".to_owned(), name: String::new() },
        };
        let events = vec![
            harness(1, "trap: m2 at Compacted"),
            harness(2, "Pause of m2 for 300 us"),
            wiped(3),
            harness(4, "everything heals"),
            wiped(5),
        ];
        let epilogue = Line { label: "epilogue".into(), text: "one member loses its disk".into() };
        let recording = Recording {
            configuration: vec![epilogue],
            faults: derive::faults(&events),
            events,
            ..Recording::default()
        };
        let texts: Vec<String> = shown_faults(&recording).into_iter().map(|fault| fault.text).collect();
        assert_eq!(
            texts,
            [
                "m2 is paused for 0.3 ms; triggered when it has applied a compaction",
                "disk of m1 replaced (epilogue: one member loses its disk)",
            ]
        );
    }

    #[test]
    fn the_page_needs_no_network() {
        let page = page(&nasty());
        for word in ["http:", "https:", "src=", "@import", "url(", "fetch("] {
            assert!(!page.contains(word), "the page mentions {word}");
        }
    }
}
