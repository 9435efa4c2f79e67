//! Watchers on a few open streams.

use bytes::Bytes;
use detcd_proto::etcdserverpb as pb;
use pb::watch_request::RequestUnion;

use super::WorkloadRng;
use crate::diff::relative_revision::{compacted, newest};
use crate::diff::step::{Action, Step};

const STREAMS: u64 = 4;
/// The number of the stream that has a single watcher.
const ALONE: u8 = 101;

pub fn step(rng: &mut WorkloadRng) -> Vec<Step> {
    let stream = rng.below(STREAMS) as u8;
    let union = match rng.weighted(&[40, 20, 10, 2, 6, 20, 1]) {
        0 => Some(RequestUnion::CreateRequest(create(rng))),
        1 => Some(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: id(rng) })),
        2 => Some(RequestUnion::ProgressRequest(pb::WatchProgressRequest {})),
        3 => None,
        4 => return vec![Step::new(Action::CloseWatch { stream })],
        5 => return vec![Step::sync_watches()],
        _ => {
            // Before 3.6 etcd accepts a negative start revision and uses up a watch ID, so this stream is closed
            // immediately.
            let start_revision = rng.pick(&[-1, i64::MIN]);
            let create = pb::WatchCreateRequest { start_revision, ..create(rng) };
            let union = Some(RequestUnion::CreateRequest(create));
            return vec![
                Step::watch(ALONE, &pb::WatchRequest { request_union: union }),
                Step::new(Action::CloseWatch { stream: ALONE }),
            ];
        }
    };
    vec![Step::watch(stream, &pb::WatchRequest { request_union: union })]
}

/// IDs in use, IDs that the server assigns next, and others. etcd 3.5 forgets the ID -1 when it rejects another
/// watcher.
fn id(rng: &mut WorkloadRng) -> i64 {
    rng.pick(&[0, 1, 2, 3, 4, 7, 1000, -2, -5, i64::MAX])
}

fn create(rng: &mut WorkloadRng) -> pb::WatchCreateRequest {
    let (key, range_end) = match rng.below(6) {
        0..=2 => (Bytes::from_static(b"\0"), Bytes::from_static(b"\0")),
        3 => (Bytes::from_static(b"k/"), Bytes::from_static(b"k0")),
        _ => rng.interval(),
    };
    // No watcher starts exactly at the compacted revision: servers before 3.5.16 keep fewer events there.
    let start_revision = match rng.below(20) {
        0..=8 => 0,
        9..=12 => newest(-rng.within(0, 30)),
        13 => newest(1),
        14 => compacted(1),
        15 | 16 => compacted(-rng.within(1, 3)),
        17 => newest(rng.within(1, 40)),
        18 => rng.pick(&[1, 2]),
        _ => newest(rng.within(1, 5)),
    };
    let mut filters = Vec::new();
    if rng.percent(30) {
        filters = rng.pick(&[vec![0], vec![1], vec![0, 1], vec![7], vec![1, 1]]);
    }
    pb::WatchCreateRequest {
        key,
        range_end,
        start_revision,
        filters,
        prev_kv: rng.percent(50),
        watch_id: if rng.percent(20) { id(rng) } else { 0 },
        fragment: rng.percent(30),
        progress_notify: rng.percent(20),
    }
}
