//! Members of simulated runs are recorded like real ones, and their recordings are replayed.
use crate::support::{TempDir, etcdsim, text};
use bytes::Bytes;
use detcd_driver::recorder::{Replayer, TurnGroup};
use detcd_simtests::{
    plan::{profile::Profile, token::Engine},
    run::{self, Options, recording::MemberFile},
};

/// Replays the files of one life, which must decide as before. Returns the turns and the compared states.
fn replay(files: &[&MemberFile]) -> (u64, u64) {
    let read = |file: &MemberFile| TurnGroup::read(&Bytes::copy_from_slice(&file.content)).expect(&file.name);
    let (mut replayer, mut turns) = (Replayer::new(read(files[0])), 0);
    for index in 0..files.len() {
        while let Some(turn) = replayer.next_turn().unwrap() {
            let number = turn.number;
            let replayed = replayer.replay(turn).unwrap();
            assert_eq!(replayed.differences, [], "turn {number} of {}", files[index].name);
            turns += 1;
        }
        assert!(!replayer.is_torn());
        if let Some(next) = files.get(index + 1) {
            let group = read(next);
            assert!(replayer.is_followed_by(&group.header));
            assert_eq!(replayer.continue_with(group), None, "before {}", next.name);
        }
    }
    (turns, replayer.states_compared())
}

const PROFILES: [Profile; 6] =
    [Profile::Quick, Profile::Swarm, Profile::Members, Profile::Values, Profile::Restore, Profile::Auth];

#[test]
fn every_life_under_faults_is_replayed_with_equal_decisions() {
    let (mut turns, mut states, mut lives) = (0, 0, 0);
    for profile in PROFILES {
        for seed in 0..3 {
            let options = Options { engine: Engine::Replica, profile, record: true, ..Options::default() };
            let recording = run::run(seed, options).recording.expect("it was asked for");
            // The files of one life are adjacent, and share a name prefix.
            let life = |file: &&MemberFile| (file.member, file.name.split('-').next().map(str::to_owned));
            let files: Vec<&MemberFile> = recording.lives.iter().collect();
            for files in files.chunk_by(|a, b| life(a) == life(b)) {
                let (life_turns, life_states) = replay(files);
                (turns, states, lives) = (turns + life_turns, states + life_states, lives + 1);
            }
        }
    }
    assert!(turns > 10_000 && states > 50 && lives > 50, "{turns} turns, {states} states, {lives} lives");
}

