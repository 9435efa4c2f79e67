//! The same seed gives the same transcript: twice in one process, on several threads, and in two processes.
use detcd_simtests::{
    plan::{profile::Profile, token::Engine},
    run::{self, Options, Verdict},
};
use std::process::Command;

fn traced() -> Options {
    Options { trace: true, ..Options::default() }
}

#[test]
fn a_transcript_is_equal_twice_in_one_process() {
    for seed in [3, 0x9c1f] {
        let (one, two) = (run::run(seed, traced()), run::run(seed, traced()));
        assert_ne!(one.verdict, Verdict::Broken(String::new()));
        assert_eq!(one.text, two.text, "seed {seed:#x}");
        assert_eq!(one.digest, two.digest);
        assert_eq!((one.events, one.acked, one.counts), (two.events, two.acked, two.counts));
        // The digest does not depend on whether the text is kept.
        assert_eq!(run::run(seed, Options::default()).digest, one.digest);
    }
}

#[test]
fn a_transcript_is_equal_on_many_threads() {
    let alone: Vec<_> = (20..23).map(|seed| run::run(seed, Options::default()).digest).collect();
    let threads: Vec<_> =
        (20..23).map(|seed| std::thread::spawn(move || run::run(seed, Options::default()).digest)).collect();
    let together: Vec<_> = threads.into_iter().map(|thread| thread.join().unwrap()).collect();
    assert_eq!(alone, together);
    let mut different = alone.clone();
    different.sort();
    different.dedup();
    assert_eq!(different.len(), alone.len(), "different seeds give different runs");
}

#[test]
fn a_transcript_is_equal_in_two_processes() {
    let replay = |seed: &str| {
        let output = Command::new(env!("CARGO_BIN_EXE_etcdsim")).args(["replay", seed, "--trace"]).output();
        let output = output.expect("etcdsim runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
        String::from_utf8(output.stdout).expect("text")
    };
    let (one, two) = (replay("5"), replay("0x5"));
    assert!(one == two, "the transcripts of two processes differ");
    let digest = run::run(5, Options::default()).digest;
    assert!(
        one.ends_with(&format!("transcript {digest}\n")),
        "another process, another digest than {digest}"
    );
}

#[test]
fn members_run_on_the_queue_as_where_madsim_is_missing() {
    let options = Options { engine: Engine::Queue, profile: Profile::Quick, ..Options::default() };
    let (one, two) = (run::run(3, options), run::run(3, options));
    assert_eq!((&one.verdict, one.digest), (&Verdict::Clean, two.digest));
}

#[test]
fn observers_do_not_change_a_run_whose_work_costs_time() {
    for (seed, engine) in [(1, Engine::default()), (2, Engine::Replica), (7, Engine::Queue)] {
        let options = Options { engine, profile: Profile::Heavy, ..Options::default() };
        let plain = run::run(seed, options);
        let recorded = run::run(seed, Options { record: true, ..options });
        assert_eq!((&plain.verdict, plain.digest), (&Verdict::Clean, recorded.digest), "seed {seed}");
    }
}
