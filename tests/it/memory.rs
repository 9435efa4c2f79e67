//! A member with more data than its memory limit. The limit is given by the flag, so no control group is needed.

use crate::support::{Folder, Member, alone, error_of, hash_kv, put, started, stdout_of};
use detcd_proto::etcdserverpb::{self as pb, request_op::Request};

const LIMIT: u64 = 128 << 20;
const VALUE_BYTES: usize = 1_800;
const KEYS: usize = 80_000;

fn key(number: usize) -> String {
    format!("k{number:05}")
}

fn value(number: usize) -> String {
    key(number).repeat(VALUE_BYTES / 6)
}

fn metric(member: &Member, name: &str) -> f64 {
    member.metric(&format!("etcd_server_memory_{name}")).parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn data_beyond_the_limit_is_written_read_and_recovered() {
    let folder = Folder::new("memory");
    let mut member = started(&folder, &[&format!("--memory-limit-bytes={LIMIT}")]);
    assert!(member.log_text().contains("the quota does not fit the memory limit"));
    for first in (0..KEYS).step_by(100) {
        let op =
            |number| pb::RequestOp { request: Some(Request::RequestPut(put(&key(number), &value(number)))) };
        let success = (first..first + 100).map(op).collect();
        member.kv().txn(pb::TxnRequest { success, ..Default::default() }).await.unwrap();
    }
    assert!(metric(&member, "spilled_bytes_total") > 0.0);
    let hash = hash_kv(&member);

    member.kill();
    member.start_healthy();
    assert_eq!(hash_kv(&member), hash);
    assert!(metric(&member, "used_bytes") < (KEYS * VALUE_BYTES) as f64 * 0.75);
    let all =
        stdout_of(member.etcdctl(&["get", "k", "--prefix", "--print-value-only", "--command-timeout=5m"]));
    assert!(all.lines().eq((0..KEYS).map(value)), "the answer is larger than the limit, and is streamed");

    let (_, error) = error_of(member.etcdctl(&["get", "k", "--prefix", "--order=DESCEND"]));
    assert!(error.contains("ResourceExhausted") && error.contains("not enough memory"), "{error}");
    assert_eq!(metric(&member, "refused_requests_total"), 1.0);
    let last = stdout_of(member.etcdctl(&["get", "k", "--prefix", "--order=DESCEND", "--limit=1"]));
    assert_eq!(last, format!("{}\n{}\n", key(KEYS - 1), value(KEYS - 1)));
    assert_eq!(stdout_of(member.etcdctl(&["alarm", "list"])), "");
}

#[test]
fn a_limit_that_no_member_fits_ends_the_start() {
    let folder = Folder::new("memory-low");
    let mut member = alone(&folder);
    member.flag("--memory-limit-bytes=512");
    member.start();
    assert!(!member.wait_ended().success());
    assert!(member.log_text().contains("--memory-limit-bytes must be at least"));
}
