//! The expected results of the readers that scan whole chains: catalog, verify, changes, takeover and retention.
use super::{
    Archive,
    faults::FaultyStore,
    history::{self, CLUSTER, History},
};
use detcd_archive::{
    Chain, ChainId, ChainName, Error, FileName, Manifest, Memory, Owner, Point, Stretch, chains,
    changes::{Found, Request, changes},
    retention::{Policy, Removal, expired_of_owner},
    takeover::{Tail, survey},
    verify::{Verified, verify},
};
use detcd_proto::mvccpb::KeyValue;
use detcd_runtime_sim::Rng;
use detcd_testkit::{
    at_once,
    property::{Context, same},
};
use std::ops::ControlFlow;

/// An owned [`Found`].
#[derive(Debug, PartialEq)]
pub enum Line {
    Change { chain: ChainId, index: u64, user: String, revoked: Option<i64>, pair: KeyValue },
    Gap(u64, u64),
    Broken,
}

fn listed(store: &FaultyStore, history: &History) -> Result<Chain, Error> {
    let mut chain = at_once(chains(store, None))?
        .into_iter()
        .find(|chain| chain.name == history.name)
        .ok_or(Error::Empty)?;
    at_once(chain.list_files(store, 0, None))?;
    Ok(chain)
}

pub fn verified(store: &FaultyStore, history: &History) -> Result<Verified, Error> {
    at_once(verify(store, &listed(store, history)?, &mut store.scratch()))
}

/// The output of `changes` for a visitor that breaks after `limit` lines.
pub fn found(store: &FaultyStore, request: &Request, limit: usize) -> Result<Vec<Line>, Error> {
    let mut lines = Vec::new();
    at_once(changes(store, request, &mut store.scratch(), &mut |found| {
        lines.push(match found {
            Found::Change(it) => Line::Change {
                chain: it.chain,
                index: it.entry.entry.index,
                user: it.user.into(),
                revoked: it.revoked,
                pair: it.change.record.to_kv(),
            },
            Found::Gap { since, until } => Line::Gap(since, until),
            Found::Broken(_) => Line::Broken,
        });
        if lines.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }))?;
    Ok(lines)
}

/// Neither foreign objects nor a second listing change the catalog.
pub fn check_catalog(littered: &Archive, whole: &Archive) -> Result<(), String> {
    let mut bytes = 0;
    for history in &whole.histories {
        let chain = listed(&littered.store, history)
            .and_then(|mut chain| at_once(chain.list_files(&littered.store, 0, None)).map(|()| chain));
        bytes += chain.as_ref().map_or(0, |chain| chain.bytes as usize);
        same("a chain among foreign objects", chain, listed(&whole.store, history))?;
    }
    same(
        "the size of the archive",
        bytes,
        whole.store.memory.objects().values().map(|object| object.len()).sum(),
    )
}

pub fn check(archive: &Archive, rng: &mut Rng) -> Result<(), String> {
    check_survey(archive)?;
    let Some(history) = archive.listed().max_by_key(|history| history.is_damaged()) else { return Ok(()) };
    let stretch = |first: &Point| Stretch {
        first: *first,
        last: history.step(history.reach(first.index, false)).point,
    };
    let mut stretches = Vec::from_iter(history.copies.keys().map(stretch));
    stretches.dedup_by_key(|stretch| stretch.last);
    same("the stretches", listed(&archive.store, history).map(|chain| chain.stretches()), Ok(stretches))?;
    check_verify(archive, history)?;
    check_changes(archive, rng)
}

fn check_verify(archive: &Archive, history: &History) -> Result<(), String> {
    let Verified { entries, copies_compared, problems } =
        verified(&archive.store, history).map_err(|error| error.to_string())?;
    ensure!(problems.is_empty() != history.is_damaged(), "verify reports {problems:?}");
    ensure!(problems.windows(2).all(|pair| pair[0] != pair[1]), "verify repeats itself: {problems:?}");
    let replayable = history.replayable(history.start());
    let compared =
        history.copies.iter().filter(|(copy, is_intact)| **is_intact && replayable.contains(&copy.index));
    same(
        "verified entries and copies",
        (entries as usize, copies_compared as usize),
        (replayable.len(), compared.count()),
    )
}

