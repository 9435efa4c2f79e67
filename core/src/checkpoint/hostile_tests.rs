//! Damaged and malicious files are rejected with a reason, in bounded time and memory, without a panic.
use super::{
    LogPosition, View,
    page::{ELEMENT, HEADER, PAGE},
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

fn good() -> Vec<u8> {
    image(&view(), &LogPosition { index: 9, term: 2, ..LogPosition::default() })
}

fn read_u64(file: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(file[at..at + 8].try_into().expect("eight bytes"))
}

/// The offset of the first branch page, which is the root of the key bucket.
fn branch(file: &[u8]) -> usize {
    let pages = file.len() / PAGE;
    let page = (2..pages).find(|page| file[page * PAGE + 8] == 1).expect("there is a branch");
    page * PAGE
}

#[test]
fn loops_and_pages_used_twice_are_rejected() {
    let file = good();
    let branch = branch(&file);
    let own = (branch / PAGE) as u64;
    for (target, why) in
        [(own, "it is used twice"), (0, "a page that cannot be there"), (1, "a page that cannot be there")]
    {
        let mut bad = file.clone();
        bad[branch + HEADER + 8..branch + HEADER + 16].copy_from_slice(&target.to_le_bytes());
        assert_eq!(load(&bad).expect_err("damaged").why, why);
    }
    // Point the branch's second child at the same page as its first.
    let mut bad = file.clone();
    let first = read_u64(&file, branch + HEADER + 8);
    let second = branch + HEADER + ELEMENT + 8;
    bad[second..second + 8].copy_from_slice(&first.to_le_bytes());
    assert!(load(&bad).is_err());
    let mut bad = file.clone();
    bad[second..second + 8].copy_from_slice(&u64::MAX.to_le_bytes());
    assert_eq!(load(&bad).expect_err("damaged").why, "a page that cannot be there");
}

#[test]
fn a_truncated_file_is_rejected() {
    let file = good();
    for len in (0..file.len()).step_by(PAGE / 2) {
        assert!(load(&file[..len]).is_err(), "{len} bytes");
    }
    assert!(load(&file).is_ok());
    // Bytes after the last page, such as a digest, are ignored.
    let longer = [&file[..], &[1; 32]].concat();
    assert!(load(&longer).is_ok());
}

#[test]
fn one_sound_meta_page_is_enough() {
    for damaged in [&[0][..], &[1], &[0, 1]] {
        let mut file = good();
        for page in damaged {
            file[page * PAGE + 40] ^= 1;
        }
        assert_eq!(load(&file).is_ok(), damaged.len() == 1, "{damaged:?}");
    }
}

#[test]
fn pages_with_impossible_sizes_are_rejected() {
    let file = good();
    let leaf = 2 * PAGE;
    for (at, bytes) in [
        // Corrupt, in turn: the element count; the first element's key length, value length and offset; the overflow
        // count; the flags; the page id.
        (10, &[0xff, 0xff][..]),
        (HEADER + 8, &[0xff, 0xff, 0xff, 0xff]),
        (HEADER + 12, &[0xff, 0xff, 0xff, 0xff]),
        (HEADER + 4, &[0xff, 0xff, 0xff, 0xff]),
        (12, &[0xff, 0xff, 0xff, 0xff]),
        (8, &[0x10]),
        (0, &[77]),
    ] {
        let mut bad = file.clone();
        bad[leaf + at..leaf + at + bytes.len()].copy_from_slice(bytes);
        let damage = load(&bad).expect_err("damaged");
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
        let mut file = good();
        for (at, byte, in_head) in changes {
            // Bias the corruption towards the start of a page, where the headers are; the rest is mostly data.
            let at = at.index(file.len());
            let at = if in_head { at / PAGE * PAGE + at % 128 } else { at };
            file[at] = byte;
        }
        if let Ok(loaded) = load(&file) {
            let again = load(&image(&loaded.view, &loaded.log_position));
            prop_assert!(again.is_ok(), "{:?}", again.err());
        }
    }

    #[test]
    fn random_bytes_are_rejected_without_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..3 * PAGE)) {
        prop_assert!(load(&bytes).is_err());
        prop_assert!(snap::decode(&bytes).is_err());
        snap::read_document(&bytes);
    }
}
