use detcd_jepsen_like::check::watch::Reply;
use detcd_jepsen_like::history::{Change, Event, History, KeyValue, Outcome, PutResponse, Request, Response};

use super::{GUARDED, Grants, Leases, Next, QUEUE, Watcher, Watches};
use crate::util::Locked as _;

/// A reply with a put at each of these revisions.
fn reply(revision: i64, puts: &[(i64, &str, &str)]) -> Reply {
    let event = |&(at, key, value): &(i64, &str, &str)| {
        let (key, value) = (key.into(), value.into());
        Event::put(KeyValue { key, value, create_revision: at, mod_revision: at, version: 1, lease: 0 }, None)
    };
    Reply { revision, events: puts.iter().map(event).collect(), ..Reply::default() }
}

fn new_watcher(prefix: &str, start: i64) -> Watcher {
    Watcher::new("w".to_owned(), prefix, start, false)
}

#[test]
fn events_come_once_and_in_order() {
    let mut watcher = new_watcher("", 1);
    assert_eq!(watcher.check_reply(reply(3, &[(2, "a", "1"), (3, "b", "1")])), Ok(Next::GoesOn));
    assert_eq!(watcher.request().start_revision, 4, "it goes on behind them");
    let again = watcher.check_reply(reply(4, &[(3, "b", "1")])).unwrap_err();
    assert!(again.contains("event of revision 3"), "{again}");
    assert!(watcher.has_reached(100), "a lost watcher is not waited for");
    assert!(new_watcher("", 1).check_reply(reply(2, &[(3, "a", "1")])).is_err(), "from the future");
    assert!(new_watcher("b", 1).check_reply(reply(2, &[(2, "a", "1")])).is_err(), "not what it watches");
}

#[test]
fn progress_promises_that_no_earlier_event_follows() {
    let mut watcher = new_watcher("", 1);
    assert_eq!(watcher.check_reply(reply(7, &[])), Ok(Next::GoesOn));
    assert!(watcher.check_reply(reply(8, &[(6, "a", "1")])).is_err());
}

#[test]
fn progress_does_not_go_back_on_one_stream() {
    let mut watcher = new_watcher("", 1);
    assert_eq!(watcher.check_reply(reply(7, &[])), Ok(Next::GoesOn));
    assert_eq!(watcher.request().start_revision, 8);
    assert_eq!(watcher.check_reply(reply(5, &[])), Ok(Next::GoesOn), "another member may be behind");
    assert!(watcher.check_reply(reply(4, &[])).is_err());
}

#[test]
fn a_watch_is_cancelled_only_for_what_was_compacted() {
    let compacted = |at| Reply { cancelled: Some(String::new()), compact_revision: at, ..reply(20, &[]) };
    let mut watcher = new_watcher("", 5);
    assert_eq!(watcher.check_reply(compacted(9)), Ok(Next::Again));
    assert_eq!(watcher.request().start_revision, 9);
    assert!(watcher.check_reply(compacted(8)).is_err(), "it was beyond that");
    assert!(new_watcher("", 5).check_reply(compacted(0)).unwrap_err().contains("w: it was cancelled"));
}

#[test]
fn a_watcher_that_goes_back_is_told_everything_again() {
    let mut watcher = new_watcher("", 1);
    assert_eq!(watcher.check_reply(reply(3, &[(2, "a", "1"), (3, "b", "1")])), Ok(Next::GoesOn));
    let past = watcher.rewind(1);
    assert!(past.has_reached(100), "it is not waited for");
    assert_eq!((past.events(), watcher.events(), watcher.request().start_revision), (2, 0, 3));
    assert_eq!(watcher.check_reply(reply(3, &[(3, "b", "1")])), Ok(Next::GoesOn));
    watcher.rewind(100);
    assert_eq!(watcher.request().start_revision, 1);
}

fn add_watcher(watches: &Watches, watcher: Watcher, reply: Reply) {
    let watcher = watches.add(watcher);
    watcher.locked().check_reply(reply).unwrap();
}

/// The verdict on two watchers of all keys and a watcher of `a`, given the events that each received.
fn verdict(told: [&[(i64, &str, &str)]; 3], written: &[(i64, &str, &str)]) -> Result<(), String> {
    let watches = Watches::default();
    for (prefix, puts) in ["", "", "a"].into_iter().zip(told) {
        let mut watcher = new_watcher(prefix, 1);
        watcher.check_reply(reply(9, puts)).unwrap();
        add_watcher(&watches, watcher, reply(9, &[]));
    }
    let mut history = History::new();
    for (at, (revision, key, value)) in (0..).step_by(2).zip(written) {
        let put = history.call(1, at, Request::put(*key, *value));
        let answer = PutResponse { revision: *revision, prev_kv: None };
        history.ret(put, at + 1, Outcome::Ok(Response::Put(answer)));
    }
    watches.check(&watches.made()?, &history)
}

