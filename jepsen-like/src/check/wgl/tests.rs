use proptest::{
    collection::vec,
    prelude::*,
    test_runner::{Config, RngSeed},
};

use super::{Call, Options, judge, verify};
use crate::{
    check::{Verdict, ViolationKind},
    model::{
        Model,
        register::{
            RegisterOp::{self, CompareAndSet, Read, Write},
            RegisterRet::{self, Set, Value, Written},
            Registers,
        },
    },
};

type RegisterCall = Call<(u32, RegisterOp), RegisterRet>;

fn on(register: u32, call: u64, ret: u64, op: RegisterOp, answer: RegisterRet) -> RegisterCall {
    Call { call, op: (register, op), answer: Some((ret, answer)) }
}

fn op(call: u64, ret: u64, op: RegisterOp, answer: RegisterRet) -> RegisterCall {
    on(0, call, ret, op, answer)
}

fn lost(call: u64, op: RegisterOp) -> RegisterCall {
    Call { call, op: (0, op), answer: None }
}

const REGISTERS: Registers = Registers(0);

fn budget(budget: u64) -> Options<'static> {
    Options { budget, ..Options::default() }
}

fn is_linearizable(calls: &[RegisterCall]) -> bool {
    let found = judge(&REGISTERS, calls, &budget(100_000));
    match found.verdict {
        Verdict::Ok { stats } => {
            verify(&REGISTERS, calls, &found.orders).expect("a legal history has an order");
            stats.ops == calls.len() as u64
        }
        Verdict::Illegal(violation) => {
            assert_eq!(violation.kind, ViolationKind::NotLinearizable);
            false
        }
        Verdict::Unknown(why) => panic!("{why}"),
    }
}

#[test]
fn one_after_the_other() {
    assert!(is_linearizable(&[]));
    assert!(is_linearizable(&[op(1, 2, Write(5), Written), op(3, 4, Read, Value(5))]));
    assert!(!is_linearizable(&[op(1, 2, Write(5), Written), op(3, 4, Read, Value(0))]));
    assert!(!is_linearizable(&[op(1, 2, Read, Value(5)), op(3, 4, Write(5), Written)]));
}

#[test]
fn at_the_same_time() {
    let write = op(1, 10, Write(5), Written);
    assert!(is_linearizable(&[write.clone(), op(2, 3, Read, Value(5)), op(4, 5, Read, Value(5))]));
    assert!(is_linearizable(&[write.clone(), op(2, 3, Read, Value(0)), op(4, 5, Read, Value(5))]));
    assert!(!is_linearizable(&[write.clone(), op(2, 3, Read, Value(5)), op(4, 5, Read, Value(0))]));
    // The two reads overlap: either order will do.
    assert!(is_linearizable(&[write, op(2, 5, Read, Value(5)), op(4, 6, Read, Value(0))]));
}

#[test]
fn a_lost_write_happens_at_any_time_after_its_call_or_never() {
    let write = lost(3, Write(5));
    assert!(is_linearizable(&[write.clone(), op(4, 5, Read, Value(0))]));
    assert!(is_linearizable(&[write.clone(), op(4, 5, Read, Value(0)), op(6, 7, Read, Value(5))]));
    assert!(!is_linearizable(&[write.clone(), op(4, 5, Read, Value(5)), op(6, 7, Read, Value(0))]));
    assert!(!is_linearizable(&[op(1, 2, Read, Value(5)), write]));
}

#[test]
fn only_one_compare_and_set_wins() {
    let first = op(1, 10, CompareAndSet(0, 1), Set(true));
    assert!(is_linearizable(&[first.clone(), op(2, 9, CompareAndSet(0, 2), Set(false))]));
    assert!(!is_linearizable(&[first, op(2, 9, CompareAndSet(0, 2), Set(true))]));
}

#[test]
fn registers_are_independent() {
    let calls = [
        on(1, 1, 2, Write(5), Written),
        on(2, 3, 4, Read, Value(0)),
        on(1, 5, 6, Read, Value(5)),
        on(2, 7, 8, Read, Value(5)),
    ];
    let Verdict::Illegal(violation) = judge(&REGISTERS, &calls, &budget(1_000)).verdict else {
        panic!("register 2 was never written")
    };
    assert_eq!(violation.ops, [3]);
    assert!(is_linearizable(&calls[..3]));
}

#[test]
fn the_budget_is_kept() {
    let calls: Vec<_> = (0..20).map(|n| op(1, 100, Write(n), Written)).collect();
    let mut calls = calls;
    calls.push(op(200, 201, Read, Value(99)));
    assert!(matches!(judge(&REGISTERS, &calls, &budget(1_000)).verdict, Verdict::Unknown(_)));
}

#[test]
fn a_hard_part_does_not_delay_the_others() {
    let mut calls: Vec<_> = (0..20).map(|n| op(1, 100, Write(n), Written)).collect();
    calls.push(op(200, 201, Read, Value(99)));
    calls.push(on(1, 1, 2, Read, Value(5)));
    let found = judge(&REGISTERS, &calls, &budget(200_000));
    assert_eq!(found.illegal.expect("register 1 was never written").impossible, 21);
}

