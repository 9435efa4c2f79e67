//! The features of a plan: kinds of faults and settings. Rare bugs need two or three certain ones together, so a search
//! prefers plans with combinations that have not run yet. Comparing plans costs no run.
use crate::{plan::Plan, plan::faults::FinalFault};
use detcd_runtime_sim::{chance::mix, transcript::StableHasher};
use std::fmt::Debug;

/// The hashes of each feature of a plan, and of every pair of them.
pub fn combinations(plan: &Plan) -> Vec<u64> {
    let features = features(plan);
    let mut all = features.clone();
    for (i, one) in features.iter().enumerate() {
        all.extend(features[i + 1..].iter().map(|other| mix(*one) ^ other));
    }
    all
}

fn features(plan: &Plan) -> Vec<u64> {
    let mut features = Vec::new();
    let mut add = |name: &str, value: &dyn Debug| {
        features
            .push(mix(StableHasher::of(name.as_bytes())) ^ StableHasher::of(format!("{value:?}").as_bytes()));
    };
    for fault in &plan.faults {
        add("fault", &fault.kind.name());
    }
    for triggered in &plan.triggered_faults {
        add("trigger", &(triggered.moment, triggered.action));
        add("moment", &triggered.moment);
        add("action", &triggered.action);
        if let Some(then) = triggered.then {
            add("then", &(triggered.moment, then.moment, then.action));
        }
    }
    let permanent = &plan.permanent;
    for (name, who) in [("damaged", permanent.damaged.len()), ("leaving", permanent.leaving.len())] {
        if who > 0 {
            add(name, &who);
        }
    }
    if permanent.liar.is_some() {
        add("liar", &());
    }
    if permanent.final_fault != FinalFault::None {
        add("final", &permanent.final_fault);
    }
    for step in &plan.membership_changes {
        add("change", &step.membership_change);
    }
    add("origin", &std::mem::discriminant(&plan.origin));
    let settings = &plan.settings;
    add("members", &settings.members);
    add("pre-vote", &settings.pre_vote);
    add("early first election", &settings.advance_first_election);
    add("checkpoints", &(settings.snapshot_count, settings.snapshot_catchup_entries == 0));
    add("message", &settings.max_message_bytes);
    add("segment", &settings.segment_bytes);
    add("leases", &(plan.mix.lease > 0, settings.lease_checkpoint));
    add("repeats", &plan.weather.repeat_permille);
    add("losses", &plan.weather.loss_permille);
    features.sort_unstable();
    features.dedup();
    features
}
