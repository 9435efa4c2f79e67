//! Small random histories of registers, compared with a search through all orders.

use crate::check::txn::{
    Access, Consistency, Fate, Isolation, Level, Proof, Txn, Writers, check, facts::Facts, graph::Graph,
    judge, order, registers, strict,
};
use crate::formats::Value::{self, Int, Nil};

struct Rng(u64);

impl Rng {
    fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) % end
    }
}

const KEYS: u64 = 2;

/// Generates partly overlapping transactions. A read returns a written value, nil, or a value that was never written.
fn history(rng: &mut Rng) -> Vec<Txn> {
    let count = 2 + rng.below(5);
    let length = 1 + rng.below(12);
    let mut written = 0;
    let mut txns: Vec<Txn> = (0..count)
        .map(|_| {
            let call = 4 * rng.below(16) + 1;
            let accesses = (0..1 + rng.below(3)).map(|_| {
                let key = Int(rng.below(KEYS) as i64);
                if rng.below(2) == 0 {
                    written += 1;
                    Access::Write(key, Int(written))
                } else {
                    Access::Read(key, Nil)
                }
            });
            let accesses = accesses.collect();
            let fate = match rng.below(8) {
                0 => Fate::Unknown,
                1 if rng.below(3) == 0 => Fate::Aborted,
                _ => Fate::Committed,
            };
            Txn { call, ret: Some(call + 2 + 4 * rng.below(length)), fate, accesses }
        })
        .collect();
    let keys: Vec<(Value, Value)> = txns
        .iter()
        .flat_map(|txn| &txn.accesses)
        .filter_map(|access| match access {
            Access::Write(key, value) => Some((key.clone(), value.clone())),
            _ => None,
        })
        .collect();
    let is_wild = rng.below(20) == 0;
    for txn in &mut txns {
        if txn.fate == Fate::Unknown {
            txn.ret = None;
        }
        if txn.fate != Fate::Committed {
            txn.accesses.retain(|access| matches!(access, Access::Write(..)));
        }
        let mut own: Vec<(Value, Value)> = Vec::new();
        for access in &mut txn.accesses {
            match access {
                Access::Write(key, value) => own.push((key.clone(), value.clone())),
                Access::Read(key, value) => {
                    let known = own.iter().rfind(|(other, _)| other == key);
                    let of_key: Vec<&Value> =
                        keys.iter().filter(|(other, _)| other == key).map(|(_, value)| value).collect();
                    let n = rng.below(of_key.len() as u64 + 1) as usize;
                    *value = match known {
                        Some((_, known)) => known.clone(),
                        None if is_wild => Int(99),
                        None => of_key.get(n).map_or(Nil, |value| (*value).clone()),
                    };
                    own.push((key.clone(), value.clone()));
                }
                Access::Append(..) | Access::List(..) => {}
            }
        }
    }
    txns
}

/// Whether some order of the transactions explains all reads. Those of unknown outcome may be left out.
fn is_possible(txns: &[Txn], is_strict: bool, done: u32, store: &[Value; KEYS as usize]) -> bool {
    let is_open = |id: usize| done >> id & 1 == 0 && txns[id].fate != Fate::Aborted;
    if !(0..txns.len()).any(|id| is_open(id) && txns[id].fate == Fate::Committed) {
        return true;
    }
    (0..txns.len()).filter(|&id| is_open(id)).any(|id| {
        let must_wait = |other: usize| {
            other != id
                && is_open(other)
                && txns[other].fate == Fate::Committed
                && txns[other].ret.is_some_and(|ret| ret < txns[id].call)
        };
        if is_strict && (0..txns.len()).any(must_wait) {
            return false;
        }
        let mut after = store.clone();
        let fits = txns[id].accesses.iter().all(|access| {
            let (Access::Write(Int(key), value) | Access::Read(Int(key), value)) = access else {
                return false;
            };
            let held = &mut after[*key as usize];
            if matches!(access, Access::Write(..)) {
                *held = value.clone();
            }
            held == value
        });
        fits && is_possible(txns, is_strict, done | 1 << id, &after)
    })
}

