//! The features that a plan draws independently of each other, and the presets that force some of them.
use detcd_runtime_sim::{Concern, Rng};

/// The first version of the profile `all` that draws features.
pub const SINCE_VERSION: u32 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    Archive,
    AutomaticPromotion,
    Backups,
    ClientLimits,
    DiskFaults,
    Downgrade,
    HeavyClient,
    IdleHours,
    LargeValues,
    LastingFault,
    Learners,
    Leases,
    Locks,
    Maintenance,
    ManyKeys,
    MembershipChanges,
    MemoryLimits,
    PlannedStops,
    Quota,
    Restored,
    SmallDisks,
    StaleHandles,
    Undo,
    Users,
    Watchers,
}
use Feature::*;

/// The plans of a `--scenario`. If a property test has the same name, it follows each clean run.
#[derive(Debug)]
pub struct Preset {
    pub name: &'static str,
    pub features: &'static [Feature],
}

const fn preset(name: &'static str, features: &'static [Feature]) -> Preset {
    Preset { name, features }
}

pub const PRESETS: &[Preset] = &[
    preset("archive-life", &[Archive, PlannedStops]),
    preset("backup", &[Backups]),
    preset("budgets", &[SmallDisks, MemoryLimits, ManyKeys]),
    preset("candidates", &[Locks, StaleHandles]),
    preset("client-limits", &[ClientLimits]),
    preset("lasting-faults", &[LastingFault]),
    preset("nospace", &[Quota]),
    preset("overload", &[ClientLimits, Maintenance, HeavyClient]),
    preset("planned-stop", &[PlannedStops]),
    preset("tokens", &[Users, IdleHours]),
    preset("undo", &[Undo]),
    preset("versions", &[Downgrade]),
];

impl Feature {
    /// The name of the feature's generator, and its probability in thousandths at medium density. Tokens depend on
    /// both.
    const fn draw(self) -> (&'static str, u64) {
        match self {
            Archive => ("archive", 150),
            AutomaticPromotion => ("automatic promotion", 150),
            Backups => ("backups", 200),
            ClientLimits => ("client limits", 200),
            DiskFaults => ("disk faults", 120),
            Downgrade => ("downgrade", 200),
            HeavyClient => ("heavy client", 130),
            IdleHours => ("idle hours", 150),
            LargeValues => ("large values", 130),
            LastingFault => ("lasting fault", 300),
            Learners => ("learners", 120),
            Leases => ("leases", 170),
            Locks => ("locks", 300),
            Maintenance => ("maintenance", 300),
            ManyKeys => ("many keys", 130),
            MembershipChanges => ("membership changes", 150),
            MemoryLimits => ("memory limits", 200),
            PlannedStops => ("planned stops", 120),
            Quota => ("quota", 150),
            Restored => ("restored", 140),
            SmallDisks => ("small disks", 200),
            StaleHandles => ("stale handles", 500),
            Undo => ("undo", 200),
            Users => ("users", 220),
            Watchers => ("watchers", 150),
        }
    }

    /// The generator for this feature's details, if the seed has the feature or it is forced.
    pub fn of_seed(self, seed: u64, forced: &[Feature]) -> Option<Rng> {
        let (name, permille) = self.draw();
        let mut rng = Rng::named(seed, Concern::Plan, name);
        // Vary the density: a few seeds with many features cover far more feature pairs than an even spread does.
        let halves = *Rng::named(seed, Concern::Plan, "density").pick(&[1, 1, 2, 4, 6]);
        (rng.permille((permille * halves / 2).min(700)) || forced.contains(&self)).then_some(rng)
    }
}
