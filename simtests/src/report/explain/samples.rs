//! Small recordings for the tests.
use crate::{
    check::checkers::READER,
    run::recording::{Call, CallResult, Evidence, RecordedVerdict, Recording, points::Point},
};
use detcd_jepsen_like::history::{Operation, Outcome, PutResponse, RangeResponse, Request, Response};
use detcd_runtime_sim::{Event, Recorded};

pub const MS: u64 = 1_000_000;

pub fn note(at_ms: u64, member: usize, line: &str) -> Recorded {
    Recorded { at: at_ms * MS, event: Event::Note { member, line: format!("Info {line}") } }
}

/// A put or, without a value, a get of the key `k`, answered a millisecond later.
pub fn call(id: usize, client: u32, call_ms: u64, value: Option<&str>, revision: i64) -> Call {
    let (request, response, text) = match value {
        Some(value) => {
            let response = Response::Put(PutResponse { revision, prev_kv: None });
            (Request::put("k", value), response, format!("put k={value}"))
        }
        None => {
            let response = Response::Range(RangeResponse { revision, ..RangeResponse::default() });
            (Request::get("k"), response, "get k".to_owned())
        }
    };
    let (from, upto) = (call_ms * MS, (call_ms + 1) * MS);
    Call {
        id,
        client,
        member: (client < READER).then_some(0),
        call: from,
        ret: Some(upto),
        request: text,
        response: format!("ok revision={revision}"),
        result: CallResult::Ok,
        point: Some(Point { revision, at: upto }),
        evidence: Evidence::No,
        call_event: None,
        ret_event: None,
        operation: Operation { client, call: from, ret: Some(upto), request, outcome: Outcome::Ok(response) },
    }
}

/// A read at m1 that misses a write of 100 ms before, with a leader change between them.
pub fn stale_read() -> Recording {
    let mut read = call(3, 1, 200, None, 8);
    (read.evidence, read.point) = (Evidence::Impossible, None);
    let mut witness = call(2, READER, 101, None, 9);
    witness.evidence = Evidence::Witness;
    let text = "real-time-order: #3 (get k) is at revision 8, and #2 (get k at revision 9 serializable) had shown \
                revision 9 before it started\n  involved:";
    Recording {
        members: 3,
        simulated_ns: 900 * MS,
        verdict: RecordedVerdict {
            word: "FAIL".into(),
            checker: "linearizability".into(),
            text: text.into(),
            at: 201 * MS,
            event: None,
        },
        events: vec![
            note(0, 0, "booted member=aa cluster=1 term=1 last-index=3 commit=3"),
            note(10, 1, "became leader term=2"),
            Recorded {
                at: 20 * MS,
                event: Event::Client { client: 100, line: "progress revision=3".into() },
            },
            note(150, 0, "became leader term=3"),
            note(160, 0, "switched to configuration voters=(aa)"),
            note(400, 2, "became leader term=4"),
        ],
        calls: vec![call(0, 0, 50, Some("a"), 8), call(1, 0, 100, Some("b"), 9), witness, read],
        ..Recording::default()
    }
}
