//! Every member in these tests is recorded, and replayed when its test ends. This checks that a recording captures all
//! inputs of the core.
use crate::cluster::{configs, simulate};
use bytes::Bytes;
use detcd_core::Span;
use detcd_driver::recorder::{
    MemorySink, NamedFile, RecordingOptions, Replayer, TurnGroup, UnreadableRecording, read_header,
};
use detcd_runtime_sim::{Slot, World};
use std::sync::{Arc, Mutex};

/// Enough for a few turns of a busy member, or one second of an idle member.
const GROUP_BYTES: usize = 4096;

/// The recorded lives of a test.
#[derive(Clone, Default)]
pub struct Lives(Arc<Mutex<Vec<MemorySink>>>);

impl Lives {
    /// Records all members that start from now on. Every second recording has redacted values.
    pub fn record(&self, world: &mut World) {
        let lives = self.clone();
        world.record_life = Some(Arc::new(move |slot: Slot| {
            let sink = MemorySink::new(GROUP_BYTES);
            lives.0.lock().unwrap().push(sink.clone());
            RecordingOptions {
                sink: Box::new(sink),
                redaction_key: (slot % 2 == 1).then_some([slot as u8; 32]),
            }
        }));
    }

    fn files(&self) -> Vec<Vec<NamedFile>> {
        self.0.lock().unwrap().iter().map(MemorySink::files).collect()
    }

    /// Replays all lives. Returns the number of turns.
    pub fn replay(&self) -> u64 {
        self.files().iter().map(|files| replay(files)).sum()
    }
}

/// Replays one life, which must make the recorded decisions.
fn replay(files: &[NamedFile]) -> u64 {
    let read = |(name, file): &NamedFile| TurnGroup::read(&Bytes::copy_from_slice(file)).expect(name);
    let Some((first, rest)) = files.split_first() else { return 0 };
    let (mut replayer, mut rest, mut turns) = (Replayer::new(read(first)), rest.iter(), 0);
    loop {
        while let Some(turn) = replayer.next_turn().unwrap() {
            let shown = format!("turn {} at {:?}: {:?}", turn.number, turn.now, turn.inputs);
            let replayed = replayer.replay(turn).unwrap();
            let effects = || replayed.effects.iter().map(|effect| format!("{effect:?}")).collect::<Vec<_>>();
            assert_eq!(replayed.differences, [], "{shown}\n{}", effects().join("\n"));
            turns += 1;
        }
        assert!(!replayer.is_torn());
        let Some(next) = rest.next() else { return turns };
        let (name, group) = (&next.0, read(next));
        assert!(replayer.is_followed_by(&group.header), "{name}");
        assert_eq!(replayer.continue_with(group), None, "before turn {turns}, in {name}");
    }
}

#[test]
fn a_recording_ends_where_its_file_does() {
    let files = simulate(async |cluster| {
        let node = cluster.ready(&configs(1)[0]).await;
        for number in 0..20 {
            cluster.put(&node, "k", &number.to_string()).await.unwrap();
        }
        cluster.lives().files()
    });
    let file = Bytes::from(files[0][0].1.clone());
    let (head, _) = read_header(&file).unwrap();
    assert_eq!((head.group, head.turn, head.is_redacted), (0, 0, false));
    let turns = |len: usize| -> Result<u32, UnreadableRecording> {
        let mut replayer = Replayer::open(&file.slice(..len))?;
        let mut turns = 0;
        while let Some(turn) = replayer.next_turn().unwrap() {
            assert_eq!(replayer.replay(turn).unwrap().differences, []);
            turns += 1;
        }
        Ok(turns)
    };
    let all = turns(file.len()).unwrap();
    assert!(all > 3);
    let (mut before, mut readable) = (0, 0);
    for len in (0..file.len()).step_by(7) {
        match turns(len) {
            Ok(turns) => {
                assert!((before..=all).contains(&turns), "{len} bytes");
                (before, readable) = (turns, readable + 1);
            }
            Err(why) => assert!(readable == 0 && why != UnreadableRecording::Damaged, "{len} bytes: {why}"),
        }
    }
    assert!(readable > 10);
}

