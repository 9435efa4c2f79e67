//! Chooses the fault for each request. The choice depends only on the seed, the request's method and key, and the
//! number of earlier such requests. Timing and other requests have no influence, so a seed repeats its faults.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::ValueEnum;
use detcd_client_lints::record::{Request, Span, shown};

use crate::rng::Rng;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Fault {
    /// The leader changes
    Leader,
    /// A write is applied, and its response lost
    LostAnswer,
    /// A compaction cancels a watch
    Compaction,
    /// A lease expires while its holder waits
    Lease,
    /// A member responds slowly
    Slow,
    /// "etcdserver: too many requests"
    Busy,
    /// A connection is reset
    Reset,
    /// A watch from "now" begins late
    LateWatch,
}

impl Fault {
    /// The fault's name in `--faults` and in reports.
    pub fn name(self) -> &'static str {
        match self {
            Fault::Leader => "leader",
            Fault::LostAnswer => "lost-answer",
            Fault::Compaction => "compaction",
            Fault::Lease => "lease",
            Fault::Slow => "slow",
            Fault::Busy => "busy",
            Fault::Reset => "reset",
            Fault::LateWatch => "late-watch",
        }
    }
}

/// A fault for one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    MoveLeader,
    /// The write takes effect. The application sees an error, or a reset connection.
    LoseAnswer {
        resets: bool,
    },
    /// Holds back the response until this lease has expired.
    Outlive(i64),
    Delay(Duration),
    Refuse,
    Reset,
}

/// Faults with their probabilities, per mille.
type Odds = &'static [(Fault, u64)];

const READ: Odds =
    &[(Fault::Lease, 60), (Fault::Slow, 40), (Fault::Busy, 15), (Fault::Reset, 10), (Fault::Leader, 10)];
const WRITE: Odds = &[
    (Fault::LostAnswer, 80),
    (Fault::Lease, 30),
    (Fault::Slow, 30),
    (Fault::Busy, 20),
    (Fault::Reset, 10),
    (Fault::Leader, 10),
];
const ACQUIRE: Odds = &[(Fault::Lease, 100), (Fault::Slow, 40), (Fault::Busy, 20), (Fault::Reset, 20)];
const OTHER: Odds = &[(Fault::Slow, 30), (Fault::Busy, 20), (Fault::Reset, 10)];
const WATCH: Odds = &[(Fault::Compaction, 500), (Fault::Reset, 250)];
const WATCH_START: Odds = &[(Fault::LateWatch, 400)];
const RENEWAL: Odds = &[(Fault::Lease, 40), (Fault::Reset, 10)];

/// The maximum number of events that a watch delivers before its reset or compaction.
const EVENTS_MAX: u64 = 6;
/// The longest TTL, in seconds, of a lease that a fault lets expire. Longer TTLs would block the application too long.
const TTL_MAX: i64 = 20;

pub struct Faults {
    seed: u64,
    kinds: Vec<Fault>,
    /// The IDs of the only faults that may happen.
    only: Option<Vec<String>>,
    /// The faults that were drawn, in order.
    pub drawn: Vec<Drawn>,
    /// The number of requests by method and key.
    seen: BTreeMap<(String, String), u64>,
    leases: BTreeMap<i64, Lease>,
    /// The clients that hold a lock, each with the lock's lease.
    holders: Vec<(usize, i64)>,
}

/// A fault that was drawn for a specific request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drawn {
    /// The ID for `--only-faults`, which is stable across runs.
    pub id: String,
    pub text: String,
}

/// Identifies a request across runs: its method, its key, and its ordinal among such requests.
struct Place<'m> {
    hash: u64,
    method: &'m str,
    key: String,
    nth: u64,
}

struct Lease {
    ttl: i64,
    /// A name that is the same in each run, unlike the ID.
    name: String,
}

impl Faults {
    pub fn new(seed: u64, kinds: Vec<Fault>) -> Faults {
        let (seen, leases) = (BTreeMap::new(), BTreeMap::new());
        Faults { seed, kinds, only: None, drawn: Vec::new(), seen, leases, holders: Vec::new() }
    }

