//! The readers of an archive, without a world: restore, verify, changes, takeover and retention.
//!
//! `history` writes chains and knows the state after each entry. `damage` spoils objects, `restores` and `scans` derive
//! each reader's result from the objects that are left, `forgery` adds well-formed lies, and `faults` fails calls.
//! `forks` and `owners` add clones and markers.
mod damage;
mod faults;
mod forgery;
mod forks;
mod history;
mod owners;
mod restores;
mod scans;

use detcd_archive::Store as _;
use detcd_testkit::property::Property;
use detcd_testkit::{at_once, property::Context};
use faults::FaultyStore;
use history::History;

pub const PROPERTIES: &[Property] = &[Property {
    name: "archive-reads",
    rule: "a damaged archive yields every state that its intact objects hold, and otherwise an error that says why",
    share: 20,
    expected: &["archive-reads: a restore skips damage", "archive-reads: objects expire"],
    play,
}];

const DAMAGE_ROUNDS: usize = 3;

/// The chains of one cluster, each later than the one before.
struct Archive {
    store: FaultyStore,
    histories: Vec<History>,
}

pub fn play(context: &mut Context) -> Result<(), String> {
    let (store, rng) = (FaultyStore::default(), &mut context.rng);
    restores::check_empty(&store)?;
    let mut histories = Vec::from_iter((1..=rng.between(1, 2)).map(|number| History::draw(rng, number)));
    histories.iter_mut().for_each(|history| history.upload(&store.memory, rng));
    for _ in 0..2 {
        forgery::check(&histories[0], store.memory.copy(), rng)?;
    }
    if rng.coin() {
        histories[0].upload_files(&store.memory, rng);
    }
    let whole = Archive { store, histories };
    restores::check_foreign_cluster(&whole)?;
    scans::check_rival_chains(&whole, rng)?;
    faults::check_work(&whole)?;
    faults::check_verify_work(&whole.histories[0], rng)?;
    faults::check_memory_limit(&whole, rng)?;
    match rng.below(4) {
        0 => forks::check_branches(&whole, rng)?,
        1 => forks::check_rivals(&whole, rng)?,
        2 => owners::check_losses(&whole, rng)?,
        _ => owners::check_locks(&whole, rng)?,
    }
    owners::check_retention(rng)?;

    let littered = whole.copy();
    for name in damage::foreign_names(&whole, rng) {
        at_once(littered.store.put(&name, "foreign".into())).map_err(|error| error.to_string())?;
    }
    scans::check_catalog(&littered, &whole)?;
    scans::check_retention(littered, context)?;
    scans::check_skewed_retention(context)?;
    faults::check(&whole, &mut context.rng)?;
    for round in 0..=DAMAGE_ROUNDS {
        let mut archive = whole.copy();
        let damages = Vec::from_iter((0..round).map(|_| damage::inflict(&mut archive, &mut context.rng)));
        (0..4)
            .try_for_each(|_| restores::check(&archive, context))
            .and_then(|()| scans::check(&archive, &mut context.rng))
            .map_err(|why| format!("{why} (damaged: {damages:?})"))?;
    }
    Ok(())
}

impl Archive {
    fn copy(&self) -> Archive {
        Archive { store: self.store.memory.copy().into(), histories: self.histories.clone() }
    }

    /// The chains that still have a manifest.
    fn listed(&self) -> impl DoubleEndedIterator<Item = &History> {
        self.histories.iter().filter(|history| !history.copies.is_empty())
    }
}
