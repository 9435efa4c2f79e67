//! Properties of the archive's uploader.

mod feed;
mod life;

use detcd_testkit::property::Property;

pub const PROPERTIES: &[Property] = &[
    Property {
        name: "archive-life",
        rule: "uploads keep up at a bounded cost during faults, and retention removes exactly what is no longer needed",
        share: 16,
        expected: &life::COUNTERS,
        play: life::play,
    },
    Property {
        name: "archive-copies",
        rule: "an interrupted full copy is completed or abandoned, and never leaves a damaged or a mixed chain",
        share: 32,
        expected: &[],
        play: life::play_copies,
    },
    Property {
        name: "archive-clones",
        rule: "a second writer neither spoils nor expires the original's archive, and is never restored silently",
        share: 20,
        expected: &[],
        play: life::play_clones,
    },
    Property {
        name: "archive-upkeep",
        rule: "audits heal a damaged archive and raise no false alarm, and uploads survive locked and full buckets",
        share: 16,
        expected: &[],
        play: life::play_upkeep,
    },
    Property {
        name: "archive-feed",
        rule: "the uploader gets each applied entry with its time of arrival, and is woken exactly when it has work",
        share: 25,
        expected: &[],
        play: feed::play,
    },
];