    pub fn only(self, only: Option<Vec<String>>) -> Faults {
        Faults { only, ..self }
    }

    pub fn for_call(&mut self, client: usize, method: &str, request: &Request) -> Option<Action> {
        let held = self.held_lease(client);
        let (odds, key, lease) = match request {
            Request::Read { span, .. } => (READ, span.key.to_vec(), held),
            Request::Write(write) => {
                let key = write.edits.first().map(|edit| &edit.span.key).or(write.absent.first());
                let mut leases = write.edits.iter().filter_map(|edit| edit.put.as_ref()).map(|put| put.lease);
                let own = leases.rfind(|lease| *lease != 0 && !write.absent.is_empty());
                let odds = if own.is_some() { ACQUIRE } else { WRITE };
                (odds, key.map(|key| key.to_vec()).unwrap_or_default(), own.or(held))
            }
            Request::Acquire { name, lease } => (ACQUIRE, name.to_vec(), Some(*lease)),
            Request::Grant { ttl } => (OTHER, ttl.to_string().into_bytes(), None),
            Request::Release { key } => (OTHER, key.to_vec(), None),
            Request::Revoke { .. } | Request::Other => return None,
        };
        let (mut rng, place) = self.draw(method, &key);
        let action = match self.choose(&mut rng, odds)? {
            Fault::Leader => Action::MoveLeader,
            Fault::LostAnswer => Action::LoseAnswer { resets: rng.percent(30) },
            Fault::Lease => Action::Outlive(lease.filter(|lease| self.is_short(*lease))?),
            Fault::Slow => Action::Delay(Duration::from_millis(300 + rng.below(2_000))),
            Fault::Busy => Action::Refuse,
            Fault::Reset | Fault::Compaction | Fault::LateWatch => Action::Reset,
        };
        let effect = match action {
            Action::MoveLeader => "meets a new leader".to_owned(),
            Action::LoseAnswer { .. } => "is applied, and its answer is lost".to_owned(),
            Action::Outlive(_) => "is answered when the lease of its lock has ended".to_owned(),
            Action::Delay(span) => format!("is answered {:.1} s late", span.as_secs_f64()),
            Action::Refuse => "is refused, since the member is busy".to_owned(),
            Action::Reset => "loses its connection".to_owned(),
        };
        self.admit(&place, &effect).then_some(action)
    }

    /// Draws a fault for a new watch, and the number of events to deliver before the fault.
    pub fn for_watch(&mut self, span: &Span) -> Option<(Fault, u64)> {
        let (mut rng, place) = self.draw("watch", &span.key);
        let (fault, events) = (self.choose(&mut rng, WATCH)?, 1 + rng.below(EVENTS_MAX));
        let effect =
            if fault == Fault::Compaction { "is ended by a compaction" } else { "loses its connection" };
        self.admit(&place, &format!("{effect} after its {} event", ordinal(events)))
            .then_some((fault, events))
    }

    /// Draws the delay with which a watch without a start revision reaches the member.
    pub fn for_watch_start(&mut self, span: &Span) -> Option<Duration> {
        let (mut rng, place) = self.draw("watch from now", &span.key);
        self.choose(&mut rng, WATCH_START)?;
        let delay = rng.millis((200, 600));
        self.admit(&place, &format!("begins {:.1} s late", delay.as_secs_f64())).then_some(delay)
    }

    /// Draws a fault for a renewal: the lease's expiry, or a connection reset.
    pub fn for_renewal(&mut self, lease: i64) -> Option<Fault> {
        let name = self.leases.get(&lease).map(|lease| lease.name.clone()).unwrap_or_default();
        let (mut rng, place) = self.draw("renew", name.as_bytes());
        let fault =
            self.choose(&mut rng, RENEWAL).filter(|fault| *fault != Fault::Lease || self.is_short(lease))?;
        let effect = if fault == Fault::Lease {
            "is held back until the lease has ended"
        } else {
            "loses its connection"
        };
        self.admit(&place, effect).then_some(fault)
    }