#[test]
fn the_checker_agrees_with_a_search_through_all_orders() {
    const HISTORIES: u64 = 6_000;
    let mut rng = Rng(0x2545_f491_4f6c_dd1d);
    let mut legal = 0;
    for n in 0..HISTORIES {
        let txns = history(&mut rng);
        for (level, is_strict) in [(Level::StrictSerializable, true), (Level::Serializable, false)] {
            let expected = is_possible(&txns, is_strict, 0, &[Nil, Nil]);
            assert_eq!(check(&txns, level).is_ok(), expected, "{n} {}: {txns:#?}", level.name());
            legal += u64::from(expected);
        }
    }
    // Both verdicts are common enough for the comparison to mean something.
    assert!((HISTORIES / 4..HISTORIES * 7 / 4).contains(&legal), "{legal} of {} are legal", 2 * HISTORIES);
}

/// Whether some order of snapshots and commits explains all reads. `begun` and `done` are sets of transactions.
fn has_snapshots(
    txns: &[Txn],
    precedes: &dyn Fn(usize, usize) -> bool,
    begun: u32,
    done: u32,
    store: &[Value; KEYS as usize],
) -> bool {
    let open = || (0..txns.len()).filter(|&id| done >> id & 1 == 0 && txns[id].fate != Fate::Aborted);
    let written = |id: usize| {
        txns[id].accesses.iter().filter(|access| matches!(access, Access::Write(..))).map(Access::key)
    };
    let can_step = |id: usize| {
        let (mut after, mut fits) = (store.clone(), true);
        for access in &txns[id].accesses {
            match access {
                Access::Write(Int(key), value) => after[*key as usize] = value.clone(),
                Access::Read(Int(key), value) => fits &= after[*key as usize] == *value,
                _ => unreachable!(),
            }
        }
        if begun >> id & 1 == 1 {
            return has_snapshots(txns, precedes, begun, done | 1 << id, &after);
        }
        let blocks = |other: usize| {
            txns[other].fate == Fate::Committed && precedes(other, id)
                || begun >> other & 1 == 1 && written(other).any(|key| written(id).any(|own| own == key))
        };
        let done = done | u32::from(written(id).next().is_none()) << id;
        fits && !open().any(blocks) && has_snapshots(txns, precedes, begun | 1 << id, done, store)
    };
    open().all(|id| txns[id].fate != Fate::Committed) || open().any(can_step)
}

#[test]
fn snapshot_isolation_agrees_with_a_search_through_all_orders() {
    let mut rng = Rng(0x2545_f491_4f6c_dd1d);
    let processes = [&Int(0), &Int(1), &Int(2)].repeat(2);
    let mut only_snapshots = 0;
    for _ in 0..4_000 {
        let txns = history(&mut rng);
        for prefix in ["", "strong-session-", "strong-"] {
            let precedes = |first: usize, second: usize| match prefix {
                "" => false,
                "strong-" => txns[first].ret.is_some_and(|ret| ret < txns[second].call),
                _ => first < second && processes[first] == processes[second],
            };
            let legal =
                ["serializable", "snapshot-isolation", "read-committed", "read-uncommitted"].map(|name| {
                    judge(&txns, &processes, Consistency::named(&format!("{prefix}{name}")).unwrap())
                        .0
                        .is_ok()
                });
            assert_eq!(legal[1], has_snapshots(&txns, &precedes, 0, 0, &[Nil, Nil]), "{prefix}: {txns:?}");
            assert!(legal.is_sorted(), "{prefix}: {legal:?} {txns:?}");
            only_snapshots += usize::from(legal[1] && !legal[0]);
        }
    }
    assert!(only_snapshots > 10, "{only_snapshots}");
}

/// Whether some commit order, with a set of visible predecessors for each transaction, explains all reads. With
/// `is_parallel_snapshot`, visibility is transitive and includes all earlier writers of the transaction's keys.
fn has_views(txns: &[Txn], is_parallel_snapshot: bool, order: &[(usize, u32)]) -> bool {
    let done = order.iter().fold(0, |done, (id, _)| done | 1 << id);
    let open = || (0..txns.len()).filter(|&id| done >> id & 1 == 0 && txns[id].fate != Fate::Aborted);
    let writes = |id: usize| txns[id].accesses.iter().filter(|access| matches!(access, Access::Write(..)));
    let fits = |id: usize, view: u32| {
        let is_closed = order.iter().all(|&(other, seen)| match view >> other & 1 {
            1 => seen & !view == 0,
            _ => !writes(other).any(|theirs| writes(id).any(|own| own.key() == theirs.key())),
        });
        let visible = order.iter().filter(|(other, _)| view >> other & 1 == 1).flat_map(|it| writes(it.0));
        let mut store = [&Nil; KEYS as usize];
        (is_closed || !is_parallel_snapshot)
            && visible.chain(&txns[id].accesses).all(|access| match access {
                Access::Write(Int(key), value) => {
                    store[*key as usize] = value;
                    true
                }
                Access::Read(Int(key), value) => store[*key as usize] == value,
                _ => unreachable!(),
            })
    };
    // The least view puts the fewest demands on later transactions.
    let can_step = |id| {
        let view = (0..=done).find(|view| view & !done == 0 && fits(id, *view));
        view.is_some_and(|view| has_views(txns, is_parallel_snapshot, &[order, &[(id, view)]].concat()))
    };
    open().all(|id| txns[id].fate != Fate::Committed) || open().any(can_step)
}

