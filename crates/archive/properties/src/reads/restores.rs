//! The exact result of a restore, derived from the objects that are listed and intact.
use super::{
    Archive,
    faults::FaultyStore,
    history::{CLUSTER, History},
};
use detcd_archive::{
    ChainName, Error, Point, Scratch as _, all_chains,
    coverage::Doubt,
    restore::{Notice, Request, Restored, Target, restore},
};
use detcd_core::ClusterId;
use detcd_runtime_sim::Rng;
use detcd_testkit::{
    at_once,
    difference::is_equal,
    property::{Context, same},
};

pub fn check_empty(store: &FaultyStore) -> Result<(), String> {
    refuses(at_once(restore(store, Request::default(), &mut Vec::new())), &Error::Empty)
}

/// With a second cluster in the store, a reader must be told which it is to read.
pub fn check_foreign_cluster(archive: &Archive) -> Result<(), String> {
    let (store, history) = (archive.store.memory.copy(), &archive.histories[0]);
    // One ID is a prefix of the other.
    let foreign = ChainName { cluster: ClusterId(CLUSTER.0 << 4), ..history.name };
    store.objects().insert(foreign.manifest(history.start()), "{}".into());
    let several = Error::SeveralClusters(vec![CLUSTER, foreign.cluster]);
    refuses(at_once(restore(&store, Request::default(), &mut Vec::new())), &several)?;
    let ours = at_once(all_chains(&store, Some(CLUSTER)));
    same("the chains of a named cluster", ours, at_once(all_chains(&archive.store, None)))
}

pub fn check(archive: &Archive, context: &mut Context) -> Result<(), String> {
    let request = Request { bugs: context.bugs, ..draw(archive, &mut context.rng) };
    let result = at_once(restore(&archive.store, request, &mut archive.store.scratch()));
    if result.as_ref().is_ok_and(|state| state.notices.iter().any(is_skip)) {
        context.count("archive-reads: a restore skips damage");
    }
    let judged = match expect(archive, &request) {
        Err(error) => refuses(result, &error),
        Ok(expected) => result
            .map_err(|error| error.to_string())
            .and_then(|state| judge(archive, &request, state, expected)),
    };
    judged.map_err(|why| format!("a restore to {:?}: {why}", request.target))
}

fn draw(archive: &Archive, rng: &mut Rng) -> Request {
    let history = rng.pick(&archive.histories);
    let point = match rng.below(10) {
        0 | 1 => history.end(),
        2 | 3 => rng.pick(&archive.histories).start(),
        _ => rng.pick(history.steps()).point,
    };
    let beyond = rng.below(2);
    let target = match rng.below(7) {
        0 => Target::Newest,
        1 | 2 => Target::Time(point.time + beyond),
        3 | 4 => Target::Revision(point.revision + beyond as i64),
        _ => Target::Entry(point.index + beyond),
    };
    let (cluster, chain) = (rng.coin().then_some(CLUSTER), rng.permille(700).then_some(history.name.id));
    Request {
        target,
        cluster,
        chain,
        copy: rng.permille(200).then_some(history.start().index),
        ..Request::default()
    }
}

struct Expected<'a> {
    history: &'a History,
    copy: Point,
    point: Point,
    must_skip: bool,
}

fn expect<'a>(archive: &'a Archive, request: &Request) -> Result<Expected<'a>, Error> {
    let order = |point: Point| match request.target {
        Target::Newest => std::cmp::Ordering::Less,
        Target::Time(time) => point.time.cmp(&time),
        Target::Revision(revision) => point.revision.cmp(&revision),
        Target::Entry(index) => point.index.cmp(&index),
    };
    let is_by_time = matches!(request.target, Target::Newest | Target::Time(_));
    let is_base = |copy: &Point| order(*copy).is_le() && request.copy.is_none_or(|index| index == copy.index);
    archive.listed().next().ok_or(Error::NoCopy)?;
    let fitting = Vec::from_iter(archive.listed().filter(|history| {
        request.chain.is_none_or(|id| id == history.name.id)
            && history.copies.keys().any(is_base)
            && (is_by_time || order(history.end()).is_ge())
    }));
    if fitting.len() > 1 && !is_by_time {
        return Err(Error::SeveralChains(fitting.iter().map(|history| history.name.id).collect()));
    }
    let history = *fitting.last().ok_or(Error::Outside)?;
    let broken = |why: String, last| Error::Broken { why, last };
    let bases = Vec::from_iter(history.copies.keys().copied().filter(is_base));
    let copy = *bases.iter().rfind(|copy| history.copies[copy]).ok_or(broken("full/".into(), None))?;
    let reach = history.step(history.reach(copy.index, true)).point;
    let is_cut_short = reach < history.end() && order(reach).is_le();
    if is_cut_short && (is_by_time || order(reach).is_lt()) {
        let next = reach.index + 1;
        let firsts = history
            .files
            .keys()
            .map(|file| file.first)
            .chain(history.copies.keys().map(|copy| copy.index + 1));
        let why = match firsts.filter(|first| *first > next).min() {
            Some(first) if history.files.values().all(|is_intact| *is_intact) => {
                format!("entries {next} to {} are missing", first - 1)
            }
            _ => history.name.id.to_string(),
        };
        return Err(broken(why, Some(reach)));
    }
    let mut points = history.steps().iter().map(|step| step.point);
    let point = points.rfind(|point| *point <= reach && order(*point).is_le()).unwrap_or(copy);
    let must_skip = bases.last() != Some(&copy)
        || is_cut_short && matches!(request.target, Target::Revision(_))
        || history.files.iter().any(|(file, is_intact)| !is_intact && copy < file.last && file.last < point);
    Ok(Expected { history, copy, point, must_skip })
}

