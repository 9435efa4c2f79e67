//! Locks and elections. Their keys consist of a name and a lease ID, so they are known in advance.

use bytes::Bytes;
use detcd_proto::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};

use super::{WorkloadRng, lease};
use crate::diff::relative_revision::newest;
use crate::diff::step::{Action, Step};
use crate::etcd::{encoded, path};

/// Names of locks and elections. No other key may start with one of them: it would join the queue.
const NAMES: [&str; 4] = ["lock", "x", "a/b", ""];
const VALUES: [&str; 4] = ["", "v", "w", "a longer value"];
const FIRST: i64 = 201;
const SECOND: i64 = 202;
const UNKNOWN: i64 = 404;

pub fn step(rng: &mut WorkloadRng) -> Vec<Step> {
    let name = rng.pick(&NAMES);
    let mut steps = vec![lease::grant(600, FIRST), lease::grant(600, SECOND)];
    steps.extend(if rng.percent(50) { locks(rng, name) } else { elections(rng, name) });
    for id in [FIRST, SECOND] {
        steps.push(Step::unary(path::LEASE_REVOKE, &pb::LeaseRevokeRequest { id }));
    }
    if rng.percent(50) {
        steps.push(leader(name));
    }
    steps
}

/// The key of a lease's owner in the queue of `name`.
fn key(name: &str, lease: i64) -> Bytes {
    format!("{name}/{lease:x}").into()
}

fn queue(name: &str) -> Step {
    let (key, range_end) = (format!("{name}/").into(), format!("{name}0").into());
    Step::unary(path::RANGE, &pb::RangeRequest { key, range_end, ..Default::default() })
}

fn locks(rng: &mut WorkloadRng, name: &'static str) -> Vec<Step> {
    let request = |lease| lock::LockRequest { name: name.into(), lease };
    let unlock = |key| Step::unary(path::UNLOCK, &lock::UnlockRequest { key });
    let mut steps = vec![Step::unary(path::LOCK, &request(FIRST))];
    if rng.percent(40) {
        steps.push(Step::unary(path::LOCK, &request(FIRST)));
    }
    if rng.percent(40) {
        steps.push(Step::unary(path::LOCK, &request(UNKNOWN)));
    }
    if rng.percent(60) {
        let waits =
            Action::Start { path: path::LOCK, request: encoded(&request(SECOND)), key: key(name, SECOND) };
        steps.push(Step::new(waits));
        steps.push(queue(name));
        steps.push(match rng.below(3) {
            0 => Step::unary(path::LEASE_REVOKE, &pb::LeaseRevokeRequest { id: FIRST }),
            1 => Step::unary(
                path::DELETE_RANGE,
                &pb::DeleteRangeRequest { key: key(name, FIRST), ..Default::default() },
            ),
            _ => unlock(key(name, FIRST)),
        });
        steps.push(Step::new(Action::Finish { path: path::LOCK }));
        steps.push(unlock(key(name, SECOND)));
    } else {
        steps.push(unlock(key(name, FIRST)));
    }
    if rng.percent(40) {
        steps.push(unlock(rng.pick(&[key(name, FIRST), Bytes::new(), Bytes::from_static(b"nothing")])));
    }
    steps
}

fn elections(rng: &mut WorkloadRng, name: &'static str) -> Vec<Step> {
    let campaign = |lease, value: &'static str| election::CampaignRequest {
        name: name.into(),
        lease,
        value: value.into(),
    };
    // The leader key names the revision of the campaign; each proclamation adds one revision.
    let mut since = 0;
    let leader_key = |since: i64| {
        Some(election::LeaderKey {
            name: name.into(),
            key: key(name, FIRST),
            rev: newest(-since),
            lease: FIRST,
        })
    };
    let mut steps = vec![Step::unary(path::CAMPAIGN, &campaign(FIRST, rng.pick(&VALUES)))];
    for _ in 0..rng.below(4) {
        let value = rng.pick(&VALUES).into();
        steps.push(match rng.below(6) {
            0 | 1 => {
                since += 1;
                Step::unary(
                    path::PROCLAIM,
                    &election::ProclaimRequest { leader: leader_key(since - 1), value },
                )
            }
            2 => Step::unary(
                path::PROCLAIM,
                &election::ProclaimRequest { leader: leader_key(since + 3), value },
            ),
            3 => Step::unary(path::PROCLAIM, &election::ProclaimRequest { leader: None, value }),
            4 => leader(name),
            _ => {
                let request = encoded(&election::LeaderRequest { name: name.into() });
                Step::stream(path::OBSERVE, vec![request], Some(1))
            }
        });
    }
    if rng.percent(30) {
        steps.push(Step::unary(path::CAMPAIGN, &campaign(UNKNOWN, "")));
        steps.push(Step::unary(path::RESIGN, &election::ResignRequest { leader: None }));
    }
    if rng.percent(60) {
        let request = encoded(&campaign(SECOND, rng.pick(&VALUES)));
        steps.push(Step::new(Action::Start { path: path::CAMPAIGN, request, key: key(name, SECOND) }));
        steps.push(Step::unary(path::RESIGN, &election::ResignRequest { leader: leader_key(since) }));
        // Revoking the lease ends the leadership if the resignation did not.
        steps.push(Step::unary(path::LEASE_REVOKE, &pb::LeaseRevokeRequest { id: FIRST }));
        steps.push(Step::new(Action::Finish { path: path::CAMPAIGN }));
        steps.push(leader(name));
    } else {
        steps.push(Step::unary(path::RESIGN, &election::ResignRequest { leader: leader_key(since) }));
    }
    steps
}

fn leader(name: &'static str) -> Step {
    Step::unary(path::LEADER, &election::LeaderRequest { name: name.into() })
}