#[test]
fn a_read_that_lost_an_append_is_reported_and_not_the_append() {
    use crate::model::strings::{StringOp, Strings};
    let call = |at: u64, op, told: Option<&str>| Call {
        call: at,
        op: ("k".to_owned(), op),
        answer: Some((at + 1, told.map(str::to_owned))),
    };
    let calls = [
        call(1, StringOp::Append("x".into()), None),
        call(3, StringOp::Append("y".into()), None),
        call(5, StringOp::Get, Some("xy")),
        call(7, StringOp::Get, Some("x")),
        call(9, StringOp::Append("z".into()), None),
    ];
    let illegal = judge(&Strings, &calls, &Options::default()).illegal.expect("y was there before");
    assert_eq!((illegal.impossible, illegal.smallest), (3, vec![1, 3]));
}

/// Tries every order of every subset that keeps real time.
fn by_brute_force(calls: &[RegisterCall], done: &mut Vec<usize>, state: u64) -> bool {
    let pending = |id: &usize| !done.contains(id);
    if (0..calls.len()).filter(pending).all(|id| calls[id].answer.is_none()) {
        return true;
    }
    for id in (0..calls.len()).filter(pending).collect::<Vec<_>>() {
        let call = &calls[id];
        let is_minimal = (0..calls.len())
            .filter(|other| !done.contains(other))
            .all(|other| calls[other].answer.as_ref().is_none_or(|(ret, _)| *ret >= call.call));
        if !is_minimal {
            continue;
        }
        let ret = call.answer.as_ref().map(|(_, ret)| ret);
        for after in REGISTERS.step(&state, &call.op, ret) {
            done.push(id);
            if by_brute_force(calls, done, after) {
                return true;
            }
            done.pop();
        }
    }
    false
}

fn calls() -> impl Strategy<Value = Vec<RegisterCall>> {
    let one = (0_u64..12, 0_u64..8, 0_u8..6, 0_u64..3, 0_u64..3, 0_u8..5).prop_map(
        |(call, len, kind, a, b, fate)| {
            let (op, ret) = match kind {
                0..=2 => (Read, Value(a)),
                3 | 4 => (Write(a), Written),
                _ => (CompareAndSet(a, b), Set(a == 0)),
            };
            Call { call, op: (0, op), answer: (fate > 0).then_some((call + len, ret)) }
        },
    );
    vec(one, 0..7)
}

proptest! {
    #![proptest_config(Config {
        cases: 1_000,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(20_261_123),
        ..Config::default()
    })]

    #[test]
    fn agrees_with_brute_force(calls in calls()) {
        prop_assert_eq!(is_linearizable(&calls), by_brute_force(&calls, &mut Vec::new(), 0));
    }

    #[test]
    fn reported_reasons_are_true(calls in calls()) {
        let Some(illegal) = judge(&REGISTERS, &calls, &budget(100_000)).illegal else { return Ok(()) };
        let end = calls[illegal.impossible].answer.as_ref().expect("only an answer is impossible").0;
        let known = |until: u64| -> Vec<RegisterCall> {
            let seen = calls.iter().filter(|call| call.call <= until).cloned();
            seen.map(|call| Call { answer: call.answer.filter(|(ret, _)| *ret <= until), ..call }).collect()
        };
        let begun: Vec<RegisterCall> = calls.iter().filter(|call| call.call <= end).cloned().collect();
        prop_assert!(!by_brute_force(&begun, &mut Vec::new(), 0));
        prop_assert!(end == 0 || by_brute_force(&known(end - 1), &mut Vec::new(), 0));

        prop_assert!(illegal.smallest.contains(&illegal.impossible));
        let changes = |call: &RegisterCall| !REGISTERS.is_read(&call.op, call.answer.as_ref().map(|(_, ret)| ret));
        let others = (0..calls.len()).filter(|id| !illegal.smallest.contains(id) && calls[*id].call <= end);
        let free = others.filter(|&id| changes(&calls[id]));
        let free = free.map(|id| Call { call: 0, answer: None, ..calls[id].clone() });
        let kept = illegal.smallest.iter().map(|&id| calls[id].clone());
        prop_assert!(!by_brute_force(&free.chain(kept).collect::<Vec<_>>(), &mut Vec::new(), 0));
    }
}

