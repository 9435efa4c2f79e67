//! `/v2/stats`: this member's store, Raft and follower statistics.
use super::{Api, plan::Operation};
use crate::{
    process::clock::{rfc3339, wall_nanos},
    protocol::response::{self, HttpResponse, json},
};
use detcd_core::MemberId;
use detcd_driver::observe::meters::Count;
use http::StatusCode;
use serde::Serialize;
use std::collections::BTreeMap;

/// The success and failure counts of one kind of request.
#[derive(Debug, Default)]
struct OutcomeCounts([Count; 2]);

impl OutcomeCounts {
    fn count(&self, is_ok: bool) {
        let OutcomeCounts([successes, failures]) = self;
        if is_ok { successes } else { failures }.add(1);
    }
}

/// The counters that `/v2/stats/store` reports, since the member started.
#[derive(Debug, Default)]
pub struct StoreStats {
    gets: OutcomeCounts,
    sets: OutcomeCounts,
    deletes: OutcomeCounts,
    updates: OutcomeCounts,
    creates: OutcomeCounts,
    compare_and_swaps: OutcomeCounts,
    compare_and_deletes: OutcomeCounts,
    pub expirations: Count,
    /// The number of current watchers.
    pub watchers: Count,
}

impl StoreStats {
    pub fn count_read(&self, is_ok: bool) {
        self.gets.count(is_ok);
    }

    pub fn count_write(&self, operation: Operation, is_ok: bool) {
        let outcomes = match operation {
            Operation::Set => &self.sets,
            Operation::Create | Operation::CreateInOrder => &self.creates,
            Operation::Update => &self.updates,
            Operation::CompareAndSwap => &self.compare_and_swaps,
            Operation::Delete => &self.deletes,
            Operation::CompareAndDelete => &self.compare_and_deletes,
        };
        outcomes.count(is_ok);
    }

    fn json(&self) -> String {
        let outcomes = [
            ("gets", &self.gets),
            ("sets", &self.sets),
            ("delete", &self.deletes),
            ("update", &self.updates),
            ("create", &self.creates),
            ("compareAndSwap", &self.compare_and_swaps),
            ("compareAndDelete", &self.compare_and_deletes),
        ];
        let mut fields = Vec::new();
        for (name, OutcomeCounts([successes, failures])) in outcomes {
            fields.push(format!("\"{name}Success\":{},\"{name}Fail\":{}", successes.get(), failures.get()));
        }
        fields.push(format!("\"expireCount\":{}", self.expirations.get()));
        fields.push(format!("\"watchers\":{}", self.watchers.get()));
        format!("{{{}}}", fields.join(","))
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SelfJson<'a> {
    name: &'a str,
    id: String,
    state: &'static str,
    start_time: String,
    leader_info: LeaderJson,
    recv_append_request_cnt: u64,
    send_append_request_cnt: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct LeaderJson {
    leader: String,
    uptime: String,
    start_time: String,
}

#[derive(Serialize)]
struct FollowersJson {
    leader: String,
    followers: BTreeMap<String, FollowerJson>,
}

#[derive(Serialize)]
struct FollowerJson {
    latency: Latency,
    counts: SendCounts,
}

/// Round-trip times, in milliseconds.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Latency {
    current: f64,
    average: f64,
    standard_deviation: f64,
    minimum: f64,
    maximum: f64,
}

#[derive(Serialize)]
struct SendCounts {
    fail: u64,
    success: u64,
}

impl Api {
    pub fn stats(&self, page: &str) -> HttpResponse {
        match page {
            "store" => json(self.operation_counts.json()),
            "self" => json(self.self_stats()),
            "leader" => match self.node.latest().raft_status.leader {
                Some(leader) if leader == self.node.config().me.id => json(self.follower_stats(leader)),
                _ => super::members::error_response(StatusCode::FORBIDDEN, "not current leader"),
            },
            _ => response::not_found(),
        }
    }

    fn self_stats(&self) -> String {
        let me = &self.node.config().me;
        let leader = self.node.latest().raft_status.leader;
        let since_nanos = self.node.meters().leader_since_ns.get();
        let (mut received, mut sent) = (0, 0);
        for (_, link, _) in self.net.links() {
            received += link.received_appends.get();
            sent += link.sent_appends.get();
        }
        let millis = wall_nanos().saturating_sub(since_nanos) / 1_000_000;
        let (minutes, seconds) = (millis / 60_000, (millis % 60_000) as f64 / 1000.0);
        let uptime = match (minutes / 60, minutes % 60) {
            (0, 0) => format!("{seconds}s"),
            (0, minutes) => format!("{minutes}m{seconds}s"),
            (hours, minutes) => format!("{hours}h{minutes}m{seconds}s"),
        };
        response::to_json(&SelfJson {
            name: &me.name,
            id: me.id.to_string(),
            state: if leader == Some(me.id) { "StateLeader" } else { "StateFollower" },
            start_time: rfc3339(self.started_nanos, 9),
            leader_info: LeaderJson {
                leader: leader.map(|leader| leader.to_string()).unwrap_or_default(),
                uptime,
                start_time: rfc3339(since_nanos, 9),
            },
            recv_append_request_cnt: received,
            send_append_request_cnt: sent,
        })
    }

    /// The JSON body of `/v2/stats/leader`. Follower latencies are estimated from the histogram of probe round-trip
    /// times.
    fn follower_stats(&self, leader: MemberId) -> String {
        let followers = self.net.links().into_iter().map(|(id, link, _)| {
            let buckets = link.round_trip.buckets();
            let count: u64 = buckets.iter().map(|(_, count)| count).sum();
            let average =
                if count == 0 { 0.0 } else { link.round_trip.sum_seconds() * 1000.0 / count as f64 };
            let bounds = || buckets.iter().filter(|(bound, count)| *count > 0 && bound.is_finite());
            let bound = |found: Option<&(f64, u64)>| found.map_or(average, |(bound, _)| bound * 1000.0);
            let (minimum, maximum) =
                (bound(bounds().next()).min(average), bound(bounds().next_back()).max(average));
            let squares = bounds().map(|(bound, count)| (bound * 1000.0 - average).powi(2) * *count as f64);
            let standard_deviation = (squares.sum::<f64>() / count.max(1) as f64).sqrt();
            let latency = Latency { current: average, average, standard_deviation, minimum, maximum };
            let counts = SendCounts { fail: link.sent_failures.get(), success: link.sent_appends.get() };
            (id.to_string(), FollowerJson { latency, counts })
        });
        response::to_json(&FollowersJson { leader: leader.to_string(), followers: followers.collect() })
    }
}
