//! The time that an archive covers, and the reasons to doubt it.
use crate::{Chain, ChainId, Error, Marker, Store, fork};

// Not in `Limits`: relative to a setting or a measurement.
/// Even an idle cluster uploads a full copy daily. Two more hours allow for a slow copy.
pub const STALE_AFTER_MS: u64 = 26 * 3_600_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// The first and the last time that can be restored. There may be gaps in between.
    pub since: u64,
    pub until: u64,
    pub doubts: Vec<Doubt>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// Two clusters with one ID wrote these chains at the same time. Each chain comes with its last time.
    Rivals([(ChainId, u64); 2]),
    /// A clone wrote to the end of this chain.
    Forked(ChainId),
    /// This chain reaches `until` and has no full copy.
    NoCopy { chain: ChainId, until: u64, is_unfinished: bool },
}

impl Doubt {
    pub(crate) fn rivals(chains: [&Chain; 2]) -> Doubt {
        Doubt::Rivals(chains.map(|chain| (chain.name.id, chain.alive_until())))
    }

    /// For a chain without a full copy. An unfinished or expired chain matters only if it is newer than `until`.
    pub(crate) fn no_copy(chain: &Chain, until: u64) -> Option<Doubt> {
        let (reached, is_unfinished) = (chain.reached().time, chain.is_unfinished());
        let is_harmless = reached <= until && (is_unfinished || chain.has(Marker::Expired));
        (!is_harmless).then_some(Doubt::NoCopy { chain: chain.name.id, until: reached, is_unfinished })
    }
}

impl Coverage {
    /// `chains` are ascending, with the files of the time in question.
    pub async fn of(store: &dyn Store, chains: &[Chain]) -> Result<Coverage, Error> {
        let stretches: Vec<_> = chains.iter().flat_map(Chain::stretches).collect();
        let since = stretches.iter().map(|stretch| stretch.first.time).min().unwrap_or(0);
        let until = stretches.iter().map(|stretch| stretch.last.time).max().unwrap_or(0);
        let mut doubts = Vec::new();
        for (at, chain) in chains.iter().enumerate() {
            if chain.copies.is_empty() {
                doubts.extend(Doubt::no_copy(chain, until));
                continue;
            }
            doubts.extend(chain.has(Marker::Forked).then_some(Doubt::Forked(chain.name.id)));
            let alive_until = chain.alive_until();
            for junior in &chains[at + 1..] {
                if junior.name.cluster != chain.name.cluster || junior.name.id.time > alive_until {
                    break;
                }
                // Not simulated: a store error while comparing the two chains.
                if !junior.copies.is_empty() && fork::are_rivals(store, chain, junior).await? {
                    doubts.push(Doubt::rivals([chain, junior]));
                }
            }
        }
        Ok(Coverage { since, until, doubts })
    }
}
