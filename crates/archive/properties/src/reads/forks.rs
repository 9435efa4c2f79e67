//! A clone writes to the chain of its original, or to a chain beside it.
use super::{
    Archive,
    history::{ENTRIES, History, LEASE_TTL_MIN},
    owners::{claim, coverage, mark},
    restores::refuses,
};
use detcd_archive::{
    ChainId, Error, Marker, Memory, Point,
    coverage::{Doubt, STALE_AFTER_MS},
    restore::{Notice, Request, Target, restore},
};
use detcd_runtime_sim::Rng;
use detcd_testkit::{at_once, difference::is_equal, property::same};

/// A store with only the first chain.
fn first_chain(archive: &Archive) -> (Memory, &History) {
    let (store, history) = (archive.store.memory.copy(), &archive.histories[0]);
    store.objects().retain(|name, _| name.contains(&history.name.id.to_string()));
    (store, history)
}

/// The entries `first..=last`, and a full copy.
fn objects(history: &History, (mut first, last): (u64, u64), copy: Option<Point>, rng: &mut Rng) -> Memory {
    let store = Memory::default();
    while first <= last {
        let file = history.file(first, last.min(first + rng.below(5)));
        first = file.name().last.index + 1;
        store.objects().insert(history.name.file(file.name()), file.encode(history.name));
    }
    if let Some(copy) = copy {
        store.objects().extend(history.full_copy(copy, history.step(copy.index).view.clone(), LEASE_TTL_MIN));
    }
    store
}

/// A target before the fork needs no branch. Any other target does, and a branch's number does not depend on the target.
pub fn check_branches(archive: &Archive, rng: &mut Rng) -> Result<(), String> {
    let (store, original) = first_chain(archive);
    let fork = rng.between(original.start().index + 1, ENTRIES);
    let (clone, last) = (original.fork(rng, fork), rng.between(fork, ENTRIES));
    let copy = Some(clone.step(rng.between(fork, last)).point).filter(|_| rng.coin());
    // A clone continues the chain at the end of a file.
    let first =
        original.files.keys().map(|file| file.first).filter(|first| *first <= fork).max().unwrap_or(fork);
    let added = objects(&clone, (first, last), copy, rng);
    let ends = [original.end(), clone.step(last).point];
    if ends[0] == ends[1] || added.objects().keys().any(|name| store.objects().contains_key(name)) {
        return Ok(());
    }
    store.objects().append(&mut added.objects());
    // Only the marker reveals a fork that ended before the newest full copy.
    if rng.coin() || original.copies.keys().any(|copy| copy.index > last) {
        mark(&store, original.name, Marker::FORKED_AT, Marker::Forked);
        same("the doubts", coverage(&store)?.1.doubts, vec![Doubt::Forked(original.name.id)])?;
    }
    let run = |target, branch| {
        at_once(restore(&store, Request { target, branch, ..Request::default() }, &mut Vec::new()))
    };
    let (newest, mut branches) = (run(Target::Newest, None), [(original, ends[0]), (&clone, ends[1])]);
    if matches!(&newest, Err(Error::Forked { ends: found, .. }) if *found != ends) {
        branches.reverse();
    }
    let forked = Error::Forked { chain: original.name.id, ends: branches.map(|(_, end)| end) };
    refuses(newest, &forked)?;
    let index = if rng.coin() { fork - rng.below(2) } else { rng.between(original.start().index, ENTRIES) };
    let point = original.step(index).point;
    let target =
        *rng.pick(&[Target::Time(point.time), Target::Revision(point.revision), Target::Entry(index)]);
    let steps = branches.map(|(history, end)| {
        history.steps()[..end.index as usize].iter().rfind(|step| match target {
            Target::Time(time) => step.point.time <= time,
            Target::Revision(revision) => step.point.revision == revision,
            _ => step.point.index == index,
        })
    });
    let is_shared = steps.iter().all(|step| step.is_some_and(|step| step.point.index < fork));
    for branch in [None, Some(0), Some(1)] {
        let judged = match (run(target, branch), steps[branch.unwrap_or(0)]) {
            (result, _) if branch.is_none() && !is_shared => refuses(result, &forked),
            (result, None) => refuses(result, &Error::Outside),
            (result, Some(step)) => same(
                "the state",
                result.map(|state| (state.point, is_equal(&state.view, &step.view))),
                Ok((step.point, true)),
            ),
        };
        judged.map_err(|why| format!("{target:?} on branch {branch:?} of a fork at entry {fork}: {why}"))?;
    }
    Ok(())
}

/// A second chain overlaps the first. Two histories give a refusal or a warning, and one history gives neither.
pub fn check_rivals(archive: &Archive, rng: &mut Rng) -> Result<(), String> {
    let (store, senior) = first_chain(archive);
    let (first, is_clone) = (rng.between(senior.start().index + 1, ENTRIES - 1), rng.permille(700));
    let mut junior = if is_clone { senior.fork(rng, first + 1) } else { senior.clone() };
    let (start, last) = (junior.step(first).point, rng.between(first + 1, ENTRIES));
    junior.name.id = ChainId { time: start.time, salt: 0 };
    store.objects().append(&mut objects(&junior, (first + 1, last), Some(start), rng).objects());
    let (mut end, outlives) = (junior.step(last).point, rng.permille(200));
    if outlives {
        end.time += 2 * STALE_AFTER_MS;
        store.objects().append(&mut objects(&junior, (1, 0), Some(end), rng).objects());
    }
    if rng.permille(700) {
        mark(&store, senior.name, senior.start(), claim(1, 1));
        mark(&store, junior.name, start, claim(rng.between(1, 2), 1));
    }
    if rng.coin() {
        mark(&store, senior.name, senior.end(), Marker::Alive);
    }
    let ids = [senior.name.id, junior.name.id];
    let doubt = is_clone.then_some(Doubt::Rivals([(ids[0], senior.end().time), (ids[1], end.time)]));
    let covered = coverage(&store)?.1;
    let expected = (senior.start().time, end.time.max(senior.end().time), Vec::from_iter(doubt));
    same("the coverage", (covered.since, covered.until, covered.doubts), expected)?;
    let run = |target, chain| {
        at_once(restore(&store, Request { target, chain, ..Request::default() }, &mut Vec::new()))
    };
    let unknown = ChainId { time: 1, salt: 1 };
    refuses(run(Target::Newest, Some(unknown)), &Error::NoSuchChain(unknown))?;
    let (several, is_last) = (Error::SeveralChains(ids.into()), end.time >= senior.end().time);
    if is_clone {
        refuses(run(Target::Time(start.time), None), &several)?;
    }
    if is_clone && is_last && !outlives {
        refuses(run(Target::Newest, None), &several)?;
        return same("the chosen chain", run(Target::Newest, Some(ids[1])).map(|state| state.point), Ok(end));
    }
    let newest = run(Target::Newest, None).map(|state| (state.chain.id, state.notices));
    same(
        "the newest of two chains",
        newest,
        Ok((ids[usize::from(is_last)], Vec::from_iter(doubt.map(Notice::Doubt)))),
    )
}