fn check_changes(archive: &Archive, rng: &mut Rng) -> Result<(), String> {
    let mut times = [0, u64::MAX].map(|open| {
        let history = rng.pick(&archive.histories);
        let inside = rng.pick(history.steps()).point.time;
        *rng.pick(&[open, open, inside, inside, history.start().time, history.end().time])
    });
    times.sort_unstable();
    let [since, until] = times;
    let request = Request {
        cluster: None,
        chain: None,
        prefix: Vec::from(*rng.pick(&["", "a"])),
        times: since..=until,
    };
    let (mut expected, mut has_loss, mut covered) = (Vec::new(), false, None);
    for history in archive.listed() {
        let (start, end) = (history.start(), history.end());
        let gap = covered.replace(end.time).filter(|covered| *covered < until && since < start.time);
        expected.extend(gap.map(|covered| Line::Gap(covered, start.time)));
        let base = history.copies.keys().copied().rfind(|copy| copy.time < since).unwrap_or(start);
        let replayable = history.replayable(base);
        for index in (start.index + 1..=end.index)
            .filter(|index| request.times.contains(&history.step(*index).point.time))
        {
            let (step, is_lost) = (history.step(index), !replayable.contains(&index));
            has_loss |= is_lost;
            let pairs = step.changes.iter().map(|change| change.record.to_kv());
            let line = |pair| Line::Change {
                chain: history.name.id,
                index,
                user: history::user(index),
                revoked: step.revoked,
                pair,
            };
            expected.extend(pairs.filter(|pair| !is_lost && pair.key.starts_with(&request.prefix)).map(line));
        }
    }
    let run = |limit| found(&archive.store, &request, limit).map_err(|error| error.to_string());
    let mut lines = run(usize::MAX)?;
    if !lines.is_empty() && rng.coin() {
        let notice = lines.iter().position(|line| !matches!(line, Line::Change { .. }));
        let limit = notice.unwrap_or_else(|| rng.index(lines.len())) + 1;
        same("the changes up to a break", &run(limit)?[..], &lines[..limit])?;
    }
    let is_right =
        if lines.contains(&Line::Broken) { archive.listed().any(History::is_damaged) } else { !has_loss };
    ensure!(is_right, "the changes in {times:?} misreport the damage");
    lines.retain(|line| *line != Line::Broken);
    same(format_args!("the changes in {times:?}"), lines, expected)
}

fn check_survey(archive: &Archive) -> Result<(), String> {
    let survey = at_once(survey(&archive.store, CLUSTER, None)).map_err(|error| error.to_string())?;
    let latest = archive.listed().map(|history| history.end().time).max();
    same("the latest time", survey.time, latest)?;
    ensure!(Some(survey.floor(None)) > latest, "a new chain would not be the latest");
    let mut tails = survey.tails.iter().peekable();
    for history in archive.listed().rev() {
        let Some(tail) = tails.next_if(|tail| tail.chain == history.name) else {
            let mut objects = history.files.values().chain(history.copies.values());
            ensure!(objects.any(|is_intact| !is_intact), "a takeover overlooks chain {}", history.name.id);
            continue;
        };
        let copy = history.copies.keys().copied().max().unwrap_or_default();
        let step = history.step(history.reach(copy.index, false));
        let (last, bytes_since_copy) = (step.point, if step.point == copy { 0 } else { step.point.index });
        same(
            "the tail",
            *tail,
            Tail {
                chain: history.name,
                owner: Owner(history.name.id.salt),
                last,
                link: step.link,
                bytes_since_copy,
                copy,
            },
        )?;
        let floor = latest.map(|latest| latest + u64::from(last.time < latest));
        same("the time of the next entry", Some(survey.floor(Some(tail))), floor)?;
    }
    Ok(())
}

/// Chains of rival uploaders overlap in time, and one lacks its first manifest. A takeover examines the three with the
/// newest full copies, and prefers the chain that was written last.
pub fn check_rival_chains(archive: &Archive, rng: &mut Rng) -> Result<(), String> {
    let history = &archive.histories[0];
    let manifest = at_once(Manifest::get(&archive.store, history.name, history.start()))
        .map_err(|error| error.to_string())?;
    ensure!(
        !history.step(1).link.is_known(),
        "a founding entry, which rival histories share, proves a history"
    );
    let (store, count, mut rivals) = (Memory::default(), rng.between(2, 5), Vec::new());
    store.objects().insert(history.name.part(history.start(), 0), "".into());
    for time in 0..count {
        let chain = ChainName { cluster: CLUSTER, id: ChainId { time: rng.below(9), salt: time as u32 } };
        let (copy, end) = (Point { time, ..history.start() }, rng.below(9) * count + time);
        let mut file = history.file(copy.index + 1, copy.index + 1);
        file.entries[0].time = end;
        let manifest = Manifest { time, ..manifest.clone() };
        let json = serde_json::to_vec(&manifest).map_err(|error| error.to_string())?;
        store
            .objects()
            .extend([(chain.manifest(copy), json.into()), (chain.file(file.name()), file.encode(chain))]);
        rivals.insert(0, (end, chain));
    }
    rivals.truncate(3);
    rivals.sort_unstable();
    let tails = at_once(survey(&store, CLUSTER, None)).map_err(|error| error.to_string())?.tails;
    same("the tails", tails.iter().rev().map(|tail| (tail.last.time, tail.chain)).collect(), rivals)
}

