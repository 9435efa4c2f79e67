//! The options of a watcher, and the requests that follow from them.
use detcd_proto::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest,
    watch_create_request::FilterType, watch_request::RequestUnion,
};
use detcd_runtime_sim::Rng;
use detcd_testkit::keys;
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Start {
    #[default]
    Now,
    /// This many revisions before the current one, but not before the first. They may be compacted.
    Past(i64),
    /// This many revisions after the current one.
    Future(i64),
}

/// The request of a watcher, and how it reads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchOptions {
    pub key: Vec<u8>,
    pub range_end: Vec<u8>,
    pub no_puts: bool,
    pub no_deletes: bool,
    pub prev_kv: bool,
    #[serde(default)]
    pub reading: Reading,
    pub start: Start,
    /// The time of the run at which the watcher begins.
    pub after_ns: u64,
    pub fragment: bool,
    pub progress_notify: bool,
    /// Whether the watcher shares the previous watcher's stream.
    pub joins: bool,
    /// Whether the watch is occasionally cancelled and recreated on the same stream.
    #[serde(default)]
    pub recreates: bool,
}

/// How a watcher reads replies. A slow reader fills its stream; the member must neither block nor lose events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reading {
    #[default]
    AtOnce,
    /// The time between two replies.
    Slowly(u64),
    /// Reads `replies` replies, pauses, and repeats.
    InGulps { replies: u64, pause_ns: u64 },
}

impl Reading {
    fn draw(rng: &mut Rng) -> Reading {
        match rng.weighted(&[60, 20, 20]) {
            0 => Reading::AtOnce,
            1 => Reading::Slowly(rng.between(1, 60) * 1_000_000),
            _ => Reading::InGulps {
                replies: rng.between(1, 30),
                pause_ns: rng.between(100, 2_000) * 1_000_000,
            },
        }
    }

    /// The pause before the n-th reply, from 1.
    pub fn pause_ns(self, n: u64) -> u64 {
        match self {
            Reading::AtOnce => 0,
            Reading::Slowly(ns) => ns,
            Reading::InGulps { replies, pause_ns } => {
                if n.is_multiple_of(replies.max(1)) {
                    pause_ns
                } else {
                    0
                }
            }
        }
    }
}

impl fmt::Display for Reading {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reading::AtOnce => f.write_str("reads at once"),
            Reading::Slowly(ns) => write!(f, "reads a reply every {} ms", ns / 1_000_000),
            Reading::InGulps { replies, pause_ns } => {
                write!(f, "rests for {} ms after every {replies} replies", pause_ns / 1_000_000)
            }
        }
    }
}

impl WatchOptions {
    pub fn draw(rng: &mut Rng, storm_ns: u64) -> WatchOptions {
        let narrow = rng.permille(200);
        WatchOptions {
            key: if narrow { b"k0".to_vec() } else { b"k".to_vec() },
            range_end: if narrow { Vec::new() } else { b"l".to_vec() },
            no_puts: rng.permille(100),
            no_deletes: rng.permille(100),
            prev_kv: rng.coin(),
            reading: Reading::draw(rng),
            start: match rng.weighted(&[5, 3, 2]) {
                0 => Start::Now,
                1 => Start::Past(*rng.pick(&[1, 10, 100, i64::MAX])),
                _ => Start::Future(rng.between(1, 50) as i64),
            },
            after_ns: if rng.coin() { rng.below(storm_ns) } else { 0 },
            fragment: rng.coin(),
            progress_notify: rng.coin(),
            joins: rng.permille(300),
            recreates: false,
        }
    }

    /// Draws an interval of the workload's keys, and whether the watch shares a stream and is created again.
    pub fn vary(&mut self, rng: &mut Rng, keys: u64) {
        match rng.weighted(&[3, 6, 1]) {
            0 => {}
            1 => (self.key, self.range_end) = keys::interval(rng, keys),
            _ => (self.key, self.range_end) = (Vec::new(), vec![0]),
        }
        self.joins |= rng.permille(250);
        self.recreates = rng.permille(350);
    }

    /// Whether the watcher expects such an event.
    pub fn wants(&self, key: &[u8], is_delete: bool) -> bool {
        let inside = match &self.range_end[..] {
            [] => key == self.key,
            [0] => key >= &self.key[..],
            end => key >= &self.key[..] && key < end,
        };
        inside && !(if is_delete { self.no_deletes } else { self.no_puts })
    }

    /// Every kind of request for this watch, for the coverage test in `api_fields`.
    #[cfg(test)]
    pub(crate) fn requests(&self, watch_id: i64, start_revision: i64) -> [WatchRequest; 3] {
        [self.create(watch_id, start_revision), cancel(watch_id), progress()]
    }

    pub fn create(&self, watch_id: i64, start_revision: i64) -> WatchRequest {
        let mut filters = Vec::new();
        if self.no_puts {
            filters.push(FilterType::Noput.into());
        }
        if self.no_deletes {
            filters.push(FilterType::Nodelete.into());
        }
        request(RequestUnion::CreateRequest(WatchCreateRequest {
            key: self.key.clone().into(),
            range_end: self.range_end.clone().into(),
            start_revision,
            filters,
            prev_kv: self.prev_kv,
            fragment: self.fragment,
            progress_notify: self.progress_notify,
            watch_id,
        }))
    }
}

fn request(union: RequestUnion) -> WatchRequest {
    WatchRequest { request_union: Some(union) }
}

pub fn cancel(watch_id: i64) -> WatchRequest {
    request(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }))
}

pub fn progress() -> WatchRequest {
    request(RequestUnion::ProgressRequest(WatchProgressRequest {}))
}

impl fmt::Display for WatchOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.key.escape_ascii())?;
        if !self.range_end.is_empty() {
            write!(f, " up to {}", self.range_end.escape_ascii())?;
        }
        match self.start {
            Start::Now => {}
            Start::Past(i64::MAX) => write!(f, ", from the first revision on")?,
            Start::Past(back) => write!(f, ", from {back} revisions back")?,
            Start::Future(ahead) => write!(f, ", from {ahead} revisions ahead")?,
        }
        if self.after_ns > 0 {
            write!(f, ", begun after {} ms", self.after_ns / 1_000_000)?;
        }
        for (set, text) in [
            (self.no_puts, "without puts"),
            (self.no_deletes, "without deletes"),
            (self.prev_kv, "with the previous pair"),
            (self.fragment, "in pieces"),
            (self.progress_notify, "with notices of progress"),
            (self.joins, "on the stream before"),
            (self.recreates, "created again now and then"),
        ] {
            if set {
                write!(f, ", {text}")?;
            }
        }
        Ok(())
    }
}