#[test]
fn hidden_values_are_in_no_file() {
    const SECRET: &str = "a value that is a secret, and is long enough to be found";
    let files = simulate(async |cluster| {
        let configs = configs(3);
        let nodes = cluster.all_ready(&configs).await;
        for _ in 0..3 {
            cluster.put(&nodes[1], "the key", SECRET).await.unwrap();
            cluster.sleep(Span::secs(1)).await;
        }
        cluster.lives().files()
    });
    let has = |slot: usize, text: &str| {
        let bytes = || files[slot].iter().map(|(_, file)| file);
        bytes().any(|file| file.windows(text.len()).any(|part| part == text.as_bytes()))
    };
    assert!((0..3).all(|slot| has(slot, "the key")));
    assert_eq!([0, 1, 2].map(|slot| has(slot, SECRET)), [true, false, true]);
}

/// Every later version must read this fixture of format 1. `UPDATE=1` rewrites it, which only a new format justifies.
#[test]
fn the_recording_of_an_earlier_version_is_read() {
    const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/members/format-1.recording");
    if std::env::var_os("UPDATE").is_some() {
        let files = simulate(async |cluster| {
            let node = cluster.ready(&configs(1)[0]).await;
            for number in 0..5 {
                cluster.put(&node, "k", &number.to_string()).await.unwrap();
            }
            cluster.lives().files()
        });
        std::fs::write(FIXTURE, &files[0][0].1).unwrap();
    }
    let replayer = replayed(&std::fs::read(FIXTURE).expect("UPDATE=1 writes the file"));
    assert!(replayer.replica().last_update().view.keyspace.current(b"k").is_some());
}

/// The fixture is from a real server of layout 2: twelve large values, which move to several checkpoints at the pace of
/// that version.
#[test]
fn a_recording_with_large_values_of_an_earlier_version_is_read() {
    let replayer = replayed(include_bytes!("layout-2.recording"));
    assert_eq!(replayer.replica().last_update().view.keyspace.len(), 12);
}

/// The fixture is from a real server of layout 3: twelve small values and several checkpoints.
#[test]
fn a_recording_from_before_checkpoints_awaited_bursts_is_read() {
    let replayer = replayed(include_bytes!("layout-3.recording"));
    assert_eq!(replayer.replica().last_update().view.keyspace.len(), 12);
}

/// The fixtures are from simulated members. In layout 4, compactions, spills and checkpoints follow that version's
/// pacing. Layout 5 records the pacing as inputs.
#[test]
fn recordings_with_background_work_are_read() {
    for file in [&include_bytes!("layout-4.recording")[..], include_bytes!("layout-5.recording")] {
        assert!(replayed(file).replica().last_update().view.keyspace.revision() > 1);
    }
}

/// The fixtures are from real servers under a memory limit: twelve values and several checkpoints.
#[test]
fn a_recording_with_budgets_is_read() {
    for file in [&include_bytes!("layout-6.recording")[..], include_bytes!("layout-7.recording")] {
        assert_eq!(replayed(file).replica().last_update().view.keyspace.len(), 12);
    }
}

/// The fixtures are from simulated leaders. Each compacts twice, and sends a follower entries from its WAL.
#[test]
fn a_recording_with_reads_of_the_wal_is_read() {
    for file in [&include_bytes!("layout-8.recording")[..], include_bytes!("layout-9.recording")] {
        assert_eq!(replayed(file).replica().view().keyspace.compact_revision(), 13);
    }
}

fn replayed(file: &[u8]) -> Replayer {
    let mut replayer = Replayer::open(&file.to_vec().into()).unwrap();
    let mut turns = 0;
    while let Some(turn) = replayer.next_turn().unwrap() {
        let differences = replayer.replay(turn).unwrap().differences;
        assert!(differences.is_empty(), "turn {turns}: {differences:?}");
        turns += 1;
    }
    assert!(turns > 5);
    replayer
}
