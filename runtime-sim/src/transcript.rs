//! The transcript of a run, as a digest: two runs are equal if their digests are.
//!
//! Events are hashed without being printed, so a transcript costs almost nothing. Text and events are kept only on
//! request.
use crate::event::Event;
use serde::{Deserialize, Serialize};
use std::{
    fmt::{self, Write},
    hash::{Hash, Hasher},
};

/// A 128-bit hash of a transcript, independent of the platform.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Digest(pub u128);

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl Digest {
    /// Merges two results of `join` for different seeds.
    pub fn merge(self, other: Digest) -> Digest {
        Digest(self.0.wrapping_add(other.0))
    }

    /// Adds the digest of a seed. The order of joining does not matter.
    pub fn join(self, seed: u64, other: Digest) -> Digest {
        let mut hash = StableHasher::default();
        hash.write_u64(seed);
        hash.write_u64(other.0 as u64);
        hash.write_u64((other.0 >> 64) as u64);
        Digest(self.0.wrapping_add(hash.digest().0))
    }
}

/// The parts of a transcript to keep besides its digest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Keep {
    #[default]
    Nothing,
    /// Text, one line per event.
    Text,
    /// Structured events, which [`line()`] formats as the same text.
    Events,
}

/// An event with its time, in simulated nanoseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recorded {
    pub at: u64,
    pub event: Event<String>,
}

#[derive(Debug, Default)]
pub struct Transcript {
    hash: StableHasher,
    count: u64,
    text: Option<String>,
    events: Option<Vec<Recorded>>,
}

/// An event as a line of the transcript's text.
pub fn line(at: u64, event: &Event<impl AsRef<str>>) -> String {
    printable(&format!("{:>5}.{:09} {event}", at / 1_000_000_000, at % 1_000_000_000))
}

/// Escapes control characters. A range can end with a zero byte, which would make grep treat a trace as a binary file.
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() { shown.extend(c.escape_default()) } else { shown.push(c) }
    }
    shown
}

impl Transcript {
    pub fn new(keep: Keep) -> Transcript {
        Transcript {
            hash: StableHasher::default(),
            count: 0,
            text: (keep == Keep::Text).then(String::new),
            events: (keep == Keep::Events).then(Vec::new),
        }
    }

    pub fn record(&mut self, at: u64, event: &Event<&str>) {
        self.record_as(at, event, event);
    }

    /// Adds `hashed` to the digest, but stores `event`. This lets a line gain details without changing digests.
    pub fn record_as(&mut self, at: u64, hashed: &Event<&str>, event: &Event<&str>) {
        self.count += 1;
        self.hash.write_u64(at);
        hashed.hash(&mut self.hash);
        if let Some(text) = &mut self.text {
            writeln!(text, "{}", line(at, event)).expect("a String takes everything");
        }
        if let Some(events) = &mut self.events {
            events.push(Recorded { at, event: event.owned() });
        }
    }

    pub fn digest(&self) -> Digest {
        self.hash.digest()
    }

    pub fn events(&self) -> u64 {
        self.count
    }

    pub fn take_text(&mut self) -> Option<String> {
        self.text.take()
    }

    pub fn take_events(&mut self) -> Option<Vec<Recorded>> {
        self.events.take()
    }
}

/// A fast, platform-independent hash: two lanes of multiply and fold. Not for adversarial input.
#[derive(Clone, Debug)]
pub struct StableHasher {
    a: u64,
    b: u64,
}

impl Default for StableHasher {
    fn default() -> StableHasher {
        StableHasher { a: 0x243f_6a88_85a3_08d3, b: 0x1319_8a2e_0370_7344 }
    }
}

impl StableHasher {
    fn lane(state: u64, x: u64, key: u64) -> u64 {
        let wide = u128::from(state ^ x) * u128::from(key);
        (wide as u64) ^ ((wide >> 64) as u64) ^ state.rotate_left(29)
    }

    pub fn digest(&self) -> Digest {
        let mut end = self.clone();
        end.write_u64(0x5bd1_e995);
        end.write_u64(0xa409_3822_299f_31d0);
        Digest(u128::from(end.a) << 64 | u128::from(end.b))
    }

    /// A 64-bit hash, for fields of events.
    pub fn of(bytes: &[u8]) -> u64 {
        let mut hash = StableHasher::default();
        hash.write(bytes);
        hash.finish()
    }
}

