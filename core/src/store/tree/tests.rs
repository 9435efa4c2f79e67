use super::{
    node::FANOUT_MAX,
    search::{AfterKey, BeforeKey},
    *,
};
use alloc::{collections::BTreeMap, format, vec::Vec};
use proptest::prelude::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CountedIfOdd(u32);
impl Counted for CountedIfOdd {
    fn is_counted(&self) -> bool {
        self.0 % 2 == 1
    }
}

/// Covers keys that are not abbreviated.
impl Key for u32 {
    type AbbreviatedKey = ();
}

/// A test key that is abbreviated. Adjacent keys share a long prefix, and some have identical bytes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct BytesKey(Vec<u8>, u32);
impl Key for BytesKey {
    type AbbreviatedKey = u64;
    fn bytes(&self) -> &[u8] {
        &self.0
    }
}

/// An order-preserving mapping between numbers and test keys.
trait TestKey: Key + fmt::Debug {
    fn from_number(number: u32) -> Self;
    fn number(&self) -> u32;
}
impl TestKey for u32 {
    fn from_number(number: u32) -> u32 {
        number
    }
    fn number(&self) -> u32 {
        *self
    }
}
impl TestKey for BytesKey {
    fn from_number(number: u32) -> BytesKey {
        let (group, bytes_id) = (number / 64, number / 3);
        // The first key of a group is a prefix of all others in it.
        let mut bytes = format!("/registry/{group:04}/").into_bytes();
        bytes.extend((0..group % 7).map(|_| 0));
        if number % 64 > 2 {
            bytes.extend(bytes_id.to_be_bytes());
        }
        BytesKey(bytes, number)
    }
    fn number(&self) -> u32 {
        self.1
    }
}

fn assert_matches_model<K: TestKey>(tree: &Tree<K, CountedIfOdd>, model: &BTreeMap<u32, u32>) {
    tree.assert_invariants();
    assert_eq!(tree.len(), model.len());
    assert!(tree.iter().map(|(k, v)| (k.number(), v.0)).eq(model.iter().map(|(k, v)| (*k, *v))));
    assert!(tree.iter().rev().map(|(k, v)| (k.number(), v.0)).eq(model.iter().rev().map(|(k, v)| (*k, *v))));
    assert_eq!(tree.counted_len(), model.values().filter(|v| **v % 2 == 1).count());
}

fn assert_range_matches_model<K: TestKey>(
    tree: &Tree<K, CountedIfOdd>,
    model: &BTreeMap<u32, u32>,
    low: u32,
    high: u32,
) {
    let (first, end) = (&K::from_number(low), &K::from_number(high));
    let inside: Vec<(u32, u32)> =
        if low < high { model.range(low..high).map(|(k, v)| (*k, *v)).collect() } else { Vec::new() };
    let odd: Vec<(u32, u32)> = inside.iter().copied().filter(|(_, v)| v % 2 == 1).collect();
    let pairs = |iter: Iter<'_, K, CountedIfOdd>| iter.map(|(k, v)| (k.number(), v.0)).collect::<Vec<_>>();
    assert_eq!(pairs(tree.range(|k: &K| k < first, |k: &K| k < end)), inside);
    assert_eq!(pairs(tree.range(BeforeKey(first), BeforeKey(end))), inside);
    assert_eq!(pairs(tree.range_counted(BeforeKey(first), |k: &K| k < end)), odd);
    assert_eq!(tree.count_range(|k: &K| k < first, BeforeKey(end)), odd.len());
    assert_eq!(tree.range_counted(BeforeKey(first), BeforeKey(end)).len(), odd.len());
    // Alternate between the ends: two entries from the front, then one from the back.
    let mut iter = tree.range_counted(BeforeKey(first), BeforeKey(end));
    let mut expected = odd.iter();
    for turn in 0..=odd.len() {
        let (got, want) = if turn % 3 == 2 {
            (iter.next_back(), expected.next_back())
        } else {
            (iter.next(), expected.next())
        };
        assert_eq!(got.map(|(k, v)| (k.number(), v.0)), want.copied());
    }
    tree.prefetch_paths([first, end].into_iter().map(Key::bytes).cycle().take(low as usize % 20));
    let floor = model.range(..=low).next_back().map(|(k, _)| *k);
    assert_eq!(tree.floor(|k: &K| k <= first).map(|(k, _)| k.number()), floor);
    assert_eq!(tree.floor(AfterKey(first)).map(|(k, _)| k.number()), floor);
    let rank = model.range(..low).count();
    assert_eq!(tree.rank(BeforeKey(first)), rank);
    let mut skipping = tree.iter();
    skipping.skip_to(BeforeKey(first));
    assert_eq!(skipping.next().map(|(k, _)| k.number()), model.range(low..).next().map(|(k, _)| *k));
    assert_eq!(tree.nth(rank).map(|(k, _)| k.number()), model.range(low..).next().map(|(k, _)| *k));
    let from_rank = tree.iter().nth(rank).map(|(k, _)| k.number());
    assert_eq!(from_rank, model.range(low..).next().map(|(k, _)| *k));
}

