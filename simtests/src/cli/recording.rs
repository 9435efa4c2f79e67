//! `etcdsim replay DIR`: replays the recordings of members.
use super::exit::{BROKEN, CLEAN, Error, UNKNOWN, VIOLATION};
use crate::{
    check::verdict::Verdict,
    recordings::{
        self, Ending, Events, Folder, Incident, Replay, ReplaySummary, Stop, Violation, format_time,
    },
    report::Outputs,
};
use detcd_driver::recorder::GroupHeader;
use detcd_runtime_sim::Digest;
use std::path::PathBuf;

/// Maximum number of inputs, and of effects, that are printed for one turn.
const LINES: usize = 40;

pub struct ReplayOptions<'a> {
    pub paths: Vec<PathBuf>,
    pub stop: Stop,
    /// The number of events to print.
    pub trace: usize,
    pub outputs: &'a Outputs,
}

/// Parses the number of a turn, or a time as in logs.
pub fn stop(text: &str) -> Result<Stop, String> {
    let turn = text.parse().ok().map(Stop::Turn);
    turn.or_else(|| recordings::parse_time(text).map(Stop::Time))
        .ok_or_else(|| "expected the number of a turn, or a time such as 2026-01-31T03:04:05.678Z".to_owned())
}

pub fn replay(options: &ReplayOptions<'_>) -> Result<u8, Error> {
    let folders = options.paths.iter().map(|path| Folder::open(path)).collect::<Result<Vec<_>, _>>()?;
    let heads: Vec<&GroupHeader> =
        folders.iter().filter_map(|folder| Some(&folder.files.first()?.1)).collect();
    let mut members: Vec<_> = heads.iter().map(|head| head.member).collect();
    members.sort();
    members.dedup();
    if members.len() < folders.len() || heads.iter().any(|head| head.cluster != heads[0].cluster) {
        return Err("these are not the recordings of different members of one cluster".to_owned().into());
    }
    heads.iter().for_each(|head| print_head(head));
    let begun = heads.iter().map(|head| head.wall_ns).min().unwrap_or_default();
    let mut events = Events::new(begun, options.trace, folders.len() == 1);
    let incident = Incident::replay(&folders, options.stop, &mut events)?;
    let is_beyond = check_stop(options.stop, &folders, &incident)?;
    for replay in &incident.replays {
        let has_stopped = !matches!(replay.summary.end, Ending::Complete | Ending::Torn);
        if has_stopped || is_beyond || incident.violation().is_some() {
            print_state(replay);
        }
    }
    if folders.len() > 1 {
        print!("{incident}");
    }
    for (head, (folder, replay)) in heads.iter().zip(folders.iter().zip(&incident.replays)) {
        print_summary(head, folder, &replay.summary);
    }
    let (verdict, code) = verdict(&incident);
    events.conclude(&verdict);
    match &verdict {
        Verdict::Fail { checker, text } => println!("FAIL {checker}: {text}"),
        Verdict::Unknown(text) => println!("UNKNOWN: {text}"),
        _ => println!("CLEAN: this version decides as the recorded one did, and no rule is broken"),
    }
    if options.outputs.is_any() {
        let paths: Vec<String> = options.paths.iter().map(|path| path.display().to_string()).collect();
        let members: Vec<String> = members.iter().map(|member| events.name(*member)).collect();
        let title = format!("recording of {}", members.join(", "));
        let mut recording = events.finish(title, format!("etcdsim replay {}", paths.join(" ")));
        recording.conclude(&verdict, Digest::default());
        if code == UNKNOWN {
            recording.verdict.checker = "recording".to_owned();
        }
        print!("{}", options.outputs.make(&recording, |_| None)?);
    }
    Ok(code)
}

