//! Salvage keeps a readable entry if and only if the member held it and the readable records prove that.
use super::{
    frame::Frame,
    oracle::{Log, Written, apply},
};
use detcd_core::wal::SalvageAnalysis;
use detcd_proto::{raftpb::Entry, walpb};
use std::ops::Range;

pub struct Evidence<'a> {
    pub wal: &'a Written,
    /// The frames of the runs that salvage has used, oldest first. Never empty.
    pub runs: Vec<Range<usize>>,
    pub checkpoint: &'a walpb::Snapshot,
    pub found: &'a SalvageAnalysis,
}

pub fn is_superseded(found: &SalvageAnalysis, entry: &Entry) -> bool {
    found.superseded.iter().any(|it| it.term == entry.term && it.indices.contains(&entry.index))
}

fn last_term<'a>(frames: impl IntoIterator<Item = &'a Frame>) -> u64 {
    let term = |it: &Frame| it.entry().map(|it| it.term).or(it.state().map(|it| it.term));
    frames.into_iter().filter_map(term).max().unwrap_or(0)
}

impl Evidence<'_> {
    pub fn check(&self, members: usize) -> Result<(), String> {
        let Evidence { wal: Written { frames, .. }, runs, checkpoint, found } = self;
        let readable = Vec::from_iter(runs.iter().flat_map(|run| &frames[run.clone()]));
        let is_alone = self.looks_alone(&readable, members);
        let (end, known_term) = (runs[runs.len() - 1].end, last_term(readable.clone()).max(checkpoint.term));
        let (mut log, mut installed) = (Log::new(), 0);
        for frame in &frames[..end] {
            apply(&mut log, frame);
            let snapshot = frame.mark().filter(|it| !log.contains_key(&it.index));
            installed = snapshot.map_or(installed, |it| it.index);
        }
        // The holes can hide the last leader, or all other voters.
        let is_informed =
            frames[end - 1..].iter().find_map(Frame::state).is_none_or(|it| it.term == known_term)
                && (!is_alone || members == 1);
        let states = Vec::from_iter(readable.iter().filter_map(|it| it.state()));
        let marks =
            readable.iter().filter_map(|it| it.mark()).chain([*checkpoint]).map(|it| (it.index, it.term));
        let mut anchors =
            Vec::from_iter(found.kept_entries.iter().map(|it| (it.index, it.term)).chain(marks.clone()));
        anchors.sort_unstable();
        ensure!(anchors.is_sorted_by_key(|(_, term)| term), "the terms of the salvaged log decrease");
        let mut unproven = Log::from_iter(found.kept_entries.iter().map(|it| (it.index, it)));
        let kept = unproven.clone();
        for (run, at) in runs.iter().flat_map(|run| run.clone().map(move |at| (run, at))) {
            let Some(entry) = frames[at].entry().filter(|it| it.index > checkpoint.index) else { continue };
            let (&Entry { index, term, .. }, later) = (entry, &frames[at + 1..run.end]);
            let [is_held, is_kept] = [&log, &kept].map(|log| log.get(&index) == Some(&entry));
            let next = anchors.partition_point(|it| it.0 <= index);
            let is_contradicted = anchors[next - 1].1 > term
                || anchors.iter().find(|it| it.0 >= index).is_some_and(|it| it.1 < term);
            ensure!(
                !is_contradicted || is_superseded(found, entry),
                "entry {index} of term {term} still counts"
            );
            ensure!(is_held || !is_kept || !is_informed, "the replaced entry {index} is kept");
            let is_standing = later.iter().all(|it| it.entry().is_none_or(|it| it.index > index));
            let is_newest = is_standing && run.end == end;
            ensure!(
                !(is_newest
                    && is_held
                    && index > installed
                    && term >= checkpoint.term
                    && is_superseded(found, entry))
                    || checkpoint.term > last_term(&frames[..end]),
                "entry {index} of the newest run is called superseded"
            );
            // The first entries of a restored cluster stand for its checkpoint.
            if term == 1 && states.iter().any(|it| it.term == 1 && it.vote != 0) {
                ensure!(
                    !is_kept || later.iter().all(|it| it.state().is_none()),
                    "a restored state passes for empty"
                );
                unproven.remove(&index);
                continue;
            }
            let is_proven = is_alone
                || is_newest
                    && later
                        .iter()
                        .filter_map(Frame::mark)
                        .all(|it| it.index != installed || index > installed)
                || anchors.get(next).is_some_and(|it| it.1 == term)
                || marks.clone().any(|mark| mark == (index, term))
                || states.iter().any(|it| it.term <= term && it.commit >= index)
                || later.iter().filter_map(Frame::state).any(|it| it.commit >= index)
                || kept.get(&(index + 1)).is_some_and(|next| later.iter().any(|it| it.entry() == Some(next)))
                || last_term(&frames[run.start..=at]) == known_term;
            if is_proven {
                if is_kept {
                    unproven.remove(&index);
                }
                let is_due = is_standing && is_held && is_informed && index > installed && !is_contradicted;
                ensure!(is_kept || !is_due, "entry {index} is dropped");
            }
        }
        ensure!(unproven.is_empty(), "the entries {:?} are kept without a proof", unproven.keys());
        Ok(())
    }

    /// Whether the records show the owner as a voter, and no sign of another voter.
    fn looks_alone(&self, readable: &[&Frame], members: usize) -> bool {
        if self.checkpoint.index > 0 || readable.iter().any(|it| it.mark().is_some_and(|it| it.index > 0)) {
            return self.found.owner.is_some() && members == 1;
        }
        let founders = readable.iter().filter_map(|it| it.entry()).filter(|it| it.term == 1);
        let mut ballots = readable.iter().filter_map(|it| it.state()).filter(|it| it.term > 1);
        founders.map(|it| it.index).eq([1])
            && self.found.owner.is_some_and(|owner| ballots.all(|it| it.vote == owner.node_id))
    }
}
