//! A B+tree grows to three levels and shrinks to nothing, beside a sorted list.
use bytes::Bytes;
use detcd_core::store::tree::{Counted, Tree};
use detcd_testkit::property::{Context, same};

#[derive(Clone, Copy, Debug, PartialEq)]
struct IsLive(bool);

impl Counted for IsLive {
    fn is_counted(&self) -> bool {
        self.0
    }
}

pub fn play(Context { rng, .. }: &mut Context) -> Result<(), String> {
    let count = 1_030 + rng.index(500);
    let key =
        |number: usize| Bytes::from(format!("{:02}/{}{number:04}", number / 90, "-".repeat(number / 90)));
    let mut model = Vec::from_iter((0..count).map(|number| (key(number), IsLive(rng.coin()))));
    let stride = *rng.pick(&[1, count - 1, 7_919]);
    let mut tree = Tree::from_iter((0..count).map(|nth| model[nth * stride % count].clone()));
    // The memory estimate presumes full leaves after appends, and otherwise half-full leaves with little spare capacity.
    let (leaves, len_min) = (tree.assert_invariants(), if stride == 1 { 32 } else { 16 });
    ensure!(
        leaves.iter().rev().skip(1).all(|&(len, capacity)| len >= len_min && capacity <= len + 4),
        "sparse leaves: {leaves:?}"
    );
    let (old_tree, old_model) = (tree.clone(), model.clone());
    while !model.is_empty() {
        let at = rng.index(model.len());
        let (key, value) = (model[at].0.clone(), IsLive(rng.coin()));
        let upto = |other: &Bytes| *other <= key;
        same("the entry at a rank", tree.nth(at), Some((&key, &model[at].1)))?;
        let old = std::mem::replace(&mut model[at].1, value);
        let replaced = if rng.coin() {
            tree.insert(key.clone(), value)
        } else {
            tree.edit(&key, |old| std::mem::replace(old, value))
        };
        same("a replaced value and its rank", (replaced, tree.rank(upto)), (Some(old), at + 1))?;
        let removed = rng.index(30);
        tree.remove_before(upto, removed);
        model.drain((at + 1).saturating_sub(removed)..at + 1);
        if rng.permille(80) {
            compare(&tree, &model)?;
        }
    }
    compare(&tree, &model).and(compare(&old_tree, &old_model))
}

fn compare(tree: &Tree<Bytes, IsLive>, model: &[(Bytes, IsLive)]) -> Result<(), String> {
    let (leaves, entries) = (tree.assert_invariants(), model.iter().map(|(key, value)| (key, value)));
    ensure!(
        leaves.iter().all(|&(len, capacity)| capacity <= len + 12),
        "leaves keep their capacity: {leaves:?}"
    );
    let live = tree.range_counted(|_: &Bytes| false, |_: &Bytes| true);
    ensure!(
        tree.iter().eq(entries.clone()) && live.rev().eq(entries.rev().filter(|(_, value)| value.0)),
        "a tree differs from its model"
    );
    Ok(())
}
