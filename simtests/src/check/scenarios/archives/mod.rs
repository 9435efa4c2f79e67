//! Scenarios of the archive, and of the state machine that it replays.

mod feed;
mod life;
mod reads;
pub(super) mod state;

use super::{Scenario, same};

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "state-machine",
        rule: "each entry, valid or not, has the response, the events and the effect that the reference model gives it",
        share: 20,
        expected: &["state-machine: a user without the role root writes"],
        play: state::play_requests,
    },
    Scenario {
        name: "large-state",
        rule: "a state with deep trees equals the reference model, and its size counters equal a recount",
        share: 128,
        expected: &[],
        play: state::play_sizes,
    },
    Scenario {
        name: "plain-passwords",
        rule: "every member stores the same bcrypt hash for a password in an entry of etcd 3.4",
        share: 256,
        expected: &[],
        play: state::play_passwords,
    },
    Scenario {
        name: "archive-reads",
        rule: "a damaged archive yields every state that its intact objects hold, and otherwise an error that says why",
        share: 20,
        expected: &["archive-reads: a restore skips damage", "archive-reads: objects expire"],
        play: reads::play,
    },
    Scenario {
        name: "archive-life",
        rule: "uploads keep up at a bounded cost during faults, and retention removes exactly what is no longer needed",
        share: 16,
        expected: &life::COUNTERS,
        play: life::play,
    },
    Scenario {
        name: "archive-copies",
        rule: "an interrupted full copy is completed or abandoned, and never leaves a damaged or a mixed chain",
        share: 32,
        expected: &[],
        play: life::play_copies,
    },
    Scenario {
        name: "archive-clones",
        rule: "a second writer neither spoils nor expires the original's archive, and is never restored silently",
        share: 20,
        expected: &[],
        play: life::play_clones,
    },
    Scenario {
        name: "archive-upkeep",
        rule: "audits heal a damaged archive and raise no false alarm, and uploads survive locked and full buckets",
        share: 16,
        expected: &[],
        play: life::play_upkeep,
    },
    Scenario {
        name: "archive-feed",
        rule: "the uploader gets each applied entry with its time of arrival, and is woken exactly when it has work",
        share: 25,
        expected: &[],
        play: feed::play,
    },
];
