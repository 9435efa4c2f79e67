//! Archives with markers: lost full copies, retention among several owners, and objects that cannot be deleted.
use super::{Archive, history::CLUSTER, restores::refuses, scans};
use detcd_archive::{
    Chain, ChainId, ChainName, Claim, Error, Marker, Memory, Owner, Point, Store, Writer, all_chains,
    changes,
    coverage::{Coverage, Doubt},
    restore::{Notice, Request, restore},
    retention::{Policy, expired},
    verify::verify,
};
use detcd_core::{MemberId, SeededBugs};
use detcd_runtime_sim::Rng;
use detcd_testkit::{at_once, property::same};

pub fn claim(owner: u64, keep: u64) -> Marker {
    let writer = Writer { member: MemberId(1), directory: owner as u32 };
    Marker::Claim(Claim { owner: Owner(owner as u32), writer, keep, audit_period: 1 })
}

pub fn mark(store: &Memory, chain: ChainName, point: Point, marker: Marker) {
    store.objects().insert(chain.marker(point, marker), "".into());
}

pub fn coverage(store: &Memory) -> Result<(Vec<Chain>, Coverage), String> {
    let listed = at_once(async {
        let mut chains = all_chains(store, None).await?;
        for chain in &mut chains {
            chain.list_since(store, 0).await?;
        }
        Coverage::of(store, &chains).await.map(|coverage| (chains, coverage))
    });
    listed.map_err(|error| error.to_string())
}

fn problems(store: &Memory, chain: &Chain) -> Result<Vec<String>, Error> {
    at_once(verify(store, chain, &mut Vec::new())).map(|verified| verified.problems)
}

/// A copy of the archive with the markers of owner 1.
fn claimed(archive: &Archive) -> Archive {
    let archive = archive.copy();
    for history in &archive.histories {
        mark(&archive.store.memory, history.name, history.start(), claim(1, 1));
        for copy in history.copies.keys() {
            mark(&archive.store.memory, history.name, *copy, Marker::Complete);
        }
    }
    archive
}

/// Runs retention as owner 1, and returns the number of undeleted objects.
fn expire(store: &dyn Store, current: ChainName, now: u64, keep: u64) -> Result<u64, String> {
    let (policy, mut left) = (Policy { keep, copy_interval: 1_000, bugs: SeededBugs::NONE }, 0);
    for mut removal in
        at_once(expired(store, (current, Owner(1)), now, policy)).map_err(|error| error.to_string())?
    {
        while at_once(removal.step(store)) {}
        left += removal.left;
    }
    Ok(left)
}

/// The newest chain loses full copies. No reader silently takes an older state for the newest.
pub fn check_losses(archive: &Archive, rng: &mut Rng) -> Result<(), String> {
    let (store, history) = (claimed(archive).store.memory, &archive.histories[archive.histories.len() - 1]);
    let (chain, until) = (history.name.id, history.end().time);
    let lose = |part: &str| {
        store.objects().retain(|name, _| !name.contains(part) || !name.contains(&chain.to_string()))
    };
    let newest = || at_once(restore(&store, Request::default(), &mut Vec::new()));
    if rng.coin() {
        let copies = Vec::from_iter(history.copies.keys().rev().copied());
        let why = history.name.manifest(copies[0]);
        lose(&why);
        let found = coverage(&store)?.0.last().map(|chain| problems(&store, chain));
        same("the problems", found, Some(Ok(vec![format!("{why} is missing")])))?;
        lose("log/");
        return refuses(newest(), &Error::Broken { why, last: Some(copies[1]) });
    }
    let is_unfinished = rng.coin();
    lose(".json");
    lose(if is_unfinished { ".complete" } else { rng.pick::<&str>(&["full/", ".claim", ".json"]) });
    let doubt = Doubt::NoCopy { chain, until, is_unfinished };
    same("the doubts", coverage(&store)?.1.doubts, vec![doubt])?;
    let expected =
        if archive.histories.len() > 1 { Ok(vec![Notice::Doubt(doubt)]) } else { Err(Error::NoCopy) };
    same("the notices", newest().map(|state| state.notices), expected)
}