#[test]
fn a_member_of_a_run_is_replayed_from_its_directory() {
    let folder = TempDir::new("recordings");
    let (out, page) = (folder.file("members"), folder.file("page.html"));
    let run = etcdsim(&["replay", "3", "--profile", "quick", "--export", "members", "--out", &out]);
    assert!(run.status.success(), "{}", text(&run.stdout));
    let mut members: Vec<String> = std::fs::read_dir(&out)
        .unwrap()
        .map(|entry| entry.unwrap().path().to_str().unwrap().to_owned())
        .collect();
    members.sort();

    // A full disk leaves an empty file.
    std::fs::write(format!("{}/ffffffffffffffff-00000000.recording", members[0]), "").unwrap();
    let one = etcdsim(&["replay", &members[0], "--html", &page]);
    let said = text(&one.stdout);
    assert!(one.status.success() && said.contains("CLEAN"), "{said}{}", text(&one.stderr));
    assert!(said.contains("1 files end before their first turn"), "{said}");
    let page = std::fs::read_to_string(&page).unwrap();
    assert!(page.contains("recording of m1") && page.contains("as recorded"));
    assert!(page.contains(r#""names":["m1""#) && !page.contains(r#""is":"down""#));

    let stopped = etcdsim(&["replay", &members[0], "--at", "40"]);
    let said = text(&stopped.stdout);
    for part in ["; stopped", "  role      ", "  keyspace  revision"] {
        assert!(said.contains(part), "{part}: {said}");
    }

    let early = etcdsim(&["replay", &members[0], "--at", "1971-01-01T00:00:00Z"]);
    assert!(text(&early.stderr).contains("--at is before the recording"), "{}", text(&early.stdout));
    for late in ["2200-01-01T00:00:00Z", "999999999"] {
        let said = text(&etcdsim(&["replay", &members[0], "--at", late]).stdout);
        assert!(said.contains("--at is not in the recording") && said.contains("  role  "), "{said}");
    }

    let mut args = vec!["replay"];
    args.extend(members.iter().map(String::as_str));
    let all = etcdsim(&args);
    let said = text(&all.stdout);
    assert!(all.status.success() && said.contains("CLEAN"), "{said}{}", text(&all.stderr));
    assert!(members.len() == 1 || said.contains("term 1 "), "{said}");
}

#[test]
fn a_flipped_bit_is_named_and_never_clean() {
    let folder = TempDir::new("damaged-recordings");
    let options =
        Options { engine: Engine::Replica, profile: Profile::Quick, record: true, ..Options::default() };
    let lives = run::run(3, options).recording.expect("it was asked for").lives;
    let MemberFile { name, content, .. } = lives.iter().max_by_key(|file| file.content.len()).unwrap();
    let replay = |content: &[u8]| {
        std::fs::write(folder.file(name), content).unwrap();
        let output = etcdsim(&["replay", &folder.file("")]);
        (output.status.code(), text(&output.stdout) + &text(&output.stderr))
    };
    // The offsets hit the header's length, the header, the state, and the turns.
    for at in [13, 30, 200].into_iter().chain((1..8).map(|part| content.len() * part / 8)) {
        let mut damaged = content.clone();
        damaged[at] ^= 0x10;
        let (code, said) = replay(&damaged);
        assert!(
            code == Some(2) && said.contains("is damaged") && said.contains(name.as_str()),
            "byte {at}: {said}"
        );
    }
    let (code, said) = replay(&content[..content.len() - 3]);
    assert!(code == Some(0) && said.contains("it ends inside a record"), "{said}");
}

#[test]
fn other_directories_are_no_recordings() {
    let folder = TempDir::new("no-recordings");
    std::fs::write(folder.file("0000000000000001-00000000.recording"), "something else").unwrap();
    for path in [folder.file(""), folder.file("0000000000000001-00000000.recording")] {
        let output = etcdsim(&["replay", &path]);
        let said = text(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{path}: {said}");
        assert!(said.contains("this is no recording"), "{path}: {said}");
    }
}

/// A member that votes before its vote is durable: its own recording shows it.
#[cfg(feature = "seeded-bugs")]
#[test]
fn a_seeded_bug_is_found_in_the_recording_of_a_member() {
    use detcd_core::{SeededBug, SeededBugs};
    use detcd_runtime_sim::Digest;
    use detcd_simtests::{
        check::verdict::Verdict,
        recordings::{Events, Folder as Recorded, Incident, Stop},
    };
    let folder = TempDir::new("buggy-recordings");
    let bugs = SeededBugs::only(SeededBug::VoteNoSync);
    let found = (0..20).any(|seed| {
        let options = Options { engine: Engine::Replica, record: true, bugs, ..Options::default() };
        let recording = run::run(seed, options).recording.expect("it was asked for");
        recording.lives.iter().any(|file| {
            let path = folder.file(&file.name);
            std::fs::write(&path, &file.content).unwrap();
            let recorded = [Recorded::open(path.as_ref()).unwrap()];
            let mut events = Events::new(0, 0, true);
            let incident = Incident::replay(&recorded, Stop::Never, &mut events).unwrap();
            let Some(broken) = incident.violation().filter(|broken| broken.rule == "vote-durable") else {
                return false;
            };
            let verdict = Verdict::Fail { checker: broken.rule.into(), text: broken.text.clone() };
            events.conclude(&verdict);
            let mut recording = events.finish(String::new(), String::new());
            recording.conclude(&verdict, Digest::default());
            let reported = recording.verdict.event.map(|event| recording.events[event].event.to_string());
            assert_eq!(reported, Some(format!("-- vote-durable: {}", broken.text)), "a page begins there");
            true
        })
    });
    assert!(found);
}
