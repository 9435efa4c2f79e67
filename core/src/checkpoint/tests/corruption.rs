//! Damaged and malicious files are rejected with a reason, in bounded time and memory, without a panic.
use crate::checkpoint::{
    LogPosition, View,
    page::{ELEMENT_BYTES, PAGE_BYTES, PAGE_HEADER_BYTES},
    snap,
    testing::{image, load},
};
use crate::{ClusterId, Config, Member, MemberId, state::State};
use alloc::{format, string::String, vec::Vec};
use proptest::prelude::*;

fn view() -> View {
    let me = Member {
        id: MemberId(1),
        name: String::from("m"),
        peer_urls: Vec::new(),
        client_urls: Vec::new(),
        is_learner: false,
    };
    let mut state = State::new(&Config::new(me, ClusterId(1), Vec::new()));
    for key in 0..600 {
        let mut write = state.store.begin();
        write.put(format!("key{key:04}").as_bytes(), &[7; 50], 0);
        write.finish();
    }
    let mut write = state.store.begin();
    write.put(b"large", &[9; 9000], 0);
    write.finish();
    state.leases.grant(5, 60);
    state.view()
}

fn valid_image() -> Vec<u8> {
    image(&view(), &LogPosition { index: 9, term: 2, ..LogPosition::default() })
}

fn read_u64(file: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(file[at..at + 8].try_into().expect("eight bytes"))
}

/// The offset of the first branch page, which is the root of the key bucket.
fn branch_offset(file: &[u8]) -> usize {
    let pages = file.len() / PAGE_BYTES;
    let page = (2..pages).find(|page| file[page * PAGE_BYTES + 8] == 1).expect("there is a branch");
    page * PAGE_BYTES
}

#[test]
fn loops_and_pages_used_twice_are_rejected() {
    let file = valid_image();
    let branch_offset = branch_offset(&file);
    let branch_page_id = (branch_offset / PAGE_BYTES) as u64;
    for (target, reason) in [
        (branch_page_id, "it is used twice"),
        (0, "a page that cannot be there"),
        (1, "a page that cannot be there"),
    ] {
        let mut corrupted = file.clone();
        corrupted[branch_offset + PAGE_HEADER_BYTES + 8..branch_offset + PAGE_HEADER_BYTES + 16]
            .copy_from_slice(&target.to_le_bytes());
        assert_eq!(load(&corrupted).expect_err("damaged").reason, reason);
    }
    // Point the branch's second child at the same page as its first.
    let mut corrupted = file.clone();
    let first = read_u64(&file, branch_offset + PAGE_HEADER_BYTES + 8);
    let second = branch_offset + PAGE_HEADER_BYTES + ELEMENT_BYTES + 8;
    corrupted[second..second + 8].copy_from_slice(&first.to_le_bytes());
    assert!(load(&corrupted).is_err());
    let mut corrupted = file.clone();
    corrupted[second..second + 8].copy_from_slice(&u64::MAX.to_le_bytes());
    assert_eq!(load(&corrupted).expect_err("damaged").reason, "a page that cannot be there");
}

#[test]
fn a_truncated_file_is_rejected() {
    let file = valid_image();
    for len in (0..file.len()).step_by(PAGE_BYTES / 2) {
        assert!(load(&file[..len]).is_err(), "{len} bytes");
    }
    assert!(load(&file).is_ok());
    // Bytes after the last page, such as a digest, are ignored.
    let longer = [&file[..], &[1; 32]].concat();
    assert!(load(&longer).is_ok());
}

#[test]
fn one_valid_meta_page_is_enough() {
    for damaged in [&[0][..], &[1], &[0, 1]] {
        let mut file = valid_image();
        for page in damaged {
            file[page * PAGE_BYTES + 40] ^= 1;
        }
        assert_eq!(load(&file).is_ok(), damaged.len() == 1, "{damaged:?}");
    }
}

#[test]
fn pages_with_impossible_sizes_are_rejected() {
    let file = valid_image();
    let leaf = 2 * PAGE_BYTES;
    for (at, bytes) in [
        // Corrupt, in turn: the element count; the first element's key length, value length and offset; the overflow
        // count; the flags; the page id.
        (10, &[0xff, 0xff][..]),
        (PAGE_HEADER_BYTES + 8, &[0xff, 0xff, 0xff, 0xff]),
        (PAGE_HEADER_BYTES + 12, &[0xff, 0xff, 0xff, 0xff]),
        (PAGE_HEADER_BYTES + 4, &[0xff, 0xff, 0xff, 0xff]),
        (12, &[0xff, 0xff, 0xff, 0xff]),
        (8, &[0x10]),
        (0, &[77]),
    ] {
        let mut corrupted = file.clone();
        corrupted[leaf + at..leaf + at + bytes.len()].copy_from_slice(bytes);
        let damage = load(&corrupted).expect_err("damaged");
        assert_eq!(damage.page, 2, "{damage}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]

    /// Loading a file with a few corrupted bytes returns a state or an error, and never panics.
    #[test]
    fn changed_bytes_cause_no_panic(
        changes in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>(), any::<bool>()), 1..20),
    ) {
        let mut file = valid_image();
        for (at, byte, in_header) in changes {
            // Bias the corruption towards the start of a page, where the headers are; the rest is mostly data.
            let at = at.index(file.len());
            let at = if in_header { at / PAGE_BYTES * PAGE_BYTES + at % 128 } else { at };
            file[at] = byte;
        }
        if let Ok(loaded) = load(&file) {
            let reloaded = load(&image(&loaded.view, &loaded.log_position));
            prop_assert!(reloaded.is_ok(), "{:?}", reloaded.err());
        }
    }

    #[test]
    fn random_bytes_are_rejected_without_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..3 * PAGE_BYTES)) {
        prop_assert!(load(&bytes).is_err());
        prop_assert!(snap::decode(&bytes).is_err());
        snap::decode_v2_store(&bytes);
    }
}