/// Retention deletes all but the locked objects, readers ignore the remnants, and a later run deletes them.
pub fn check_locks(archive: &Archive, rng: &mut Rng) -> Result<(), String> {
    let (mut store, last) = (claimed(archive).store, &archive.histories[archive.histories.len() - 1]);
    let run = |store: &dyn Store| expire(store, last.name, last.end().time, 1);
    let names = |store: &Memory| {
        Vec::from_iter(store.objects().keys().filter(|name| !name.ends_with(".expired")).cloned())
    };
    let (unlocked, share) = (store.memory.copy(), *rng.pick(&[100, 500, 1_000]));
    run(&unlocked)?;
    store.locked = names(&store.memory).into_iter().filter(|_| rng.permille(share)).collect();
    let (left, kept) = (run(&store)?, names(&unlocked));
    let remaining = names(&store.memory);
    same("objects are reported as undeleted", left > 0, remaining != kept)?;
    let is_missed =
        |name: &&String| !kept.contains(name) && !store.locked.contains(name) && !name.ends_with(".claim");
    same("a deletable remnant", remaining.iter().find(is_missed), None)?;
    let (chains, covered) = coverage(&store.memory)?;
    same("the coverage with remnants", (covered.until, covered.doubts), (last.end().time, Vec::new()))?;
    for chain in &chains {
        same("the problems with remnants", problems(&store.memory, chain), Ok(Vec::new()))?;
    }
    let request = changes::Request { cluster: None, chain: None, prefix: Vec::new(), times: 0..=u64::MAX };
    let is_broken =
        scans::found(&store, &request, usize::MAX).map(|lines| lines.contains(&scans::Line::Broken));
    same("remnants break the changes", is_broken, Ok(false))?;
    store.locked.clear();
    same("the objects after the locks have ended", (run(&store)?, names(&store.memory)), (0, kept))?;
    same("the chains", coverage(&store.memory)?.0.len(), coverage(&unlocked)?.0.len())
}

/// Another owner's chain stays whole for the longest period that its owner has claimed, and then goes whole. Chains
/// without claims stay for a month, and chains of other clusters forever.
pub fn check_retention(rng: &mut Rng) -> Result<(), String> {
    let (store, now, keep) = (Memory::default(), 100, rng.between(1, 40));
    let write = |cluster, salt, (first, last): (u64, u64), marker| {
        let chain = ChainName { cluster, id: ChainId { time: first, salt } };
        let point = |time| Point { index: time + 1, revision: 1, time };
        store
            .objects()
            .extend((first..=last).step_by(10).map(|time| (chain.manifest(point(time)), "".into())));
        mark(&store, chain, point(first), marker);
        chain
    };
    let count =
        |chain: ChainName| store.objects().keys().filter(|name| name.contains(&chain.id.to_string())).count();
    let current = write(CLUSTER, 0, (0, now), claim(1, keep));
    let periods = [rng.between(1, 60), *rng.pick(&[1, 50, u64::MAX])];
    let longest = periods.into_iter().fold(keep, u64::max);
    let mut chains = vec![
        (write(CLUSTER, 1, (0, 0), Marker::Complete), 2),
        (write(detcd_core::ClusterId(CLUSTER.0 << 4), 2, (0, 0), claim(1, 1)), 2),
        (current, 2 + keep.div_ceil(10) as usize),
    ];
    for (salt, period) in (3..).zip(periods) {
        let end = 10 * rng.between(2, 10);
        let is_expired = end + 10 <= now.saturating_sub(longest);
        chains
            .push((write(CLUSTER, salt, (end - 20, end), claim(2, period)), if is_expired { 0 } else { 4 }));
    }
    expire(&store, current, now, keep)?;
    chains.into_iter().try_for_each(|(chain, kept)| {
        same(format_args!("the objects of chain {}", chain.id), count(chain), kept)
    })
}
