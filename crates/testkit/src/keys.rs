//! The keys of the workload: `k0`, `k1`, and so on.
use detcd_runtime_sim::Rng;

pub fn key(number: u64) -> Vec<u8> {
    let mut key = Vec::with_capacity(8);
    key.push(b'k');
    push_number(&mut key, number);
    key
}

/// The `key` and `range_end` of an interval with at least one of the workload's keys: a single key, all from a key on,
/// a prefix, all up to a key, or a part of the middle.
pub fn interval(rng: &mut Rng, keys: u64) -> (Vec<u8>, Vec<u8>) {
    let first = rng.below(keys);
    let end = first + 1 + rng.below(keys - first);
    let (start, range_end) = match rng.weighted(&[2, 2, 1, 1, 4]) {
        0 => (key(first), Vec::new()),
        1 => (key(first), vec![0]),
        2 => (b"k".to_vec(), b"l".to_vec()),
        3 => (b"k".to_vec(), key(end)),
        _ => (key(first), key(end)),
    };
    // k10 is before k9.
    let is_empty = !range_end.is_empty() && range_end != [0] && range_end <= start;
    if is_empty { (start, Vec::new()) } else { (start, range_end) }
}

/// Appends a number in decimal. Clients name keys and values all the time, and `format!` costs several times as much.
pub fn push_number(text: &mut Vec<u8>, number: u64) {
    if number >= 10 {
        push_number(text, number / 10);
    }
    text.push(b'0' + (number % 10) as u8);
}