fn judge(
    archive: &Archive,
    request: &Request,
    state: Restored,
    expected: Expected<'_>,
) -> Result<(), String> {
    let Expected { history, copy, point, must_skip } = expected;
    let end = history.end();
    same(
        "chain, copy, point and end",
        (state.chain, state.copy, state.point, state.end),
        (history.name, copy, point, end),
    )?;
    same("the log position", &state.log_position, &History::position(point.index))?;
    ensure!(is_equal(&state.view, &history.step(point.index).view), "the state is not that of {point:?}");
    let hot_bytes = state.view.keyspace.heap_usage().value_bytes;
    ensure!(
        point == copy || hot_bytes < archive.store.scratch().hot_bytes(),
        "{hot_bytes} bytes are not spilled"
    );
    let written = archive.histories.iter().flat_map(History::steps).map(|step| step.point.revision).max();
    let copies = archive.listed().flat_map(|history| history.copies.keys());
    let listed = copies.map(|copy| copy.revision).fold(end.revision, i64::max);
    let highest = state.highest_revision;
    ensure!(listed <= highest && Some(highest) <= written, "the highest revision is {highest}");

    let (skips, others): (Vec<_>, Vec<_>) = state.notices.into_iter().partition(is_skip);
    ensure!(
        if skips.is_empty() { !must_skip } else { history.is_damaged() },
        "it reports {skips:?} as skipped"
    );
    let notice = match request.target {
        Target::Time(time) if end.time < time => {
            let next = archive.listed().map(|history| history.start().time).find(|start| *start > time);
            Some(next.map_or(Notice::Ends, |until| Notice::Gap { until }))
        }
        Target::Time(_) if point < end => {
            let next = &history.step(point.index + 1).timed;
            next.is_late.then_some(Notice::TimesLost { until: next.time })
        }
        _ => None,
    };
    let is_missed = |other: &&History| match request.target {
        Target::Time(time) => other.name.id.time <= time,
        target => target == Target::Newest,
    };
    let lost = archive.histories.iter().filter(|other| other.copies.is_empty() && other.name > history.name);
    let (doubts, others): (Vec<_>, Vec<_>) =
        others.into_iter().partition(|notice| matches!(notice, Notice::Doubt(Doubt::NoCopy { .. })));
    same("the newer chains without a copy", doubts.len(), lost.filter(is_missed).count())?;
    same("the notices", others, Vec::from_iter(notice))
}

fn is_skip(notice: &Notice) -> bool {
    matches!(notice, Notice::Skipped(_))
}

/// The reason in an expected [`Error::Broken`] is a part of the message.
pub fn refuses(result: Result<Restored, Error>, expected: &Error) -> Result<(), String> {
    let error = result.err().ok_or_else(|| format!("a restore succeeds instead of {expected:?}"))?;
    match (&error, expected) {
        (Error::Broken { last, .. }, Error::Broken { last: expected, .. }) => {
            same("the last state", last, expected)?
        }
        _ => same("the error", &error, expected)?,
    }
    let words = match expected {
        Error::Broken { why, .. } | Error::Io(why) | Error::WrongKey(why) => why.clone(),
        Error::SeveralChains(ids) => format!("{}, {}", ids[0], ids[1]),
        Error::SeveralClusters(ids) => format!("{}, {}", ids[0], ids[1]),
        Error::Forked { chain, .. } | Error::NoSuchChain(chain) => chain.to_string(),
        Error::Empty | Error::NoCopy => "no full copy".into(),
        Error::Outside => "does not have".into(),
    };
    ensure!(error.to_string().contains(&words), "the message \"{error}\" lacks \"{words}\"");
    Ok(())
}
