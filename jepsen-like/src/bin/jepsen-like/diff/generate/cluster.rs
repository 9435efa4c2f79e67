//! Maintenance, the member list, health checks and unknown methods. No call here may stop a server or take its quorum.

use bytes::Bytes;
use detcd_proto::{etcdserverpb as pb, healthpb};
use pb::alarm_request::AlarmAction;
use pb::downgrade_request::DowngradeAction;
use pb::request_op::Request as Op;
use prost::Message as _;

use super::WorkloadRng;
use crate::diff::relative_revision::{compacted, newest};
use crate::diff::step::{Action, Step};
use crate::etcd::{encoded, path};

pub fn maintenance(rng: &mut WorkloadRng, calls: impl FnMut(&mut WorkloadRng) -> Vec<Step>) -> Vec<Step> {
    match rng.weighted(&[12, 10, 40, 4, 2, 6, 8, 3, 6]) {
        0 => vec![Step::unary(path::STATUS, &pb::StatusRequest {})],
        1 => vec![alarm(AlarmAction::Get, rng.pick(&[0, 0, 1, 2]), 0)],
        2 => {
            let near = newest(-rng.within(1, 9));
            let far = rng.pick(&[newest(1), -1, i64::MIN, i64::MAX, compacted(-1), compacted(1), 1]);
            let revision = if rng.percent(50) { 0 } else { rng.pick(&[far, newest(0), near]) };
            vec![Step::unary(path::HASH_KV, &pb::HashKvRequest { revision })]
        }
        3 => vec![Step::unary(path::DEFRAGMENT, &pb::DefragmentRequest {})],
        4 => vec![Step::stream_one(path::SNAPSHOT, &pb::SnapshotRequest {})],
        5 => {
            let target_id = rng.pick(&[0, 1, u64::MAX]);
            vec![Step::unary(path::MOVE_LEADER, &pb::MoveLeaderRequest { target_id })]
        }
        6 => vec![downgrade(rng)],
        7 => vec![Step::unary(path::HASH, &pb::HashRequest {})],
        _ => alarmed(rng, calls),
    }
}

/// A few calls while an alarm is active.
fn alarmed(rng: &mut WorkloadRng, mut calls: impl FnMut(&mut WorkloadRng) -> Vec<Step>) -> Vec<Step> {
    let kind = rng.pick(&[0, 1, 1, 2]);
    // An alarm without type and member crashes etcd 3.4.
    let member = if kind == 0 && !rng.is_modern() { 77 } else { rng.pick(&[0, 1, 77]) };
    // Watches cannot be synchronised while a NOSPACE alarm rejects writes.
    let mut steps = vec![Step::sync_watches(), alarm(AlarmAction::Activate, kind, member)];
    for _ in 0..rng.below(6) {
        // Before 3.6 etcd accepts nested transactions that write while a NOSPACE alarm is active.
        let calls = calls(rng);
        steps.extend(calls.into_iter().filter(|step| rng.is_modern() || !nests(step)));
    }
    steps.push(Step::unary(path::STATUS, &pb::StatusRequest {}));
    steps.push(alarm(AlarmAction::Activate, kind, member));
    steps.push(alarm(AlarmAction::Deactivate, rng.pick(&[0, 1, 2]), 99));
    steps.push(alarm(AlarmAction::Deactivate, kind, member));
    steps.push(alarm(AlarmAction::Get, 0, 0));
    steps
}

pub fn nests(step: &Step) -> bool {
    has_operation(step, |op| matches!(op, Op::RequestTxn(_)))
}

/// Whether the step is a transaction with an operation that satisfies `predicate`, in either branch.
pub fn has_operation(step: &Step, predicate: impl Fn(&Op) -> bool) -> bool {
    let Action::Unary { path: path::TXN, request } = &step.action else { return false };
    let ops = pb::TxnRequest::decode(request.clone()).unwrap_or_default();
    ops.success.iter().chain(&ops.failure).any(|op| op.request.as_ref().is_some_and(&predicate))
}

