//! Branches, with whole runs.
use detcd_runtime_sim::HAS_MADSIM;
use detcd_simtests::{
    plan::faults::{Fault, TriggeredFault},
    plan::{
        Plan,
        branch::{Branch, Branches},
        profile::Profile,
        token::{Engine, Token},
    },
    run::{self, Choices, Options},
};

fn options(engine: Engine) -> Options {
    Options { engine, profile: Profile::Quick, trace: true, ..Options::default() }
}

fn branches(all: &[(u64, u64)]) -> Branches {
    let all: Vec<Branch> = all.iter().map(|&(at_us, seed)| Branch { at_us, seed, aims: false }).collect();
    all.try_into().expect("they are in order")
}

fn aiming(at_us: u64, seed: u64) -> Branches {
    Branches::NONE.with(Branch { at_us, seed, aims: true }).expect("a run can have one branch")
}

/// The lines up to the branch, which the transcript names.
fn before(text: &str, branch: usize) -> Vec<&str> {
    let mut left = branch + 1;
    let is_before = |line: &&str| {
        left -= usize::from(line.contains("-- branch "));
        left > 0
    };
    text.lines().take_while(is_before).collect()
}

#[test]
fn a_branch_is_equal_up_to_its_time_and_replays_exactly() {
    let engines = [Engine::Replica, Engine::Queue, Engine::Member];
    for engine in engines.into_iter().filter(|&engine| engine != Engine::Member || HAS_MADSIM) {
        let options = options(engine);
        for seed in 0..4 {
            let run = |branches| run::run_plan(run::plan(seed, options).branched(branches), options);
            let straight = run(Branches::NONE);
            assert_eq!(straight.digest, run::run(seed, Options { trace: false, ..options }).digest);
            let one = run(branches(&[(400_000, 1)]));
            let (text, other) = (one.text.expect("a trace"), straight.text.expect("a trace"));
            let prefix = before(&text, 0);
            assert!(prefix.len() > 50, "{engine:?} {seed}: {} lines before the branch", prefix.len());
            assert!(other.lines().zip(&prefix).all(|(other, line)| other == *line), "{engine:?} {seed}");
            assert!(one.digest != straight.digest && one.digest != run(branches(&[(400_000, 2)])).digest);

            let aimed = run(aiming(400_000, 1)).text.expect("a trace");
            let prefix = before(&aimed, 0);
            assert!(other.lines().zip(&prefix).all(|(other, line)| other == *line), "{engine:?} {seed}");

            // A branch of the branch.
            let deeper = branches(&[(400_000, 1), (500_000, 3)]);
            let two = run(deeper);
            let deep = two.text.expect("a trace");
            let prefix = before(&deep, 1);
            assert!(text.lines().zip(&prefix).all(|(other, line)| other == *line), "{engine:?} {seed}");

            let token = Token { branches: deeper, ..Token::now(seed, Profile::Quick, engine) };
            let token: Token = token.to_string().parse().expect("a token");
            let plan = run::plan(token.seed, options).branched(token.branches);
            assert_eq!(run::run_plan(plan.clone(), options).digest, two.digest);
            let recorded = run::run_plan_with(plan.clone(), options, Choices::Record);
            let choices = recorded.choices.expect("they are recorded");
            let json = serde_json::to_string(&plan).expect("a plan is plain data");
            let saved = serde_json::from_str(&json).expect("and can be read");
            let replayed = run::run_plan_with(saved, options, Choices::Replay(choices));
            assert_eq!((replayed.outcome.digest, replayed.diverged), (two.digest, None));
        }
    }
}

#[test]
fn faults_that_aim_come_after_the_branch() {
    let options = options(Engine::Replica);
    for seed in 0..300 {
        let (plan, at_ns) = (run::plan(seed, options), 300_000_000);
        let before = |plan: &Plan| {
            let faults = plan.faults.iter().filter(|fault| fault.at_ns <= at_ns).cloned();
            let triggered = plan.triggered_faults.iter().filter(|fault| fault.armed_at_ns <= at_ns).copied();
            (faults.collect::<Vec<Fault>>(), triggered.collect::<Vec<TriggeredFault>>())
        };
        let branch = plan.clone().branched(aiming(at_ns / 1_000, seed));
        assert_eq!(branch.check(), Ok(()));
        assert_eq!((before(&branch), &branch.settings), (before(&plan), &plan.settings));
        assert!(branch.triggered_faults.iter().any(|fault| fault.armed_at_ns > at_ns));
        let new = plan.branched(aiming(0, seed));
        assert_eq!(new.check(), Ok(()));
        assert!(!new.triggered_faults.is_empty());
    }
}
