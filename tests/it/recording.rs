//! `--record`: the files of the recorder, and their replay by the same core.
use crate::support::{TempDir, alone};
use bytes::Bytes;
use detcd_core::{ClusterId, Config, Effect, Effects, Input, Member, MemberId, Moment, Replica, Ticket};
use detcd_driver::recorder::{self, Replayer, TurnGroup, read_header};
use detcd_proto::etcdserverpb::{
    Compare, InternalRaftRequest, PutRequest, RequestOp, TxnRequest, compare::TargetUnion,
    request_op::Request,
};
use detcd_runtime_tokio::process::recorder::{Recorder, Settings};
use std::{fs, path::PathBuf, thread, time::Duration};

fn settings(dir: &TempDir, bytes_max: u64) -> Settings {
    let dir = dir.path().join("recording");
    Settings { dir, bytes_max, age_max: Duration::ZERO, is_redacted: false, build: "test" }
}

/// The only member of a cluster, whose disk answers at once.
struct Alone {
    replica: Replica,
    recorder: recorder::Recorder,
    effects: Effects,
    now: Moment,
    inputs: Vec<Input>,
    written: u64,
}

impl Alone {
    fn start(recorder: &Recorder) -> Alone {
        let me = Member {
            id: MemberId(1),
            name: "m".into(),
            peer_urls: vec!["http://localhost:2380".into()],
            client_urls: vec!["http://localhost:2379".into()],
            is_learner: false,
        };
        let cluster_id = ClusterId(2);
        let config = Config { log_memory_bytes: 1 << 16, ..Config::new(me.clone(), cluster_id, vec![me]) };
        let (now, mut effects) = (Moment(1), Effects::default());
        let replica = Replica::boot(config, None, 3, now, &mut effects);
        let recorder = recorder::Recorder::new(recorder.recording(), 7);
        Alone { replica, recorder, effects, now, inputs: Vec::new(), written: 0 }
    }

    /// Takes a turn. Returns whether it was recorded.
    fn turn(&mut self) -> bool {
        self.now.0 += 1_000_000;
        let is_recorded = self.recorder.begin_turn(self.now, &self.inputs, &self.replica, || self.now.0);
        let before = self.effects.len();
        let wake = self.replica.turn(self.now, self.inputs.drain(..), &mut self.effects);
        if is_recorded {
            self.recorder.end_turn(&self.effects, before, wake, &self.replica);
        }
        for effect in self.effects.drain() {
            if let Effect::Persist { upto, .. } = effect {
                self.written = upto;
                self.inputs.push(Input::Persisted { upto });
            }
        }
        is_recorded
    }

    fn put(&mut self, ticket: u64, bytes: usize) -> bool {
        let request = InternalRaftRequest { put: Some(put(bytes)), ..Default::default() };
        self.propose(ticket, request)
    }

    /// A large request that changes nothing, so that the state stays small.
    fn put_never(&mut self, ticket: u64, bytes: usize) -> bool {
        let version = Some(TargetUnion::Version(99));
        let never = Compare { key: "other".into(), target_union: version, ..Default::default() };
        let success = vec![RequestOp { request: Some(Request::RequestPut(put(bytes))) }];
        let txn = Some(TxnRequest { compare: vec![never], success, failure: vec![] });
        self.propose(ticket, InternalRaftRequest { txn, ..Default::default() })
    }

    fn propose(&mut self, ticket: u64, request: InternalRaftRequest) -> bool {
        self.inputs.push(Input::Propose { ticket: Ticket(ticket), request: Box::new(request) });
        self.turn()
    }
}

fn put(bytes: usize) -> PutRequest {
    PutRequest { key: "k".into(), value: vec![b'v'; bytes].into(), ..Default::default() }
}

fn files(folder: &TempDir) -> Vec<Bytes> {
    let names = fs::read_dir(folder.path().join("recording")).unwrap();
    let mut paths: Vec<PathBuf> = names.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths.iter().map(|path| fs::read(path).unwrap().into()).collect()
}