#[test]
fn wrong_orders_are_rejected() {
    let calls = [
        op(1, 2, Write(5), Written),
        op(3, 4, Read, Value(5)),
        on(1, 3, 4, Read, Value(0)),
        lost(1, Write(7)),
    ];
    let says = |orders: &[&[usize]]| {
        let orders: Vec<Vec<usize>> = orders.iter().map(|order| order.to_vec()).collect();
        verify(&REGISTERS, &calls, &orders).err().unwrap_or_default()
    };
    assert_eq!(says(&[&[0, 1], &[2]]), "");
    assert_eq!(says(&[&[3, 0, 1], &[2]]), "");
    assert_eq!(says(&[&[0, 1]]), "#2 was answered and is not placed");
    assert_eq!(says(&[&[0, 1, 0], &[2]]), "#0 is placed twice");
    assert_eq!(says(&[&[0, 1, 2]]), "#2 does not belong to the part of #0");
    assert_eq!(says(&[&[0], &[1], &[2]]), "#1 cannot answer what it did at its place");
    assert_eq!(says(&[&[0, 3, 1], &[2]]), "#1 cannot answer what it did at its place");
    assert_eq!(says(&[&[0], &[3], &[2]]), "the part of #3 has two orders");
    assert_eq!(says(&[&[1, 0], &[2]]), "#1 cannot answer what it did at its place");
    assert_eq!(says(&[&[0, 9]]), "an order names an operation that is not there");
    let late = [op(1, 2, Write(5), Written), op(3, 4, Write(6), Written)];
    let says = verify(&REGISTERS, &late, &[vec![1, 0]]).expect_err("the first had ended");
    assert_eq!(says, "#0 had ended before another one began that is placed before it");
}

#[test]
fn threads_do_not_change_the_result() {
    // Enough operations for three threads.
    let mut calls: Vec<_> = (0..4_200)
        .flat_map(|n| {
            let register = (n % 100) as u32;
            [
                on(register, 2 * n, 2 * n + 30, Write(n), Written),
                on(register, 2 * n + 31, 2 * n + 35, Read, Value(n)),
            ]
        })
        .collect();
    let alone = judge(&REGISTERS, &calls, &Options::default());
    let together = judge(&REGISTERS, &calls, &Options { threads: 4, ..Options::default() });
    assert_eq!((alone.verdict.is_ok(), alone.orders), (true, together.orders));
    for id in [101, 301] {
        calls[id].answer = Some((100_000, Value(77)));
    }
    let alone = judge(&REGISTERS, &calls, &Options::default());
    let together = judge(&REGISTERS, &calls, &Options { threads: 4, ..Options::default() });
    assert!(alone.illegal.is_some());
    assert_eq!((alone.verdict, alone.illegal), (together.verdict, together.illegal));
}

/// The history of a correct register: every client waits for its response, every operation takes effect in between, and
/// no value is written twice.
fn correct_history(seed: u64) -> Vec<RegisterCall> {
    let mut state = seed;
    let mut rng = |faces: u64| {
        state = state.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(0x1405_7b7e_f767_814f);
        (state >> 33) % faces
    };
    let (mut value, mut calls) = (0, Vec::new());
    let mut free_at = [0_u64; 5];
    for now in (1..=60).map(|n| n * 10) {
        let client = rng(5) as usize;
        // The client's call lies between its last response and this moment.
        let call = free_at[client].max(now - rng(30).min(now)) + 1;
        if call > now {
            continue;
        }
        let ret = now + 1 + rng(30);
        free_at[client] = ret;
        if rng(3) == 0 {
            value = now;
            calls.push(op(call, ret, Write(value), Written));
        } else {
            calls.push(op(call, ret, Read, Value(value)));
        }
    }
    calls
}

#[test]
fn one_changed_read_is_illegal() {
    let mut caught = 0;
    for seed in 0..300 {
        let mut calls = correct_history(seed);
        assert!(is_linearizable(&calls), "{seed}");
        let end = |call: &RegisterCall| call.answer.as_ref().map_or(u64::MAX, |(ret, _)| *ret);
        // A value that was certainly overwritten before the read began.
        let stale = |calls: &[RegisterCall], read: &RegisterCall| {
            let writes = || calls.iter().filter(|call| matches!(call.op.1, Write(_)));
            let is_old =
                |write: &&RegisterCall| writes().any(|next| end(write) < next.call && end(next) < read.call);
            writes().rfind(is_old).map(|write| write.op.1.clone())
        };
        let reads = (0..calls.len()).filter(|&id| calls[id].op.1 == Read);
        let Some((id, Write(old))) = reads.rev().find_map(|id| Some((id, stale(&calls, &calls[id])?))) else {
            continue;
        };
        calls[id].answer = Some((end(&calls[id]), Value(old)));
        let found = judge(&REGISTERS, &calls, &Options::default());
        let illegal = found.illegal.expect("the read value was overwritten before");
        assert!(illegal.smallest.len() <= 4, "{seed}: {:?}", found.verdict);
        caught += 1;
    }
    assert!(caught > 250, "{caught}");
}

#[test]
fn a_stale_read_is_explained() {
    let calls = [op(1, 2, Write(1), Written), op(3, 4, Write(2), Written), op(5, 6, Read, Value(1))];
    let found = judge(&REGISTERS, &calls, &Options { explain: true, ..Options::default() });
    let text = &found.verdict.violation().expect("the read is stale").text;
    assert!(text.starts_with("no order of the operations lets #2 "), "{text}");
    assert!(text.contains("in the longest valid order, the state is 2"), "{text}");
    assert!(text.contains("these operations contradict each other"), "{text}");
}
