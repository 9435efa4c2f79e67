use crate::{
    check::{self, Report, Verdict, etcd::Options},
    history::{
        ClientError, DeleteRequest, Event, History, KeyValue, Outcome, PutRequest, Request, Watch,
        WatchPayload, WatchReply,
    },
    model::etcd::Keyspace,
};

/// A store with one client, and a watcher that received every event.
struct Recorded {
    history: History,
    log: Vec<Request>,
    replies: Vec<WatchReply>,
}

fn recorded() -> Recorded {
    let mut store = Keyspace::new();
    let (mut history, mut log, mut replies) = (History::new(), Vec::new(), Vec::new());
    let put = |key: &str, value: &str| Request::put(key, value);
    let all = DeleteRequest { key: vec![0], range_end: vec![0], prev_kv: false };
    let requests = [
        put("a", "1"),
        put("b", "2"),
        put("a", "3"),
        Request::delete("a"),
        put("a", "4"),
        Request::Delete(all),
    ];
    for (at, request) in (10..).step_by(10).zip(requests) {
        let before = store.contents().clone();
        let outcome = store.execute(&request);
        let after = store.contents();
        let revision = store.revision();
        let put = |kv: &&KeyValue| kv.mod_revision == revision;
        let mut events: Vec<Event> = after
            .values()
            .filter(put)
            .map(|kv| Event::put(kv.clone(), before.get(&kv.key).cloned()))
            .collect();
        let gone = before.values().filter(|kv| !after.contains_key(&kv.key));
        events.extend(gone.map(|kv| Event::delete(kv.key.clone(), revision, Some(kv.clone()))));
        replies.push(WatchReply { at, revision, told: WatchPayload::Events(events) });
        let id = history.call(1, at, request.clone());
        history.ret(id, at + 5, outcome);
        log.push(request);
    }
    replies.push(WatchReply { at: 100, revision: store.revision(), told: WatchPayload::Progress });
    Recorded { history, log, replies }
}

fn watch(replies: Vec<WatchReply>) -> Watch {
    Watch { client: 7, key: vec![0], range_end: vec![0], start_revision: 2, prev_kv: true, replies }
}

fn checked(recorded: &Recorded, watch: Watch, with_log: bool) -> Report {
    let mut history = recorded.history.clone();
    history.watch(watch);
    let log = with_log.then(|| recorded.log.clone());
    check::check_all(&history, &Options { log, ..Options::default() })
}

fn events(reply: &mut WatchReply) -> &mut Vec<Event> {
    match &mut reply.told {
        WatchPayload::Events(events) => events,
        _ => panic!("it has no events"),
    }
}

#[test]
fn a_complete_watch_is_legal() {
    let recorded = recorded();
    for with_log in [false, true] {
        let report = checked(&recorded, watch(recorded.replies.clone()), with_log);
        assert!(report.verdict.is_ok(), "{:?}", report.verdict);
        assert_eq!((report.stats.ops, report.stats.events), (6, 7));
        // One key, from its second version on.
        let mut of_a = recorded.replies.clone();
        of_a.drain(..2);
        for reply in &mut of_a[..4] {
            events(reply).retain(|event| event.kv.key == b"a");
        }
        let of_a = Watch { key: b"a".to_vec(), range_end: Vec::new(), start_revision: 4, ..watch(of_a) };
        let report = checked(&recorded, of_a, with_log);
        assert!(report.verdict.is_ok(), "{:?}", report.verdict);
    }
}