/// An unknown action crashes etcd, so none is generated.
fn alarm(action: AlarmAction, alarm: i32, member_id: u64) -> Step {
    Step::unary(path::ALARM, &pb::AlarmRequest { action: action as i32, member_id, alarm })
}

/// A Downgrade request that never actually starts a downgrade.
fn downgrade(rng: &mut WorkloadRng) -> Step {
    let (action, versions): (i32, &[&str]) = match rng.below(4) {
        0 | 1 => (
            DowngradeAction::Validate as i32,
            &[
                "",
                "x",
                "3",
                "3.4",
                "3.4.0",
                "3.5.0",
                "3.6",
                "3.6.0",
                "3.7.0",
                "4.0.0",
                "3.4.0-rc.1",
                "v3.4.0",
                " 3.4",
            ],
        ),
        2 => (DowngradeAction::Enable as i32, &["", "x", "1.0.0", "2.3", "9.9.9"]),
        _ => (rng.pick(&[DowngradeAction::Cancel as i32, 3, -1]), &["", "3.4.0"]),
    };
    let request = pb::DowngradeRequest { action, version: rng.pick(versions).to_owned() };
    Step::unary(path::DOWNGRADE, &request)
}

/// The member list, and membership changes that must be rejected.
pub fn cluster(rng: &mut WorkloadRng) -> Vec<Step> {
    let id = rng.pick(&[0, 1, 77, u64::MAX]);
    vec![match rng.below(6) {
        0 | 1 => {
            let request = pb::MemberListRequest { linearizable: rng.percent(50) };
            Step::unary(path::MEMBER_LIST, &request)
        }
        2 => {
            let urls: &[&str] = rng.pick(&[
                &[] as &[&str],
                &[""],
                &["x"],
                &["http://1.2.3.4"],
                &["http://1.2.3.4:1/path"],
                &["http://1.2.3.4:1/"],
                &["ftp://1.2.3.4:1"],
                &["1.2.3.4:1"],
                &["http://127.0.0.1:2380"],
                &["http://:1", "x"],
                &["http://h:port"],
                &["http://[::1"],
            ]);
            let peer_urls = urls.iter().map(|url| (*url).to_owned()).collect();
            let request = pb::MemberAddRequest { peer_urls, is_learner: rng.percent(50) };
            Step::unary(path::MEMBER_ADD, &request)
        }
        3 => Step::unary(path::MEMBER_REMOVE, &pb::MemberRemoveRequest { id }),
        4 => {
            let request = pb::MemberUpdateRequest {
                id,
                peer_urls: vec![rng.pick(&["http://1.2.3.4:1", "x", ""]).to_owned()],
            };
            Step::unary(path::MEMBER_UPDATE, &request)
        }
        _ => Step::unary(path::MEMBER_PROMOTE, &pb::MemberPromoteRequest { id }),
    }]
}

/// gRPC health checks, and unknown services and methods.
pub fn other(rng: &mut WorkloadRng) -> Vec<Step> {
    let service = rng.pick(&["", "etcdserverpb.KV", "nobody"]).to_owned();
    let unknown = |path| Step::new(Action::Unary { path, request: Bytes::from_static(b"\x0a\x01a") });
    vec![match rng.below(8) {
        0..=2 => Step::unary(path::HEALTH_CHECK, &healthpb::HealthCheckRequest { service }),
        3 => {
            let request = encoded(&healthpb::HealthCheckRequest { service });
            Step::stream(path::HEALTH_WATCH, vec![request], Some(1))
        }
        4 => Step::unary(path::HEALTH_LIST, &healthpb::HealthListRequest {}),
        5 => unknown("/etcdserverpb.KV/Frobnicate"),
        6 => unknown("/etcdserverpb.Nothing/Range"),
        _ => unknown("/etcdserverpb.Maintenance/"),
    }]
}
