//! Splits a response that is too large for one message into fragments, for watchers that asked for them.
use crate::{SeededBugs, seeded};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;
use detcd_proto::{Message, etcdserverpb::WatchResponse};

// Not in `Limits`: part of a format, or a unit.
/// The encoded length of the `fragment` flag, which every fragment but the last has.
const FLAG_BYTES: usize = 2;

/// Splits `response` into fragments smaller than `bytes_max`, unless a single event is larger. All but the last have
/// the `fragment` flag. As in etcd, a response stays whole if it fits or has a single event.
pub fn split_into_fragments(
    response: WatchResponse,
    bytes_max: usize,
    bugs: SeededBugs,
) -> Vec<WatchResponse> {
    let mut template = response;
    let events = core::mem::take(&mut template.events);
    // An event's size includes its protobuf tag and length prefix.
    let len = |len| 1 + prost::length_delimiter_len(len) + len;
    let event_lens: Vec<usize> = events.iter().map(|event| len(event.encoded_len())).collect();
    let groups = fragment_ranges(&event_lens, template.encoded_len(), bytes_max);
    let last = groups.len() - 1;
    let mut rest = events.into_iter();
    let fragment = |(number, group): (usize, Range<usize>)| WatchResponse {
        events: rest.by_ref().take(group.len()).collect(),
        fragment: template.fragment || seeded!(number < last, bugs, SplitRevision = false),
        ..template.clone()
    };
    groups.into_iter().enumerate().map(fragment).collect()
}

/// Returns the range of event indexes for each fragment; always at least one range. `header_len` is the encoded length
/// of the response without events.
fn fragment_ranges(event_lens: &[usize], header_len: usize, bytes_max: usize) -> Vec<Range<usize>> {
    let mut groups = Vec::new();
    let (mut begin, mut bytes) = (0, header_len);
    for (at, len) in event_lens.iter().enumerate() {
        let flag_len = if at + 1 < event_lens.len() { FLAG_BYTES } else { 0 };
        if at > begin && bytes + len + flag_len >= bytes_max {
            groups.push(begin..at);
            (begin, bytes) = (at, header_len);
        }
        bytes += len;
    }
    groups.push(begin..event_lens.len());
    groups
}

/// Splits the next fragment off encoded events, at the same boundary as [`split_into_fragments`]. Returns its events
/// and its `fragment` flag. `header_len` is the encoded length of the response without events.
pub fn next_fragment(
    rest: &mut Bytes,
    header_len: usize,
    bytes_max: usize,
    bugs: SeededBugs,
) -> (Bytes, bool) {
    let mut end = if header_len + rest.len() < bytes_max { rest.len() } else { 0 };
    while let Some(mut after_tag) = rest.get(end + 1..) {
        let len = prost::decode_length_delimiter(&mut after_tag).expect("it was encoded here");
        let event_end = rest.len() - after_tag.len() + len;
        if end > 0 && header_len + event_end + FLAG_BYTES >= bytes_max {
            break;
        }
        end = event_end;
    }
    let events = rest.split_to(end);
    (events, seeded!(!rest.is_empty(), bugs, SplitRevision = false))
}
