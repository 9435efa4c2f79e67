//! Clients that note when each put was sent and answered, and the comparison of a restored state with that.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use super::{kills::random, now_us};
use crate::bench::Stop;
use crate::bench::cluster::http;

pub const WRITERS: u64 = 8;
const KEYS_OF_WRITER: u64 = 100;
const PAUSE: Duration = Duration::from_millis(10);
/// Random words of 16 digits in each value, after its number.
const FILLER_WORDS: usize = 40;

#[derive(Clone, Debug)]
pub struct Put {
    pub key: u64,
    /// No two puts have the same.
    pub number: u64,
    pub sent_us: u64,
    /// The time of the answer and its revision; None if the outcome is unknown.
    pub answer: Option<(u64, i64)>,
}

/// Keys and values are groups of hex digits, which the gateway takes for base64 and returns as they were.
fn text(number: u64) -> String {
    format!("{number:016x}")
}

fn number(text: &Value) -> Option<u64> {
    u64::from_str_radix(text.as_str()?.get(..16)?, 16).ok()
}

fn revision(text: &Value) -> Option<i64> {
    text.as_str()?.parse().ok()
}

/// Writes to random members until `ended`.
pub fn write(writer: u64, members: &[String], ended: &AtomicBool, stop: &Stop) -> Vec<Put> {
    let mut puts = Vec::new();
    while !ended.load(Ordering::Relaxed) {
        let (key, number) =
            (writer * KEYS_OF_WRITER + random(KEYS_OF_WRITER), puts.len() as u64 * WRITERS + writer);
        let filler: String = (0..FILLER_WORDS).map(|_| text(random(u64::MAX))).collect();
        let request = json!({ "key": text(key), "value": text(number) + &filler }).to_string();
        let (member, sent_us) = (&members[random(members.len() as u64) as usize], now_us());
        let body = http(stop, member, "POST", "/v3/kv/put", &request).ok();
        let answered_us = now_us();
        let told =
            body.and_then(|body| revision(&serde_json::from_str::<Value>(&body).ok()?["header"]["revision"]));
        puts.push(Put { key, number, sent_us, answer: told.map(|revision| (answered_us, revision)) });
        thread::sleep(PAUSE);
    }
    puts
}

/// Compares the response to a range over all keys, restored to `at_us`, with the puts. Returns how long before that time the
/// oldest put that it lacks was answered; None if it has all of them.
pub fn compare(puts: &[Put], at_us: u64, range: &Value) -> Result<Option<u64>, String> {
    let restored = revision(&range["header"]["revision"]).ok_or("a response has no revision")?;
    let pair = |pair: &Value| {
        Some((number(&pair["key"])?, (revision(&pair["mod_revision"])?, number(&pair["value"])?)))
    };
    let pairs = range["kvs"].as_array().map_or(&[][..], Vec::as_slice).iter().map(pair);
    let found: BTreeMap<u64, (i64, u64)> =
        pairs.collect::<Option<_>>().ok_or("a pair was not written here")?;
    let (mut expected, mut lacks_us) = (BTreeMap::new(), None);
    for put in puts {
        let made = match put.answer {
            Some((answered_us, revision)) if revision > restored => {
                lacks_us = lacks_us.max(at_us.checked_sub(answered_us));
                None
            }
            Some((_, revision)) => Some(revision),
            None => {
                found.get(&put.key).filter(|(_, number)| *number == put.number).map(|(revision, _)| *revision)
            }
        };
        let Some(revision) = made else { continue };
        if put.sent_us > at_us {
            return Err(format!(
                "revision {revision} is there, and was sent {} us later",
                put.sent_us - at_us
            ));
        }
        let newest = expected.entry(put.key).or_insert((revision, put.number));
        *newest = (revision, put.number).max(*newest);
    }
    match expected.keys().chain(found.keys()).find(|key| expected.get(key) != found.get(key)) {
        Some(key) => {
            Err(format!("key {key} is {:?}, and clients were told {:?}", found.get(key), expected.get(key)))
        }
        None => Ok(lacks_us),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_state_has_the_answered_puts_and_none_from_later() {
        let put = |number, sent_us, answer| Put { key: 1, number, sent_us, answer };
        let puts = [put(7, 10, Some((20, 2))), put(8, 30, None), put(9, 50, Some((60, 4)))];
        let state = |revision: i64, number| {
            let revision = revision.to_string();
            json!({ "header": { "revision": revision }, "kvs": [{ "key": text(1), "value": text(number), "mod_revision": revision }] })
        };
        assert_eq!(compare(&puts, 40, &state(2, 7)), Ok(None));
        assert_eq!(compare(&puts, 40, &state(3, 8)), Ok(None));
        assert_eq!(compare(&puts, 65, &state(3, 8)), Ok(Some(5)));
        assert!(compare(&puts, 40, &state(4, 9)).unwrap_err().contains("sent 10 us later"));
        assert!(compare(&puts, 70, &state(4, 7)).unwrap_err().contains("clients were told"));
    }
}