#[derive(Clone, Debug)]
enum Op {
    Insert(u32, u32),
    /// Inserts an entry, and sets the value of its predecessor.
    InsertAndEditPrevious(u32, u32, u32),
    Append(u32),
    Remove(u32),
    /// Removes the entry of this rank, so that removals hit something in a sparse tree.
    RemoveNth(usize),
    RemoveBetween(u32, u32),
    Edit(u32, u32),
    Snapshot,
    CheckRange(u32, u32),
}

fn op(keys: u32) -> impl Strategy<Value = Op> {
    let key = 0..keys;
    prop_oneof![
        8 => (key.clone(), 0..100u32).prop_map(|(k, v)| Op::Insert(k, v)),
        3 => (key.clone(), 0..100u32, 0..100u32).prop_map(|(k, v, w)| Op::InsertAndEditPrevious(k, v, w)),
        3 => (0..100u32).prop_map(Op::Append),
        3 => key.clone().prop_map(Op::Remove),
        6 => any::<usize>().prop_map(Op::RemoveNth),
        1 => (key.clone(), 0..60u32).prop_map(|(k, n)| Op::RemoveBetween(k, k.saturating_add(n))),
        2 => (key.clone(), 0..100u32).prop_map(|(k, v)| Op::Edit(k, v)),
        1 => Just(Op::Snapshot),
        2 => (key.clone(), key).prop_map(|(a, b)| Op::CheckRange(a, b)),
    ]
}

#[test]
fn a_bulk_loaded_tree_matches_the_model() {
    for len in [0, 1, 32, 33, 64, 1024, 1025, 1056, 1057, 33_000] {
        let model: BTreeMap<u32, u32> = (0..len).map(|n| (n * 7, n)).collect();
        let tree =
            Tree::from_sorted(model.iter().map(|(k, v)| (BytesKey::from_number(*k), CountedIfOdd(*v))));
        assert_matches_model(&tree, &model);
        assert_range_matches_model(&tree, &model, len, len * 5);
    }
}

