//! A plan can be saved, loaded and run again, with the same transcript.
use detcd_simtests::{
    plan::Plan,
    run::{self, Options, Verdict},
};

fn through_json(plan: &Plan) -> Plan {
    let text = serde_json::to_string_pretty(plan).expect("a plan is plain data");
    serde_json::from_str(&text).expect("what was written can be read")
}

#[test]
fn a_plan_is_equal_after_saving_and_loading() {
    for seed in 0..500 {
        let plan = run::plan(seed, Options::default());
        plan.check().unwrap_or_else(|hole| panic!("seed {seed:#x}: {hole}"));
        assert_eq!(through_json(&plan), plan, "seed {seed:#x}");
        let bytes = bincode::serde::encode_to_vec(&plan, bincode::config::standard()).expect("plain data");
        let (read, _): (Plan, _) =
            bincode::serde::decode_from_slice(&bytes, bincode::config::standard()).expect("readable");
        assert_eq!(read, plan, "seed {seed:#x}");
    }
}

#[test]
fn a_loaded_plan_gives_the_same_transcript() {
    for seed in [2, 11, 0x9c1f] {
        let drawn = run::run(seed, Options::default());
        let read = run::run_plan(through_json(&run::plan(seed, Options::default())), Options::default());
        assert_eq!((drawn.digest, drawn.events, drawn.acked), (read.digest, read.events, read.acked));
        assert_eq!(drawn.verdict, read.verdict);
    }
}

#[test]
fn a_smaller_plan_gives_another_transcript() {
    let seed =
        (0..).find(|&seed| run::plan(seed, Options::default()).faults.len() > 3).expect("there are many");
    let mut plan = run::plan(seed, Options::default());
    plan.faults.clear();
    plan.triggered_faults.clear();
    plan.clients = 1;
    (plan.storm_ns, plan.answers_min) = (plan.storm_ns / 2, 0);
    let (whole, part) = (run::run(seed, Options::default()), run::run_plan(plan, Options::default()));
    assert_eq!(part.verdict, Verdict::Clean);
    assert!(part.simulated_ns < whole.simulated_ns && part.digest != whole.digest);
}

#[test]
fn an_inconsistent_plan_is_rejected() {
    let seed = (0..)
        .find(|&seed| {
            let faults = run::plan(seed, Options::default()).faults;
            faults.iter().any(|fault| fault.kind.members().contains(&2))
        })
        .expect("there are many");
    let mut plan = run::plan(seed, Options::default());
    (plan.settings.members, plan.settings.spares) = (1, 0);
    assert!(plan.check().is_err());
    plan.clocks.truncate(1);
    let verdict = run::run_plan(plan, Options::default()).verdict;
    assert!(matches!(&verdict, Verdict::Broken(text) if text.contains("a fault is")), "{verdict:?}");
}

#[test]
fn rare_combinations_of_features_have_plans() {
    for seed in 0..20_000 {
        run::plan(seed, Options::default()).check().unwrap_or_else(|hole| panic!("seed {seed:#x}: {hole}"));
    }
}
