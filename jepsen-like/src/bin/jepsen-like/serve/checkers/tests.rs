//! Each mistake, and the same application without it.

use bytes::Bytes;

use super::{RULES, check};
use crate::serve::record::{
    Answer, Call, Change, Delivered, Edit, Pair, Put, Record, Renewal, RenewalStream, Request, SECOND, Span,
    Time, Watch, WatchEnd, Write,
};

const LEASE: i64 = 0x77;

/// Builds a record. Times are in tenths of a second.
#[derive(Default)]
struct Scene {
    record: Record,
    revision: i64,
}

fn at(tenths: u64) -> Time {
    tenths * SECOND / 10
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn put(key: &str, value: &str, lease: i64) -> Edit {
    Edit { span: Span::of(&bytes(key)), put: Some(Put { value: bytes(value), lease }) }
}

fn everything_below(prefix: &str) -> Span {
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().unwrap() += 1;
    Span { key: bytes(prefix), end: end.into() }
}

impl Scene {
    fn call(&mut self, tenths: u64, client: usize, request: Request, answer: Answer) -> &mut Call {
        let (at, text) = (at(tenths), format!("{request:?}"));
        let answer = Answer { revision: self.revision, succeeded: true, ..answer };
        let told = Some((at + 1_000, Delivered::Answer));
        self.record.calls.push(Call { client, member: 0, at, request, text, answer: Some(answer), told });
        self.record.calls.last_mut().unwrap()
    }

    fn write(&mut self, tenths: u64, client: usize, write: Write) -> &mut Call {
        self.revision += 1;
        let changes =
            write.edits.iter().map(|edit| Change { key: edit.span.key.clone(), put: edit.put.clone() });
        let answer = Answer { changes: changes.collect(), ..Answer::default() };
        self.call(tenths, client, Request::Write(write), answer)
    }

    fn put(&mut self, tenths: u64, client: usize, key: &str, value: &str) -> &mut Call {
        self.write(tenths, client, Write { edits: vec![put(key, value, 0)], ..Write::default() })
    }

    fn guarded(&mut self, tenths: u64, client: usize, key: &str, value: &str) -> &mut Call {
        self.write(
            tenths,
            client,
            Write { is_guarded: true, edits: vec![put(key, value, 0)], ..Write::default() },
        )
    }

    fn get(&mut self, tenths: u64, client: usize, key: &str, value: &str) {
        let request = Request::Read { span: Span::of(&bytes(key)), is_complete: true, created_max: 0 };
        let found = vec![Pair { key: bytes(key), value: bytes(value) }];
        self.call(tenths, client, request, Answer { found, ..Answer::default() });
    }

    fn list(&mut self, tenths: u64, prefix: &str) {
        let request = Request::Read { span: everything_below(prefix), is_complete: true, created_max: 0 };
        self.call(tenths, 1, request, Answer::default());
    }

    fn grant(&mut self, tenths: u64, ttl: i64) {
        self.call(tenths, 1, Request::Grant { ttl }, Answer { lease: LEASE, ttl, ..Answer::default() });
    }

    fn lock(&mut self, tenths: u64, client: usize, lease: i64) -> Bytes {
        let key = bytes(&format!("lock/{lease:x}"));
        let answer = Answer { key: key.clone(), ..Answer::default() };
        self.call(tenths, client, Request::Acquire { name: bytes("lock"), lease }, answer);
        key
    }

    fn unlock(&mut self, tenths: u64, client: usize, key: Bytes) {
        self.call(tenths, client, Request::Release { key }, Answer::default());
    }

    /// A renewal on a stream of its own number.
    fn renew(&mut self, tenths: u64, stream: usize, ttl: i64) {
        while self.record.streams.len() <= stream {
            self.record.streams.push(RenewalStream { connection: 1, end: None });
        }
        let told = Some((at(tenths), ttl));
        self.record.renewals.push(Renewal { stream, lease: LEASE, at: at(tenths), told });
    }

    /// A watch of `config/` that begins with the next revision.
    fn watch(&mut self, tenths: u64, start: i64) -> &mut Watch {
        let (created, received) =
            if start > 0 { (self.revision, start - 1) } else { (self.revision, self.revision) };
        self.record.watches.push(Watch {
            connection: 1,
            at: at(tenths),
            span: everything_below("config/"),
            start,
            is_filtered: false,
            created: Some(created),
            received,
            end: None,
        });
        self.record.watches.last_mut().unwrap()
    }

    #[track_caller]
    fn has(&self, expected: &[&str]) {
        let findings = check(&self.record);
        let rules: Vec<&str> = findings.iter().map(|finding| finding.rule).collect();
        assert_eq!(rules, expected, "{findings:#?}");
        assert!(rules.iter().all(|rule| RULES.contains(rule)));
    }
}

/// The application hears of a timeout, though the write was applied.
fn lose(call: &mut Call) {
    call.told = Some((call.at + 1_000, Delivered::Error("etcdserver: request timed out".to_owned())));
}

#[test]
fn a_write_after_the_lease_of_its_lock_is_found_unless_it_compares() {
    for is_fenced in [false, true] {
        let mut scene = Scene::default();
        scene.put(0, 1, "balance", "0");
        scene.grant(1, 2);
        let key = scene.lock(2, 1, LEASE);
        scene.get(3, 1, "balance", "0");
        if is_fenced {
            scene.guarded(50, 1, "balance", "1");
        } else {
            scene.put(50, 1, "balance", "1");
        }
        scene.unlock(51, 1, key);
        scene.has(if is_fenced { &[] } else { &["write-after-lost-lock"] });
    }
}

#[test]
fn a_renewed_lock_protects_its_writes() {
    let mut scene = Scene::default();
    scene.grant(1, 2);
    let key = scene.lock(2, 1, LEASE);
    for tenths in [8, 16, 24, 32, 40, 48] {
        scene.renew(tenths, 0, 2);
    }
    scene.put(50, 1, "balance", "1");
    scene.unlock(51, 1, key);
    scene.has(&[]);
}

#[test]
fn the_next_holder_and_a_key_without_a_lock_are_not_blamed() {
    let mut scene = Scene::default();
    scene.put(0, 1, "heartbeat", "0");
    scene.grant(1, 2);
    let key = scene.lock(2, 1, LEASE);
    scene.put(5, 1, "heartbeat", "1");
    // The second client's lease is unknown, so it may live.
    let next = scene.lock(30, 2, 0x88);
    scene.put(40, 2, "balance", "1");
    scene.unlock(41, 2, next);
    scene.put(50, 1, "heartbeat", "2");
    scene.unlock(51, 1, key);
    scene.put(60, 1, "heartbeat", "3");
    scene.has(&[]);
}

#[test]
fn a_retry_that_overwrites_another_clients_write_is_found() {
    let cases: [(usize, bool, &[&str]); 3] =
        [(2, false, &["doubled-write"]), (2, true, &[]), (1, false, &[])];
    for (other, is_guarded, expected) in cases {
        let mut scene = Scene::default();
        lose(scene.put(1, 1, "order", "book"));
        scene.put(2, other, "order", "pen");
        if is_guarded {
            scene.guarded(3, 1, "order", "book");
        } else {
            scene.put(3, 1, "order", "book");
        }
        scene.has(expected);
    }
}

#[test]
fn a_put_may_be_repeated_if_nobody_wrote_in_between() {
    let mut scene = Scene::default();
    lose(scene.put(1, 1, "order", "book"));
    scene.put(2, 1, "order", "book");
    scene.has(&[]);
}

#[test]
fn a_counter_that_is_increased_again_after_a_lost_answer_is_found() {
    for is_guarded in [false, true] {
        let mut scene = Scene::default();
        scene.put(1, 1, "count", "4");
        scene.get(1, 1, "count", "4");
        lose(scene.put(2, 1, "count", "5"));
        scene.get(3, 1, "count", "5");
        if is_guarded {
            scene.guarded(4, 1, "count", "6");
        } else {
            scene.put(4, 1, "count", "6");
        }
        scene.has(if is_guarded { &[] } else { &["doubled-write"] });
    }
}

/// The application looks whether its write was applied, or repeats it, and goes on with the next number later.
#[test]
fn a_checked_or_repeated_write_is_not_blamed_for_the_next_one() {
    for is_repeated in [false, true] {
        let mut scene = Scene::default();
        scene.put(1, 1, "offset", "4");
        if is_repeated {
            scene.get(1, 1, "offset", "4");
        }
        lose(scene.put(2, 1, "offset", "5"));
        if is_repeated {
            scene.put(3, 1, "offset", "5");
        }
        scene.get(4, 1, "offset", "5");
        scene.put(5, 1, "offset", "6");
        scene.has(&[]);
    }
}

#[test]
fn an_item_that_is_stored_again_under_another_key_is_found() {
    let mut scene = Scene::default();
    lose(scene.put(1, 1, "orders/17", "book"));
    scene.put(2, 1, "orders/18", "book");
    scene.has(&["doubled-write"]);

    // The next customer wants the same.
    let mut scene = Scene::default();
    lose(scene.put(1, 1, "orders/17", "book"));
    scene.get(2, 1, "orders/17", "book");
    scene.put(3, 1, "orders/18", "book");
    scene.has(&[]);

    // These values repeat anyway.
    let mut scene = Scene::default();
    lose(scene.put(1, 1, "shards/1", "free"));
    for shard in ["shards/2", "shards/3", "shards/4"] {
        scene.put(2, 1, shard, "free");
    }
    scene.has(&[]);
}

#[test]
fn a_write_that_was_not_applied_may_be_repeated() {
    let mut scene = Scene::default();
    let refused = scene.put(1, 1, "order", "book");
    lose(refused);
    refused.answer = None;
    scene.put(2, 1, "order", "book");
    scene.has(&[]);
}

#[test]
fn events_that_a_compaction_hid_are_missed_unless_the_range_is_read_again() {
    for is_listed in [false, true] {
        let mut scene = Scene::default();
        scene.put(1, 1, "config/a", "1");
        scene.watch(2, 0);
        scene.put(3, 1, "config/a", "2");
        scene.put(4, 1, "config/b", "1");
        scene.record.watches[0].end = Some((at(5), WatchEnd::Compacted(3)));
        if is_listed {
            scene.list(6, "config/");
        }
        scene.watch(7, 0);
        scene.put(60, 1, "other", "1");
        scene.has(if is_listed { &[] } else { &["missed-events"] });
    }
}

/// A fault delays the answer to the list, for which the next watch waits.
#[test]
fn a_list_with_a_late_answer_counts() {
    let mut scene = Scene::default();
    scene.put(1, 1, "config/a", "1");
    scene.watch(2, 0);
    scene.put(3, 1, "config/a", "2");
    scene.record.watches[0].end = Some((at(5), WatchEnd::Compacted(2)));
    scene.list(40, "config/");
    scene.record.calls.last_mut().unwrap().told = Some((at(63), Delivered::Answer));
    scene.watch(64, 3);
    scene.put(120, 1, "other", "1");
    scene.has(&[]);
}

#[test]
fn a_watch_that_goes_on_from_its_last_revision_misses_nothing() {
    let cases: [(i64, &[&str]); 2] = [(3, &[]), (0, &["missed-events"])];
    for (start, expected) in cases {
        let mut scene = Scene::default();
        scene.put(1, 1, "config/a", "1");
        scene.watch(2, 0);
        scene.put(3, 1, "config/a", "2");
        scene.record.watches[0].received = 2;
        scene.record.watches[0].end = Some((at(4), WatchEnd::Broken("connection reset".to_owned())));
        scene.put(5, 1, "config/a", "3");
        scene.watch(6, start);
        scene.put(60, 1, "other", "1");
        scene.has(expected);
    }
}

#[test]
fn a_watch_that_the_application_ended_misses_nothing() {
    let mut scene = Scene::default();
    scene.watch(2, 0).end = Some((at(3), WatchEnd::Closed));
    scene.put(4, 1, "config/a", "2");
    scene.put(60, 1, "other", "1");
    scene.has(&[]);
}

#[test]
fn a_registration_that_ends_with_its_lease_is_found_unless_it_is_made_again() {
    for is_renewed in [false, true] {
        let mut scene = Scene::default();
        scene.grant(1, 2);
        scene.write(2, 1, Write { edits: vec![put("services/a", "up", LEASE)], ..Write::default() });
        scene.renew(8, 0, 2);
        // The proxy held this one back.
        scene.renew(40, 0, 0);
        if is_renewed {
            scene.write(41, 1, Write { edits: vec![put("services/a", "up", 0x88)], ..Write::default() });
        }
        scene.put(120, 1, "other", "1");
        scene.has(if is_renewed { &[] } else { &["lease-ran-out"] });
    }
}

#[test]
fn a_key_that_ends_with_its_leases_id_need_not_come_back() {
    for (key, expected) in
        [("services/77", &[][..]), ("services/119", &[]), ("services/a", &["lease-ran-out"])]
    {
        let mut scene = Scene::default();
        scene.grant(1, 2);
        scene.write(2, 1, Write { edits: vec![put(key, "up", LEASE)], ..Write::default() });
        scene.renew(8, 0, 2);
        scene.renew(40, 0, 0);
        scene.write(41, 1, Write { edits: vec![put("services/88", "up", 0x88)], ..Write::default() });
        scene.put(120, 1, "other", "1");
        scene.has(expected);
    }
}

#[test]
fn a_lease_that_is_given_up_or_granted_again_is_not_blamed() {
    let registered = || {
        let mut scene = Scene::default();
        scene.grant(1, 2);
        scene.write(2, 1, Write { edits: vec![put("services/a", "up", LEASE)], ..Write::default() });
        scene.renew(8, 0, 2);
        scene
    };
    // The application stops asking, and the stream stays open for other leases.
    let mut scene = registered();
    scene.put(120, 1, "other", "1");
    scene.has(&[]);

    let mut scene = registered();
    scene.renew(40, 0, 0);
    scene.grant(41, 2);
    scene.write(42, 1, Write { edits: vec![put("services/a", "up", LEASE)], ..Write::default() });
    for tenths in (50..130).step_by(8) {
        scene.renew(tenths, 0, 2);
    }
    scene.put(130, 1, "other", "1");
    scene.has(&[]);
}

#[test]
fn a_lease_as_a_time_limit_may_run_out() {
    let mut scene = Scene::default();
    scene.grant(1, 2);
    scene.write(2, 1, Write { edits: vec![put("cache/a", "1", LEASE)], ..Write::default() });
    // Tests clean up like this.
    scene.call(110, 1, Request::Revoke { lease: LEASE }, Answer::default());
    scene.put(120, 1, "other", "1");
    scene.has(&[]);
}

#[test]
fn a_client_that_has_left_is_not_blamed_for_what_happens_later() {
    for has_left in [false, true] {
        let mut scene = Scene::default();
        for opened in [0, SECOND] {
            scene.record.connected(0, opened);
        }
        scene.watch(2, 0).end = Some((at(3), WatchEnd::Compacted(1)));
        if has_left {
            scene.record.close(1, at(14), false);
        }
        scene.put(20, 0, "config/a", "2");
        scene.put(60, 0, "other", "1");
        scene.has(if has_left { &[] } else { &["missed-events"] });
    }
}