fn run_against_model<K: TestKey>(ops: Vec<Op>, initial_len: u32) {
    let mut model: BTreeMap<u32, u32> = (0..initial_len).map(|n| (n * 7, n)).collect();
    let mut tree: Tree<K, CountedIfOdd> =
        model.iter().map(|(k, v)| (K::from_number(*k), CountedIfOdd(*v))).collect();
    let mut snapshots = Vec::new();
    for op in ops {
        match op {
            Op::Insert(k, v) => {
                assert_eq!(tree.insert(K::from_number(k), CountedIfOdd(v)).map(|v| v.0), model.insert(k, v))
            }
            Op::InsertAndEditPrevious(k, v, w) => {
                let mut edited_key = None;
                let replaced =
                    tree.insert_and_edit_previous(K::from_number(k), CountedIfOdd(v), |before, value| {
                        edited_key = Some(before.number());
                        *value = CountedIfOdd(w);
                    });
                if replaced.is_none() {
                    assert_eq!(edited_key, model.range(..k).next_back().map(|(k, _)| *k));
                    if let Some((_, value)) = model.range_mut(..k).next_back() {
                        *value = w;
                    }
                } else {
                    assert_eq!(edited_key, None);
                }
                assert_eq!(replaced.map(|v| v.0), model.insert(k, v));
            }
            Op::Append(v) => {
                let k = model.last_key_value().map_or(0, |(k, _)| k + 1);
                assert_eq!(tree.insert(K::from_number(k), CountedIfOdd(v)), None);
                model.insert(k, v);
            }
            Op::Remove(k) => assert_eq!(tree.remove(&K::from_number(k)).map(|(_, v)| v.0), model.remove(&k)),
            Op::RemoveNth(n) if !model.is_empty() => {
                let k = *model.keys().nth(n % model.len()).expect("below the length");
                assert_eq!(
                    tree.remove(&K::from_number(k)).map(|(k, v)| (k.number(), v.0)),
                    model.remove_entry(&k)
                );
            }
            Op::RemoveNth(_) => {}
            Op::RemoveBetween(a, b) => {
                let keys: Vec<u32> = model.range(a..b).map(|(k, _)| *k).collect();
                for k in keys {
                    assert_eq!(tree.remove(&K::from_number(k)).map(|(_, v)| v.0), model.remove(&k));
                }
            }
            Op::Edit(k, v) => {
                let before =
                    tree.edit(&K::from_number(k), |value| core::mem::replace(value, CountedIfOdd(v)));
                assert_eq!(before.map(|v| v.0), model.get_mut(&k).map(|value| core::mem::replace(value, v)));
            }
            Op::Snapshot => snapshots.push((tree.clone(), model.clone())),
            Op::CheckRange(a, b) => assert_range_matches_model(&tree, &model, a, b),
        }
        assert_eq!(tree.len(), model.len());
    }
    assert_matches_model(&tree, &model);
    for (tree, model) in snapshots {
        assert_matches_model(&tree, &model);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn a_tree_is_a_map_and_its_clones_never_change(
        initial_len in prop_oneof![Just(0u32), Just(40), Just(1500)],
        ops in proptest::collection::vec(op(3000), 0..600),
    ) {
        run_against_model::<BytesKey>(ops.clone(), initial_len);
        run_against_model::<u32>(ops, initial_len);
    }

    #[test]
    fn a_dense_tree_keeps_its_invariants_while_emptied_and_filled(ops in proptest::collection::vec(op(90), 0..900)) {
        run_against_model::<BytesKey>(ops.clone(), 0);
        run_against_model::<u32>(ops, 0);
    }
}

#[test]
fn an_abbreviated_key_is_eight_zero_padded_bytes_after_the_prefix() {
    let bytes: Vec<u8> = (1..=20).collect();
    for (len, prefix_len) in (0..=20).flat_map(|len| (0..=22).map(move |prefix_len| (len, prefix_len))) {
        let padded = bytes[..len].iter().copied().skip(prefix_len).chain([0; 8]).take(8);
        assert_eq!(
            u64::abbreviate(&bytes[..len], prefix_len),
            padded.fold(0, |abbreviated, byte| abbreviated << 8 | u64::from(byte))
        );
    }
}

#[test]
fn guess_leaf_mostly_succeeds_and_detects_wrong_guesses() {
    let key = |number: u32| BytesKey(format!("/registry/pods/{number:06}").into_bytes(), 0);
    let tree: Tree<BytesKey, ()> = (0..20_000).map(|n| (key(n * 7_919 % 20_000), ())).collect();
    tree.assert_invariants();
    let right = (0..20_000).filter(|n| tree.root.guess_leaf(&AfterKey(&key(*n))).is_some()).count();
    assert!(right > 17_000, "{right} of 20,000");
    // These keys abbreviate like keys in the tree, but have a different prefix.
    let (before, after) =
        (BytesKey(b"/registry/poda/010000".into(), 0), BytesKey(b"/registry/podz/010000".into(), 0));
    assert_eq!(tree.floor(AfterKey(&before)), None);
    assert_eq!(tree.floor(AfterKey(&after)), tree.last());
}

#[test]
fn appending_fills_leaves_completely() {
    let tree: Tree<u32, ()> = (0..10_000).map(|n| (n, ())).collect();
    tree.assert_invariants();
    fn leaves(node: &Node<u32, ()>) -> usize {
        match node {
            Node::Leaf(_) => 1,
            Node::Branch(branch) => branch.children.iter().map(|child| leaves(&child.node)).sum(),
        }
    }
    assert_eq!(leaves(&tree.root), 10_000_usize.div_ceil(FANOUT_MAX));
}

#[test]
fn entries_can_be_removed_from_either_end() {
    for from_front in [true, false] {
        let mut tree: Tree<u32, ()> = (0..5_000).map(|n| (n, ())).collect();
        while let Some((key, ())) = if from_front { tree.first() } else { tree.last() } {
            let key = *key;
            assert_eq!(tree.remove(&key), Some((key, ())));
            if key % 97 == 0 {
                tree.assert_invariants();
            }
        }
        tree.assert_invariants();
        assert!(tree.is_empty());
    }
}

#[test]
fn only_the_first_write_after_a_clone_copies_its_path() {
    let mut tree: Tree<u32, CountedIfOdd> = (0..20_000).map(|n| (n, CountedIfOdd(n))).collect();
    let snapshot = tree.clone();
    let nodes = |tree: &Tree<u32, CountedIfOdd>| {
        fn walk(node: &Arc<Node<u32, CountedIfOdd>>, into: &mut Vec<*const Node<u32, CountedIfOdd>>) {
            into.push(Arc::as_ptr(node));
            if let Node::Branch(branch) = &**node {
                branch.children.iter().for_each(|child| walk(&child.node, into));
            }
        }
        let mut all = Vec::new();
        walk(&tree.root, &mut all);
        all
    };
    let before = nodes(&tree);
    tree.insert(7_000, CountedIfOdd(1));
    let after = nodes(&tree);
    let copied = after.iter().filter(|node| !before.contains(node)).count();
    assert!((2..=4).contains(&copied), "{copied} nodes were copied");
    tree.insert(7_001, CountedIfOdd(1));
    assert_eq!(nodes(&tree), after);
    assert_eq!(snapshot.get(&7_000), Some(&CountedIfOdd(7_000)));
}