    /// Records a drawn fault and returns true, unless `only` excludes the fault.
    fn admit(&mut self, place: &Place<'_>, effect: &str) -> bool {
        let id = format!("{:08x}", place.hash >> 32);
        let is_admitted = self.only.as_ref().is_none_or(|only| only.contains(&id));
        if is_admitted {
            let (nth, noun, key) = (ordinal(place.nth), noun(place.method), shown(place.key.as_bytes()));
            self.drawn.push(Drawn { id, text: format!("the {nth} {noun} {key} {effect}") });
        }
        is_admitted
    }

    pub fn granted(&mut self, lease: i64, ttl: i64) {
        let same = self.leases.values().filter(|known| known.ttl == ttl).count();
        self.leases.insert(lease, Lease { ttl, name: format!("lease {} of {ttl} s", same + 1) });
    }

    pub fn acquired(&mut self, client: usize, lease: i64) {
        self.holders.push((client, lease));
    }

    /// Forgets the lock held with `lease`, or all locks of `client` if `lease` is `None`.
    pub fn released(&mut self, client: usize, lease: Option<i64>) {
        match lease {
            Some(lease) => self.holders.retain(|(_, held)| *held != lease),
            None => self.holders.retain(|(holder, _)| *holder != client),
        }
    }

    /// The lease of a lock that the client holds.
    fn held_lease(&self, client: usize) -> Option<i64> {
        self.holders.iter().rev().find(|(holder, _)| *holder == client).map(|(_, lease)| *lease)
    }

    fn is_short(&self, lease: i64) -> bool {
        self.leases.get(&lease).is_some_and(|lease| lease.ttl <= TTL_MAX)
    }

    /// The random number generator for the next request with this method and key.
    fn draw<'m>(&mut self, method: &'m str, key: &[u8]) -> (Rng, Place<'m>) {
        let key = self.stable(key);
        let seen = self.seen.entry((method.to_owned(), key.clone())).or_default();
        *seen += 1;
        let sequence = [method.as_bytes(), b"\0", key.as_bytes(), b"\0", &seen.to_le_bytes()].concat();
        let hash = hash(&sequence);
        (Rng::new(self.seed ^ hash), Place { hash, method, key, nth: *seen })
    }

    /// Replaces a trailing lease ID in `key` by the lease's stable name. Lock keys end with such an ID, which differs
    /// between runs.
    fn stable(&self, key: &[u8]) -> String {
        let text = String::from_utf8_lossy(key).into_owned();
        let Some((folder, last)) = text.rsplit_once('/') else { return text };
        let lease = i64::from_str_radix(last, 16).ok().and_then(|lease| self.leases.get(&lease));
        match lease {
            Some(lease) => format!("{folder}/{}", lease.name),
            None => text,
        }
    }

    /// Draws a fault from `odds`. Disabling one kind of fault does not change when the other kinds are drawn.
    fn choose(&self, rng: &mut Rng, odds: Odds) -> Option<Fault> {
        let mut at = rng.below(1_000);
        for (fault, chance) in odds {
            if at < *chance {
                return self.kinds.contains(fault).then_some(*fault);
            }
            at -= chance;
        }
        None
    }
}

fn ordinal(number: u64) -> String {
    const WORDS: [&str; 9] =
        ["first", "second", "third", "fourth", "fifth", "sixth", "seventh", "eighth", "ninth"];
    match (number, number % 100 / 10, number % 10) {
        (1..=9, ..) => WORDS[number as usize - 1].to_owned(),
        (_, 0 | 2.., last @ 1..=3) => format!("{number}{}", ["st", "nd", "rd"][last as usize - 1]),
        _ => format!("{number}th"),
    }
}