#[test]
fn a_recording_is_complete_after_its_end() {
    let folder = TempDir::new("complete");
    let recorder = Recorder::start(settings(&folder, 1 << 30)).unwrap();
    let mut member = Alone::start(&recorder);
    for ticket in 0..100 {
        assert!(member.put(ticket, 100));
    }
    recorder.finish();
    let files = files(&folder);
    assert_eq!(files.len(), 1);
    let (mut replayer, mut turns) = (Replayer::open(&files[0]).unwrap(), 0);
    while let Some(turn) = replayer.next_turn().unwrap() {
        assert_eq!(replayer.replay(turn).unwrap().differences, []);
        turns += 1;
    }
    assert_eq!((turns, replayer.is_torn()), (100, false));
    let revision = |replica: &Replica| replica.last_update().view.keyspace.revision();
    assert!(revision(replayer.replica()) > 50);
    assert_eq!(revision(replayer.replica()), revision(&member.replica));
    assert!(!member.put(100, 1), "the recording has ended");
}

#[test]
fn old_files_make_room_and_each_can_be_replayed_alone() {
    const BYTES_MAX: u64 = 4 << 20;
    let folder = TempDir::new("bounded");
    let recorder = Recorder::start(settings(&folder, BYTES_MAX)).unwrap();
    let mut member = Alone::start(&recorder);
    for ticket in 0..600 {
        assert!(member.put_never(ticket, 20_000));
        // The thread looks for records now and then.
        thread::sleep(Duration::from_millis(1));
    }
    recorder.finish();
    let files = files(&folder);
    let bytes: usize = files.iter().map(Bytes::len).sum();
    assert!(files.len() > 1 && bytes as u64 <= BYTES_MAX, "{} files of {bytes} bytes", files.len());
    assert!(read_header(&files[0]).unwrap().0.group > 0, "the first file is gone");
    for file in files {
        let mut replayer = Replayer::new(TurnGroup::read(&file).unwrap());
        while let Some(turn) = replayer.next_turn().unwrap() {
            assert_eq!(replayer.replay(turn).unwrap().differences, []);
        }
    }
}

#[test]
fn a_recording_without_room_ends_and_the_member_does_not() {
    let folder = TempDir::new("full");
    let recorder = Recorder::start(settings(&folder, 1000)).unwrap();
    let mut member = Alone::start(&recorder);
    let has_ended = (0..1000).any(|ticket| {
        thread::sleep(Duration::from_millis(5));
        !member.put(ticket, 100)
    });
    assert!(has_ended);
    let before = member.written;
    member.put(1000, 100);
    member.turn();
    assert!(member.written > before);
    recorder.finish();
}

#[test]
fn a_server_is_recorded_with_every_restart() {
    const SECRET: &str = "a value that nobody else is to read, long enough to be found";
    let folder = TempDir::new("recorded-server");
    let mut member = alone(&folder);
    member.flag(&format!("--record={}", folder.path().join("recording").display()));
    member.flag("--record-hashed-values=true");
    for _ in 0..2 {
        member.start_healthy();
        assert!(member.etcdctl(&["put", "the key", SECRET]).status.success());
        let (_, metrics) = member.http_get("/metrics").unwrap();
        assert!(metrics.contains("\netcd_server_recording 1\n"), "{metrics}");
        member.terminate();
    }
    let files = files(&folder);
    assert_eq!(files.len(), 2, "one for each start");
    let has = |file: &Bytes, text: &str| file.windows(text.len()).any(|part| part == text.as_bytes());
    for file in &files {
        assert!(has(file, "the key") && !has(file, SECRET));
        let (mut replayer, mut turns) = (Replayer::open(file).unwrap(), 0);
        while let Some(turn) = replayer.next_turn().unwrap() {
            assert_eq!(replayer.replay(turn).unwrap().differences, []);
            turns += 1;
        }
        assert!(turns > 5 && !replayer.is_torn());
        assert!(replayer.replica().last_update().view.keyspace.current(b"the key").is_some());
    }
}

#[test]
fn a_start_that_cannot_record_says_so() {
    let folder = TempDir::new("unrecordable");
    let mut member = alone(&folder);
    let file = folder.path().join("file");
    fs::write(&file, "").unwrap();
    member.flag(&format!("--record={}", file.display()));
    member.start();
    assert!(!member.wait_ended().success());
    assert!(member.log_text().contains("cannot record into"), "{}", member.log_text());
}