/// A violation's text, and the change to the replies that causes it.
type Wrong = (&'static str, fn(&mut Vec<WatchReply>));

#[test]
fn every_wrong_reply_is_reported() {
    let recorded = recorded();
    let wrongs: [Wrong; 10] = [
        ("was not told of revision 4, which put a=\"3\"", |heard| drop(heard.remove(2))),
        ("was not told of revision 7", |heard| drop(events(&mut heard[5]).pop())),
        ("was told of revision 3, and 5 was to come next", |heard| heard.swap(1, 2)),
        ("was told of revision 2, and 3 was to come next", |heard| heard.insert(1, heard[0].clone())),
        ("at revision 4 twice", |heard| {
            let twice = events(&mut heard[2])[0].clone();
            events(&mut heard[2]).push(twice);
        }),
        ("when the store was at 3", |heard| heard[2].revision = 3),
        ("was told Update of a=\"9\"", |heard| events(&mut heard[2])[0].kv.value = b"9".to_vec()),
        ("before revision 4 there was nothing", |heard| events(&mut heard[2])[0].prev_kv = None),
        ("of b at revision 5, which did not change it", |heard| {
            let other = Event::delete("b", 5, None);
            events(&mut heard[3]).push(other);
        }),
        ("was not told of revision 2", |heard| {
            heard.insert(0, WatchReply { at: 1, revision: 4, told: WatchPayload::Progress });
        }),
    ];
    for (n, (text, spoil)) in wrongs.into_iter().enumerate() {
        for with_log in [false, true] {
            let mut replies = recorded.replies.clone();
            spoil(&mut replies);
            let report = checked(&recorded, watch(replies), with_log);
            let Verdict::Illegal(violation) = &report.verdict else { panic!("{n}: {:?}", report.verdict) };
            let text = if n == 2 { "was not told of revision 3" } else { text };
            assert!(violation.text.contains(text), "{n}: {}", violation.text);
        }
    }
}

#[test]
fn a_missing_event_of_an_uncertain_write_gives_no_verdict() {
    let mut recorded = recorded();
    // One of two writes without a response took revision 8, but no response shows which.
    for key in ["x", "y"] {
        recorded.history.call(2, 200, Request::put(key, "1"));
    }
    let put = recorded.history.call(1, 300, Request::put("a", "5"));
    let answer = crate::history::PutResponse { revision: 9, prev_kv: None };
    recorded.history.ret(put, 310, Outcome::Ok(crate::history::Response::Put(answer)));
    let deaf = |key: &str| Watch {
        key: key.into(),
        range_end: Vec::new(),
        start_revision: 8,
        ..watch(vec![WatchReply { at: 400, revision: 9, told: WatchPayload::Progress }])
    };
    let verdicts = ["x", "y"].map(|key| checked(&recorded, deaf(key), false).verdict);
    assert!(verdicts.iter().all(|verdict| verdict.violation().is_none()), "{verdicts:?}");
    assert!(verdicts.iter().any(|verdict| matches!(verdict, Verdict::Unknown(_))), "{verdicts:?}");
    // The member's log shows which write took revision 8.
    recorded.log.extend([Request::put("y", "1"), Request::put("a", "5")]);
    assert!(checked(&recorded, deaf("x"), true).verdict.is_ok());
    assert!(checked(&recorded, deaf("y"), true).verdict.violation().is_some());
}

#[test]
fn the_log_contradicts_answers() {
    let mut recorded = recorded();
    recorded.log.swap(0, 2);
    let report = checked(&recorded, watch(Vec::new()), true);
    let violation = report.verdict.violation().expect("the log has another value there");
    assert!(violation.text.contains("is from the members' log"), "{}", violation.text);
    assert!(violation.ops.iter().all(|&id| id < 6));
}

#[test]
fn the_log_may_hold_failed_requests() {
    let mut recorded = recorded();
    let put = |refused| Request::Put(PutRequest { key: b"z".to_vec(), ..refused });
    let refused = [
        (3, put(PutRequest { lease: 5, ..PutRequest::default() }), ClientError::LeaseNotFound),
        (1, put(PutRequest { ignore_value: true, ..PutRequest::default() }), ClientError::KeyNotFound),
    ];
    for (place, request, why) in refused {
        recorded.log.insert(place, request.clone());
        let id = recorded.history.call(2, 1, request);
        recorded.history.ret(id, 90, Outcome::Failed(why));
    }
    let report = checked(&recorded, watch(recorded.replies.clone()), true);
    assert!(report.verdict.is_ok(), "{:?}", report.verdict);
}

#[test]
fn a_log_with_an_unknown_write_gives_no_verdict() {
    let mut recorded = recorded();
    recorded.log.push(Request::put("z", "1"));
    let report = checked(&recorded, watch(recorded.replies.clone()), true);
    let Verdict::Unknown(why) = report.verdict else { panic!("{:?}", report.verdict) };
    assert!(why.starts_with("1 writes in the log were asked for by nobody"), "{why}");
}
