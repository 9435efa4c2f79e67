//! Restores to random entries, revisions and times, and checks that each stops where it should.
use detcd_archive::{
    Chain, EntryFile, Error, Memory,
    restore::{Request, Restored, Target, restore},
};
use detcd_core::SeededBugs;
use detcd_runtime_sim::Rng;
use detcd_testkit::at_once;

pub struct Restores {
    rng: Rng,
    bugs: SeededBugs,
    /// The results, each with its description.
    pub states: Vec<(String, Restored)>,
}

/// The timestamps that a chain's objects record for this entry. Each uploader records its own.
fn times_of(objects: &Memory, chain: &Chain, index: u64) -> Vec<u64> {
    let files = chain.files.iter().filter(|file| (file.first..=file.last.index).contains(&index));
    let of_files = files.filter_map(|&name| {
        let file =
            EntryFile::decode(chain.name, name, objects.objects().get(&chain.name.file(name))?).ok()?;
        Some(file.entries.iter().find(|timed| timed.entry.index == index)?.time)
    });
    let copies = chain.copies.iter().filter(|copy| copy.index == index);
    of_files.chain(copies.map(|copy| copy.time)).collect()
}

impl Restores {
    pub fn new(rng: Rng, bugs: SeededBugs) -> Restores {
        Restores { rng, bugs, states: Vec::new() }
    }

    fn restore(&self, objects: &Memory, target: Target, chain: Option<&Chain>) -> Result<Restored, Error> {
        let request = Request {
            target,
            chain: chain.map(|chain| chain.name.id),
            bugs: self.bugs,
            ..Request::default()
        };
        match at_once(restore(objects, request, &mut Vec::new())) {
            // With skewed clocks, concurrent uploaders or forced clusters, chains can overlap in time without a common
            // entry that proves a shared history. Pick the last chain. The scenario `archive-upkeep` allows no such
            // ambiguity.
            Err(Error::SeveralChains(ids)) if chain.is_none() => {
                at_once(restore(objects, Request { chain: ids.last().copied(), ..request }, &mut Vec::new()))
            }
            result => result,
        }
    }

    pub fn newest(&mut self, objects: &Memory) -> Result<(), String> {
        let state = self.restore(objects, Target::Newest, None);
        let state = state.map_err(|error| format!("the newest state cannot be restored: {error}"))?;
        if state.point.index != state.end.index {
            return Err(format!(
                "the newest state is that of entry {}, not {}",
                state.point.index, state.end.index
            ));
        }
        self.states.push(("the newest state of the archive".to_owned(), state));
        Ok(())
    }

    /// Restores `times` times, each to a random entry, revision or time within a random chain.
    pub fn at_random(&mut self, objects: &Memory, chains: &[Chain], times: usize) -> Result<(), String> {
        for _ in 0..if chains.is_empty() { 0 } else { times } {
            let chain = self.rng.pick(chains);
            let (first, end) = (chain.copies[0], chain.end());
            let kind = self.rng.below(3);
            let mut within = |low: u64, high: u64| low + self.rng.below(high - low + 1);
            let (target, what) = match kind {
                0 => (Target::Entry(within(first.index, end.index)), "entry"),
                1 => {
                    (Target::Revision(within(first.revision as u64, end.revision as u64) as i64), "revision")
                }
                _ => (Target::Time(within(first.time, end.time)), "time"),
            };
            let what = format!("a restore by {what} ({target:?})");
            let named = Some(chain).filter(|_| !matches!(target, Target::Time(_)));
            let state =
                self.restore(objects, target, named).map_err(|error| format!("{what} fails: {error}"))?;
            let (index, chain) = (state.point.index, chains.iter().find(|chain| chain.name == state.chain));
            let is_right = match (target, chain) {
                (Target::Entry(wanted), _) => index == wanted,
                (Target::Revision(wanted), _) => state.view.keyspace.revision() == wanted,
                (Target::Time(wanted), Some(chain)) => {
                    times_of(objects, chain, index).iter().any(|time| *time <= wanted)
                        && (index == state.end.index
                            || times_of(objects, chain, index + 1).iter().any(|time| *time > wanted))
                }
                (Target::Time(_) | Target::Newest, _) => false,
            };
            if !is_right {
                return Err(format!("{what} ends at entry {index} of chain {}", state.chain.id));
            }
            self.states.push((what, state));
        }
        Ok(())
    }

    /// Checks retention: a restore to the time `limit` must reach the same entry from the `live` objects as from all
    /// objects `ever` written. Returns 1 if retention removed any object, otherwise 0.
    pub fn kept(&mut self, ever: &Memory, live: &Memory, limit: u64) -> Result<u64, String> {
        // Parts of abandoned copies and probe objects may be deleted at any age.
        let is_history = |name: &&String| name.starts_with("log/") || name.ends_with(".json");
        let count = |store: &Memory| store.objects().keys().filter(is_history).count();
        if count(ever) == count(live) {
            return Ok(0);
        }
        let Ok(whole) = self.restore(ever, Target::Time(limit), None) else {
            return Err(format!(
                "retention has removed objects although none is older than its limit, {limit}"
            ));
        };
        let lost =
            |why: String| format!("retention has removed what a restore to its limit, {limit}, needs: {why}");
        let kept = self.restore(live, Target::Time(limit), None).map_err(|error| lost(error.to_string()))?;
        // A deposed leader may have added to a chain after it was removed.
        if kept.chain == whole.chain && kept.point.index != whole.point.index {
            return Err(lost(format!("it ends at entry {}, not {}", kept.point.index, whole.point.index)));
        }
        self.states.push(("a restore to the limit of retention".to_owned(), kept));
        Ok(1)
    }
}