/// The phrase that precedes the key in a request's description, such as "get of".
fn noun(method: &str) -> String {
    match method.rsplit('/').next().unwrap_or_default() {
        "Range" => "get of".to_owned(),
        "DeleteRange" => "delete of".to_owned(),
        "Txn" => "transaction on".to_owned(),
        "LeaseGrant" => "grant of a lease with the TTL".to_owned(),
        "renew" => "renewal of".to_owned(),
        other => format!("{} of", other.to_lowercase()),
    }
}

/// FNV-1a with SplitMix64's finalizer, since FNV mixes the last bytes badly. The hash must never change, or a seed
/// would no longer reproduce its failure.
fn hash(bytes: &[u8]) -> u64 {
    let mut hash = bytes.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    });
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use detcd_client_lints::record::{Edit, Put, Write};

    const ALL: &[Fault] = &[
        Fault::Leader,
        Fault::LostAnswer,
        Fault::Compaction,
        Fault::Lease,
        Fault::Slow,
        Fault::Busy,
        Fault::Reset,
    ];

    fn put(key: &str) -> Request {
        let put = Some(Put { value: Bytes::new(), lease: 0 });
        let span = Span::of(&Bytes::copy_from_slice(key.as_bytes()));
        Request::Write(Write { edits: vec![Edit { span, put }], ..Write::default() })
    }

    fn sequence(faults: &mut Faults, key: &str, count: usize) -> Vec<Option<Action>> {
        (0..count).map(|_| faults.for_call(1, "put", &put(key))).collect()
    }

    #[test]
    fn a_key_meets_the_same_faults_whatever_happens_to_others() {
        let alone = sequence(&mut Faults::new(7, ALL.to_vec()), "a", 200);
        let mut faults = Faults::new(7, ALL.to_vec());
        let mut among_others = Vec::new();
        for n in 0..200 {
            faults.for_call(2, "put", &put(&format!("b{}", n % 3)));
            among_others.extend(sequence(&mut faults, "a", 1));
        }
        assert_eq!(alone, among_others);
        assert!(alone.iter().flatten().count() > 10, "{alone:?}");
        assert_ne!(alone, sequence(&mut Faults::new(8, ALL.to_vec()), "a", 200));
    }

    #[test]
    fn a_fault_that_is_turned_off_leaves_the_others() {
        let all = sequence(&mut Faults::new(7, ALL.to_vec()), "a", 200);
        let without = sequence(&mut Faults::new(7, vec![Fault::LostAnswer]), "a", 200);
        let lost = |action: Option<Action>| action.filter(|one| matches!(one, Action::LoseAnswer { .. }));
        assert_eq!(all.into_iter().map(lost).collect::<Vec<_>>(), without);
    }

    #[test]
    fn a_single_fault_can_be_repeated_by_its_id() {
        let mut all = Faults::new(7, vec![Fault::LostAnswer]);
        let actions = sequence(&mut all, "a", 200);
        let nth = actions.iter().rposition(Option::is_some).unwrap();
        let last = all.drawn.pop().unwrap();
        let text = format!("the {} put of a is applied, and its answer is lost", ordinal(nth as u64 + 1));
        assert_eq!(last.text, text);
        let mut only = Faults::new(7, ALL.to_vec()).only(Some(vec![last.id.clone()]));
        let again = sequence(&mut only, "a", 200);
        assert_eq!((&again[nth], again.iter().flatten().count(), only.drawn), (&actions[nth], 1, vec![last]));
        assert_eq!(
            [2, 11, 12, 21, 102, 113].map(ordinal),
            ["second", "11th", "12th", "21st", "102nd", "113th"]
        );
    }

    #[test]
    fn a_lease_in_a_key_has_a_stable_name() {
        let mut faults = Faults::new(7, ALL.to_vec());
        faults.granted(0x1234_abcd, 5);
        assert_eq!(faults.stable(b"locks/x/1234abcd"), "locks/x/lease 1 of 5 s");
        assert_eq!(faults.stable(b"locks/x/1234abce"), "locks/x/1234abce");
    }
}