#[test]
fn every_watcher_is_told_of_every_change() {
    let all: &[_] = &[(2, "a", "1"), (3, "b", "1")];
    let its: &[_] = &[(2, "a", "1")];
    assert_eq!(verdict([all, all, its], all), Ok(()));
    assert!(verdict([all, all, &[]], all).unwrap_err().contains("heard nothing of revision 2"));
    assert!(verdict([all, its, its], all).unwrap_err().contains("revision 3"), "one of two has missed it");
    assert!(verdict([all, &[(2, "a", "1"), (3, "b", "2")], its], all).unwrap_err().contains("different"));
    let lost = verdict([its, its, its], all).unwrap_err();
    assert!(lost.contains("a client was told"), "all have missed it: {lost}");
}

#[test]
fn a_lease_lasts_as_long_as_promised() {
    const SECOND: u64 = 1_000_000;
    let leases = Leases::default();
    assert_eq!(leases.promise(1, 0, 2), Ok(()));
    assert_eq!(leases.promise(1, SECOND, 2), Ok(()));
    assert!(leases.end(1, 2 * SECOND + 1).is_err(), "the renewal counts");
    assert!(leases.promise(1, 3 * SECOND, 2).is_err(), "it was gone");
    assert_eq!(leases.promise(2, 0, 2), Ok(()));
    assert_eq!(leases.end(2, 2 * SECOND), Ok(()));
    assert_eq!(leases.promise(3, 0, 2), Ok(()));
    leases.revoke(3);
    assert_eq!(leases.end(3, 1), Ok(()), "a client wanted that");
    assert_eq!(leases.checked(), (3, 3));
}

fn grants(granted: &[(&str, i64)]) -> Grants {
    let grants = Grants::default();
    for (key, revision) in granted {
        grants.grant(format!("{QUEUE}{key}").into_bytes(), *revision);
    }
    grants
}

/// Two contenders queue at revisions 2 and 3, one writes with this token at 4, and the first leaves at 5.
fn turns(token: i64, granted: &[(&str, i64)]) -> Result<i64, String> {
    let value = format!("{token}-1-1");
    let puts = [(2, "lock/turn/a", ""), (3, "lock/turn/b", ""), (4, GUARDED, &value), (5, "lock/turn/a", "")];
    let mut reply = reply(5, &puts);
    reply.events[3].change = Change::Delete;
    let watches = Watches::default();
    add_watcher(&watches, new_watcher("", 1), reply);
    grants(granted).check(&watches.made()?)
}

#[test]
fn the_oldest_key_holds_the_lock() {
    assert_eq!(turns(2, &[("a", 2), ("a", 4), ("b", 5)]), Ok(5));
    assert!(turns(3, &[]).is_err(), "the second writes before its turn");
    assert!(turns(2, &[("b", 4)]).is_err(), "the second is let in before its turn");
    assert!(turns(2, &[("a", 5)]).is_err(), "the first has left");
}

#[test]
fn only_the_order_of_tokens_counts_behind_a_missing_revision() {
    let check = |second: &str| {
        let watches = Watches::default();
        // The first contender left at 3, and another one came at 4 and got the lock.
        let puts = [(2, "lock/turn/a", ""), (5, GUARDED, "4-1-1"), (6, GUARDED, second)];
        add_watcher(&watches, new_watcher("", 1), reply(6, &puts));
        grants(&[("a", 2), ("b", 4), ("b", 5)]).check(&watches.made()?)
    };
    assert_eq!(check("4-1-2"), Ok(2));
    assert!(check("2-1-2").unwrap_err().contains("turn 4 had written before"));
}

#[test]
fn previous_pairs_are_those_that_were_there() {
    let check = |at: [i64; 3], was: &str| {
        let watches = Watches::default();
        let mut reply = reply(9, &[(at[0], "a", "1"), (at[1], "a", "2"), (at[2], "a", "3")]);
        reply.events[1].prev_kv = Some(reply.events[0].kv.clone());
        reply.events[2].prev_kv = Some(KeyValue { value: was.into(), ..reply.events[1].kv.clone() });
        add_watcher(&watches, Watcher::new("w".to_owned(), "", 1, true), reply);
        watches.check(&watches.made()?, &History::new())
    };
    assert_eq!(check([2, 3, 4], "2"), Ok(()));
    assert!(check([2, 3, 4], "1").is_err());
    assert_eq!(check([2, 4, 5], "2"), Ok(()), "revision 3 is not known");
    assert!(check([2, 4, 5], "1").is_err(), "the changes behind it are");
}