impl Hasher for StableHasher {
    fn write_u64(&mut self, x: u64) {
        self.a = StableHasher::lane(self.a, x, 0x9e37_79b9_7f4a_7c15);
        self.b = StableHasher::lane(self.b, x.rotate_left(32), 0xc2b2_ae3d_27d4_eb4f);
    }
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.write_u64(u64::from_le_bytes(*word));
        }
        // Read the tail without a variable-length copy, which would call `memcpy`.
        self.write_u64(match bytes.last_chunk::<8>() {
            _ if rest.is_empty() => 0,
            Some(last) => u64::from_le_bytes(*last) >> (64 - 8 * rest.len()),
            None => rest.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)),
        });
        self.write_u64(bytes.len() as u64);
    }
    fn write_u8(&mut self, x: u8) {
        self.write_u64(u64::from(x));
    }
    fn write_u16(&mut self, x: u16) {
        self.write_u64(u64::from(x));
    }
    fn write_u32(&mut self, x: u32) {
        self.write_u64(u64::from(x));
    }
    fn write_usize(&mut self, x: usize) {
        self.write_u64(x as u64);
    }
    fn write_i64(&mut self, x: i64) {
        self.write_u64(x as u64);
    }
    fn write_isize(&mut self, x: isize) {
        self.write_u64(x as u64);
    }
    fn finish(&self) -> u64 {
        self.digest().0 as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_depends_on_order_and_content() {
        let of = |lines: &[&str]| {
            let mut transcript = Transcript::new(Keep::Text);
            for (at, line) in lines.iter().enumerate() {
                transcript.record(at as u64, &Event::Note { member: 0, line });
            }
            (transcript.digest(), transcript.take_text().expect("it was asked for"))
        };
        let (digest, text) = of(&["one", "two"]);
        assert_eq!(text, "    0.000000000 m1 note one\n    0.000000001 m1 note two\n");
        assert_eq!(digest, of(&["one", "two"]).0);
        assert_ne!(digest, of(&["two", "one"]).0);
        assert_ne!(digest, of(&["one"]).0);
        let pinned = StableHasher::of(b"etcdserver");
        assert_eq!(pinned, StableHasher::of(b"etcdserver"));
        assert_ne!(pinned, StableHasher::of(b"etcdserves"));
    }

    #[test]
    fn bytes_are_hashed_in_words_that_end_with_zeros() {
        let text = b"abcdefghijklmnopqrst";
        for len in 0..=text.len() {
            let mut padded = text[..len].to_vec();
            padded.resize(len / 8 * 8 + 8, 0);
            let mut words = StableHasher::default();
            padded.as_chunks::<8>().0.iter().for_each(|word| words.write_u64(u64::from_le_bytes(*word)));
            words.write_u64(len as u64);
            assert_eq!(StableHasher::of(&text[..len]), words.finish(), "{len} bytes");
        }
    }

    #[test]
    fn the_digest_does_not_depend_on_what_is_kept() {
        let play = |keep| {
            let mut transcript = Transcript::new(keep);
            transcript
                .record(3, &Event::Send { from: 0, to: 2, kind: 3, term: 4, index: 5, bytes: 6, sum: 7 });
            transcript.record(1_500_000_000, &Event::Halted { member: 1, why: "</script>" });
            transcript
        };
        let [mut text, mut events, nothing] = [Keep::Text, Keep::Events, Keep::Nothing].map(play);
        assert_eq!(events.digest(), nothing.digest());
        assert_eq!(events.digest(), text.digest());
        assert_eq!(text.take_events(), None);
        let kept = events.take_events().expect("they were asked for");
        let lines: String = kept.iter().map(|kept| line(kept.at, &kept.event) + "\n").collect();
        assert_eq!(Some(lines), text.take_text());
    }

    #[test]
    fn joined_digests_do_not_depend_on_the_order() {
        let (one, two) = (Digest(1), Digest(2));
        let ab = Digest::default().join(1, one).join(2, two);
        let ba = Digest::default().join(2, two).join(1, one);
        assert_eq!(ab, ba);
        assert_eq!(ab, Digest::default().join(2, two).merge(Digest::default().join(1, one)));
        assert_ne!(ab, Digest::default().join(1, two).join(2, one));
    }
}