/// Rejects a stop before the first recorded turn. For a stop after the last turn, prints a notice and returns true.
fn check_stop(stop: Stop, folders: &[Folder], incident: &Incident<'_>) -> Result<bool, String> {
    let heads = || folders.iter().flat_map(|folder| &folder.files).map(|(_, head)| head);
    let summaries = || incident.replays.iter().map(|replay| &replay.summary);
    let is_beyond = stop != Stop::Never
        && incident.violation().is_none()
        && summaries().all(|summary| matches!(summary.end, Ending::Complete | Ending::Torn));
    let last_start = heads().map(|head| head.started_ns).max();
    let first_turn = heads().filter(|head| Some(head.started_ns) == last_start).map(|head| head.turn).min();
    match (stop, heads().map(|head| head.wall_ns).min(), first_turn) {
        (Stop::Time(at), Some(begin), _) if at < begin => {
            return Err(format!("--at is before the recording, which begins at {}", format_time(begin)));
        }
        (Stop::Turn(turn), _, Some(first)) if is_beyond && turn < first => {
            return Err(format!(
                "--at is before the recording, which has the last start's turns from {first} on"
            ));
        }
        _ => {}
    }
    if is_beyond {
        let end = summaries().map(|summary| summary.at).max().unwrap_or_default();
        println!("--at is not in the recording, which ends at {}; this is its last state", format_time(end));
    }
    Ok(is_beyond)
}

fn print_head(head: &GroupHeader) {
    println!(
        "member {} of cluster {}, recorded by version {} from {} on{}",
        head.member,
        head.cluster,
        head.program_version,
        format_time(head.wall_ns),
        if head.is_redacted { ", with stand-ins for values" } else { "" }
    );
}

/// Prints the member's state after its last turn, with the inputs and effects of that turn.
fn print_state(replay: &Replay<'_>) {
    let Some(replayer) = &replay.replayer else { return };
    print!("{}", recordings::state(replay.summary.at, replayer.replica()));
    print_some("given", replayer.last_inputs().iter().map(recordings::input));
    if let Some(last) = &replay.last {
        print_some("decided", last.effects.iter().filter_map(recordings::effect));
    }
}

fn print_some(label: &str, lines: impl Iterator<Item = String>) {
    let lines: Vec<String> = lines.collect();
    for line in lines.iter().take(LINES) {
        println!("  {label:<10}{line}");
    }
    if lines.len() > LINES {
        println!("  {label:<10}and {} more", lines.len() - LINES);
    }
}

fn print_summary(head: &GroupHeader, folder: &Folder, summary: &ReplaySummary) {
    let remark = match &summary.end {
        Ending::Complete => "",
        Ending::Torn => "; it ends inside a record, as after a power failure",
        Ending::Stopped => "; stopped",
        Ending::Differs { .. } => "; then this version differs",
        Ending::Panics { .. } => "; then the core panics",
    };
    println!(
        "member {}: {} turns of {} lives up to {}, {} states compared{remark}",
        head.member,
        summary.turns,
        summary.lives,
        format_time(summary.at),
        summary.states_compared
    );
    summary.gaps.iter().for_each(|gap| println!("  {gap}"));
    let short = folder.short.len() as u64 + summary.short;
    if short > 0 {
        println!("  {short} files end before their first turn");
    }
    if !folder.others.is_empty() {
        let number = folder.others.len();
        println!(
            "  {number} files are of an earlier member or another version: replay them from a directory of their own"
        );
    }
}

/// The verdict and its exit code. A violation takes precedence over a difference from the recording, since a later
/// version may differ on purpose.
fn verdict(incident: &Incident<'_>) -> (Verdict, u8) {
    let fail = |checker: &str, text: String| Verdict::Fail { checker: checker.to_owned(), text };
    if let Some(Violation { rule, text, at }) = incident.violation() {
        return (fail(rule, format!("{text}, at {}", format_time(*at))), VIOLATION);
    }
    for replay in &incident.replays {
        match &replay.summary.end {
            Ending::Complete | Ending::Torn | Ending::Stopped => {}
            Ending::Differs { turn, differences } => {
                let differences: Vec<String> = differences.iter().map(ToString::to_string).collect();
                let text = differences.join("; ");
                let text = format!("this version decides otherwise in turn {turn}: {text}");
                return (fail("replay", text), BROKEN);
            }
            Ending::Panics { turn, text, is_recorded: true } => {
                let text = format!("in turn {turn}, in which the member ended, too: {text}");
                return (fail("panic", text), VIOLATION);
            }
            Ending::Panics { turn, text, is_recorded: false } => {
                return (fail("replay", format!("this version panics in turn {turn}: {text}")), BROKEN);
            }
        }
    }
    match incident.replays.iter().flat_map(|replay| &replay.summary.gaps).next() {
        Some(gap) => {
            (Verdict::Unknown(format!("the turns that can be read break no rule, but {gap}")), UNKNOWN)
        }
        None => (Verdict::Clean, CLEAN),
    }
}