#[test]
fn atomic_visibility_agrees_with_a_search_through_all_views() {
    let mut rng = Rng(0x2545_f491_4f6c_dd1d);
    let mut strongest = [0; 6];
    for _ in 0..6_000 {
        let txns = history(&mut rng);
        let names = [
            "snapshot-isolation",
            "consistent-view",
            "read-atomic",
            "monotonic-atomic-view",
            "read-committed",
        ];
        let proofs = names.map(|name| judge(&txns, &[], Consistency::named(name).unwrap()).1);
        let legal = proofs.map(|proof| proof.is_some());
        assert!(legal.is_sorted(), "{legal:?} {txns:?}");
        assert_eq!(legal[2], has_views(&txns, false, &[]), "{txns:?}");
        assert!(legal[1] == has_views(&txns, true, &[]) || proofs[1] == Some(Proof::CyclesOnly), "{txns:?}");
        strongest[legal.partition_point(|is_legal| !is_legal)] += 1;
    }
    assert!(!strongest.contains(&0), "each model must differ from its neighbours: {strongest:?}");
}

/// The history of a correct store with six concurrent transactions.
fn long_history(rng: &mut Rng, len: u64) -> Vec<Txn> {
    const CLIENTS: u64 = 6;
    let mut store: Vec<Value> = vec![Nil; 3];
    let mut open: Vec<Option<Txn>> = vec![None; CLIENTS as usize];
    let (mut txns, mut written) = (Vec::new(), 0);
    for now in 1.. {
        if txns.len() as u64 == len {
            break;
        }
        let client = &mut open[rng.below(CLIENTS) as usize];
        let Some(mut txn) = client.take() else {
            let accesses = (0..1 + rng.below(4)).map(|_| {
                let key = Int(rng.below(3) as i64);
                written += 1;
                if rng.below(2) == 0 { Access::Write(key, Int(written)) } else { Access::Read(key, Nil) }
            });
            *client = Some(Txn { call: now, ret: None, fate: Fate::Unknown, accesses: accesses.collect() });
            continue;
        };
        // A transaction first takes effect and is then answered, or never.
        if txn.fate == Fate::Unknown {
            for access in &mut txn.accesses {
                let (Access::Write(Int(key), value) | Access::Read(Int(key), value)) = access else {
                    continue;
                };
                let (key, value) = (*key as usize, value);
                if *value == Nil { value.clone_from(&store[key]) } else { store[key] = value.clone() }
            }
            txn.fate = Fate::Committed;
            *client = Some(txn);
        } else if rng.below(50) == 0 {
            txns.push(lost(txn));
        } else {
            txns.push(Txn { ret: Some(now), ..txn });
        }
    }
    txns.extend(open.into_iter().flatten().map(lost));
    txns
}

/// Drops the transaction's response, which makes its outcome and its reads unknown.
fn lost(mut txn: Txn) -> Txn {
    txn.accesses.retain(|access| matches!(access, Access::Write(..)));
    Txn { fate: Fate::Unknown, ..txn }
}

#[test]
fn long_correct_histories_are_legal() {
    let mut rng = Rng(0x9e37_79b9_7f4a_7c15);
    let mut undecided = 0;
    for n in 0..40 {
        let txns = long_history(&mut rng, 300);
        let writers = Writers::of(&txns, Isolation::Serializable).expect("each value is written once");
        let mut graph = Graph::new(txns.len());
        registers::infer(&txns, &writers, &mut graph).unwrap();
        graph.add_real_time(&txns);
        let facts = Facts::of(&txns, &writers, &graph).expect("registers are read");
        assert!(strict::infer(&facts, &mut graph).is_none(), "{n}");
        match order::search(&facts, &graph) {
            order::SearchResult::Order => {}
            order::SearchResult::Unknown => undecided += 1,
            order::SearchResult::NoOrder(ops) => panic!("{n}: {ops:?}"),
        }
    }
    assert_eq!(undecided, 0);
}