fn expired_names(store: &Memory, now: u64, policy: Policy) -> Result<Vec<String>, Error> {
    let removals = at_once(expired_of_owner(store, at_once(chains(store, Some(CLUSTER)))?, now, policy))?;
    Ok(removals.iter().flat_map(Removal::names).cloned().collect())
}

/// Everything before the newest copy that is old enough expires, in the order manifests, entries, parts.
pub fn check_retention(archive: Archive, context: &mut Context) -> Result<(), String> {
    let copies = Vec::from_iter(archive.listed().flat_map(|history| history.copies.keys().copied()));
    let newest = copies[copies.len() - 1].time;
    for _ in 0..3 {
        let rng = &mut context.rng;
        let (now, copy_interval) = (newest - 5 + *rng.pick(&[0, 8, 1 << 40]), *rng.pick(&[4, 1_000]));
        let times = Vec::from_iter(copies.iter().map(|copy| copy.time).chain([now]));
        let age = |at: usize| {
            times[at..].windows(2).map(|pair| pair[1].saturating_sub(pair[0]).min(copy_interval)).sum::<u64>()
        };
        let policy =
            Policy { keep: age(rng.index(copies.len())) + rng.below(2), copy_interval, bugs: context.bugs };
        let base =
            (0..copies.len() - 1).rfind(|at| age(*at) >= policy.keep).map_or(copies[0], |at| copies[at]);
        let mut names = Vec::new();
        for History { name, copies, files, .. } in &archive.histories {
            let old = || copies.keys().filter(|copy| copy.time < base.time);
            names.extend(old().map(|copy| name.manifest(*copy)));
            let files =
                files.keys().filter(|file| (file.last.time, file.last.index) <= (base.time, base.index));
            names.extend(files.map(|file| name.file(*file)));
            let exists = |part: &String| archive.store.memory.objects().contains_key(part);
            names.extend(old().flat_map(|copy| (0..).map(|part| name.part(*copy, part)).take_while(exists)));
        }
        if !names.is_empty() {
            context.count("archive-reads: objects expire");
        }
        same(
            format_args!("the objects before {base:?}"),
            expired_names(&archive.store.memory, now, policy),
            Ok(names),
        )?;
    }
    Ok(())
}

/// Uploaders with skewed clocks give times in any order. Two copies stay, and so does each young object with
/// everything after it and a copy to replay it from.
pub fn check_skewed_retention(Context { rng, bugs, .. }: &mut Context) -> Result<(), String> {
    let (store, now, mut chains) = (Memory::default(), 40, Vec::new());
    for salt in 0..2 {
        let (chain, mut objects) =
            (ChainName { cluster: CLUSTER, id: ChainId { time: 0, salt } }, Vec::new());
        for index in 1..=rng.between(1, 6) {
            let copy = Point { index, revision: 1, time: rng.below(now) };
            objects.extend([chain.part(copy, 0), chain.manifest(copy)].map(|name| (name, copy.time)));
        }
        let last = Point { index: 9, revision: 1, time: rng.below(now) };
        objects.push((chain.file(FileName { last, first: 1 }), last.time));
        store.objects().extend(objects.iter().map(|(name, _)| (name.clone(), "".into())));
        chains.push(objects);
    }
    let policy = Policy { keep: 16, copy_interval: 8, bugs: *bugs };
    let removed = expired_names(&store, now, policy).map_err(|error| error.to_string())?;
    let is_kept_copy = |(name, _): &(String, u64)| name.ends_with(".json") && !removed.contains(name);
    for objects in &chains {
        for (name, _) in objects.iter().skip_while(|(_, time)| time + policy.keep <= now) {
            ensure!(
                !removed.contains(name) && objects.iter().any(is_kept_copy),
                "at time {now}, {name} is lost to retention"
            );
        }
    }
    ensure!(
        chains.into_iter().flatten().filter(is_kept_copy).count() >= 2,
        "retention leaves fewer than two full copies"
    );
    Ok(())
}
