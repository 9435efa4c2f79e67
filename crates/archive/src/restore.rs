//! The state of a cluster at a moment: the newest full copy before it, and the entries up to it.
use crate::{Chain, ChainId, ChainName, Error, Point, Scratch, Store, chains_of_one_cluster, walk::Walk};
use detcd_core::{ClusterId, SeededBug, SeededBugs, View, checkpoint::LogPosition, version};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Target {
    #[default]
    Newest,
    /// The entries that had reached the uploader by this time.
    Time(u64),
    /// The last state with this revision.
    Revision(i64),
    Entry(u64),
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Request {
    pub target: Target,
    pub cluster: Option<ClusterId>,
    pub chain: Option<ChainId>,
    /// The index of the full copy to begin with.
    pub copy: Option<u64>,
    pub bugs: SeededBugs,
}

#[derive(Debug)]
pub struct Restored {
    pub view: View,
    pub log_position: LogPosition,
    pub chain: ChainName,
    /// The full copy that the replay began with, and its result.
    pub copy: Point,
    pub point: Point,
    /// The end of the chain.
    pub end: Point,
    /// The highest revision of this chain and of the full copies of others. Clients may have seen it.
    pub highest_revision: i64,
    pub notices: Vec<Notice>,
}

/// A fact that an operator should know about a state that was restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// An object is missing or damaged, and others made up for it.
    Skipped(String),
    /// The chain ends before the target time. The next one begins at this time.
    Gap { until: u64 },
    /// The chain ends before the target time, and no other follows.
    Ends,
    /// The next entries were written before this time, and perhaps before the target time.
    TimesLost { until: u64 },
    /// A server of this version made the full copy.
    OtherVersion(String),
}

impl Target {
    /// Whether a state is not behind the target.
    fn includes(self, point: Point) -> bool {
        match self {
            Target::Newest => true,
            Target::Time(time) => point.time <= time,
            Target::Revision(revision) => point.revision <= revision,
            Target::Entry(index) => point.index <= index,
        }
    }
}

impl Request {
    /// The full copies that the replay can begin with, the newest first.
    fn copies(&self, chain: &Chain) -> Vec<Point> {
        let is_wanted = |copy: &Point| self.copy.is_none_or(|index| index == copy.index);
        chain
            .copies
            .iter()
            .rev()
            .copied()
            .filter(|copy| self.target.includes(*copy) && is_wanted(copy))
            .collect()
    }
}

pub async fn restore(
    store: &dyn Store,
    request: Request,
    scratch: &mut dyn Scratch,
) -> Result<Restored, Error> {
    let chains = chains_of_one_cluster(store, request.cluster).await?;
    let beginnings: Vec<u64> = chains.iter().map(|chain| chain.copies[0].time).collect();
    let highest_revision = chains.iter().map(|chain| chain.end().revision).max().unwrap_or(0);
    let mut chain = choose(store, chains, &request).await?;
    let (mut notices, mut copies) = (Vec::new(), request.copies(&chain).into_iter().peekable());
    let mut listed_from = copies.peek().map(|copy| copy.index);
    while let Some(copy) = copies.next() {
        if listed_from != Some(copy.index) {
            chain.list_files(store, copy.index, listed_from.replace(copy.index)).await?;
        }
        let mut walk = match Walk::begin(store, &chain, copy, scratch, request.bugs).await {
            Ok(walk) => walk,
            Err(Error::Broken { why, .. }) if copies.peek().is_some() => {
                notices.push(Notice::Skipped(why));
                continue;
            }
            Err(error) => return Err(error),
        };
        let (view, log_position, point) = replay(&mut walk, &request, &mut notices).await?;
        let end = chain.end();
        if let Target::Time(time) = request.target
            && end.time < time
        {
            let next = beginnings.iter().copied().filter(|beginning| *beginning > time).min();
            notices.push(next.map_or(Notice::Ends, |until| Notice::Gap { until }));
        }
        notices.extend(walk.skipped.iter().map(|error| Notice::Skipped(error.to_string())));
        if walk.manifest.server_version != version::SERVER_VERSION.to_string() {
            notices.push(Notice::OtherVersion(walk.manifest.server_version.clone()));
        }
        let highest_revision = highest_revision.max(end.revision);
        return Ok(Restored {
            view,
            log_position,
            chain: chain.name,
            copy,
            point,
            end,
            highest_revision,
            notices,
        });
    }
    Err(Error::Outside)
}

/// The chain that has the target, with its files from the best full copy on.
async fn choose(store: &dyn Store, chains: Vec<Chain>, request: &Request) -> Result<Chain, Error> {
    let mut fitting = Vec::new();
    for mut chain in chains.into_iter().filter(|chain| request.chain.is_none_or(|id| id == chain.name.id)) {
        let Some(copy) = request.copies(&chain).first().copied() else { continue };
        chain.list_files(store, copy.index, None).await?;
        let reaches = match request.target {
            Target::Newest | Target::Time(_) => true,
            Target::Revision(revision) => revision <= chain.end().revision,
            Target::Entry(index) => index <= chain.end().index,
        };
        fitting.extend(reaches.then_some(chain));
    }
    let until = match request.target {
        Target::Time(time) => time,
        Target::Revision(_) | Target::Entry(_) if fitting.len() > 1 => {
            return Err(Error::SeveralChains(fitting.iter().map(|chain| chain.name.id).collect()));
        }
        _ => u64::MAX,
    };
    fitting.into_iter().max_by_key(|chain| (chain.end().time.min(until), chain.name)).ok_or(Error::Outside)
}

async fn replay(
    walk: &mut Walk<'_>,
    request: &Request,
    notices: &mut Vec<Notice>,
) -> Result<(View, LogPosition, Point), Error> {
    let state = |walk: &Walk<'_>| (walk.replay.view(), walk.replay.log_position().clone(), walk.point());
    let (target, mut changes) = (request.target, Vec::new());
    while target != Target::Entry(walk.point().index) {
        // Only applying an entry shows whether it makes a revision.
        let before = (target == Target::Revision(walk.replay.revision())).then(|| state(walk));
        let (time, is_late) = match walk.peek().await {
            Ok(Some(next)) => next,
            Err(Error::Broken { why, .. }) if before.is_some() => {
                notices.push(Notice::Skipped(why));
                break;
            }
            Ok(None) => break,
            Err(error) => return Err(error),
        };
        if matches!(target, Target::Time(until) if time > until) {
            notices.extend(is_late.then_some(Notice::TimesLost { until: time }));
            if request.bugs.has(SeededBug::ArchiveRestoresNextEntry) {
                walk.apply(&mut changes)?;
            }
            break;
        }
        walk.apply(&mut changes)?;
        if let Some(before) = before.filter(|(.., point)| point.revision != walk.replay.revision()) {
            return Ok(before);
        }
    }
    Ok(state(walk))
}
