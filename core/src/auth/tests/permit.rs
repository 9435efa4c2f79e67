use crate::auth::{Principal, Table};
use crate::{ClientError, KeyRange, Rng, lease};
use alloc::{string::ToString, vec::Vec};
use bytes::Bytes;
use detcd_proto::{
    authpb::{Permission, permission::Type},
    etcdserverpb::{
        Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, request_op::Request,
    },
};

const DENIED: Result<(), ClientError> = Err(ClientError::PermissionDenied);

/// An auth table with authentication enabled and two users: `root`, and `ann` with the roles `r` and `s`.
fn table(grants: &[(&str, Type, &[u8], &[u8])]) -> Table {
    let mut table = Table::default();
    for (user, role) in [("root", "root"), ("ann", "r"), ("ann", "s")] {
        if table.user(user).is_none() {
            table.add_user(user, Bytes::new(), None).unwrap();
        }
        table.add_role(role).unwrap();
        table.grant_role(user, role).unwrap();
    }
    for (role, kind, key, range_end) in grants {
        let key = Bytes::copy_from_slice(key);
        let range_end = Bytes::copy_from_slice(range_end);
        let permission = Permission { perm_type: (*kind).into(), key, range_end };
        table.grant_permission(role, Some(permission)).unwrap();
    }
    table.enable().unwrap();
    table
}

fn principal(table: &Table, name: &str) -> Principal {
    Principal { name: name.to_string(), revision: table.revision() }
}

fn check_read(table: &Table, name: &str, key: &[u8], range_end: &[u8]) -> Result<(), ClientError> {
    let (key, range_end) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(range_end));
    table.permit_read(&principal(table, name), &key, &range_end)
}

#[test]
fn adjacent_permissions_of_several_roles_cover_a_range() {
    let table = table(&[
        ("r", Type::Read, b"a", b"c"),
        ("s", Type::Readwrite, b"c", b"e"),
        ("r", Type::Read, b"f", b""),
        ("s", Type::Read, b"f\0", b"g"),
        ("r", Type::Write, b"e", b"f"),
        ("s", Type::Read, b"x", b"\0"),
    ]);
    for (key, range_end) in [
        (&b"a"[..], &b""[..]),
        (b"a", b"e"),
        (b"b", b"d"),
        (b"f", b"g"),
        (b"f\0", b""),
        (b"x", b"\0"),
        (b"zz", b""),
        (b"y", b"z"),
        // An empty interval is covered if both ends are in one permission.
        (b"z", b"y"),
    ] {
        assert_eq!(check_read(&table, "ann", key, range_end), Ok(()), "{key:?} to {range_end:?}");
    }
    for (key, range_end) in [
        (&b"e"[..], &b""[..]),
        (b"a", b"e\0"),
        (b"d", b"g"),
        (b"`", b"b"),
        (b"w", b"\0"),
        (b"a", b"\0"),
        (b"g", b""),
        (b"f", b"h"),
        (b"f", b"b"),
    ] {
        assert_eq!(check_read(&table, "ann", key, range_end), DENIED, "{key:?} to {range_end:?}");
    }
}

#[test]
fn a_range_is_covered_if_every_key_in_it_is() {
    const KEYS: [&[u8]; 8] = [b"a", b"a\0", b"b", b"c", b"c\0", b"d", b"e", b"f"];
    const ENDS: [&[u8]; 9] = [b"", b"\0", b"a\0", b"b", b"c", b"c\0", b"d", b"e", b"g"];
    // Probe keys that distinguish any two intervals built from `KEYS` and `ENDS`.
    let mut probes: Vec<Vec<u8>> = Vec::new();
    for key in KEYS.iter().chain(&ENDS[2..]) {
        for suffix in [&b""[..], b"\0", b"\0\0", b"z"] {
            probes.push([key, suffix].concat());
        }
    }
    probes.push(b"zz".to_vec());
    let mut rng = Rng::from_seed(3);
    for _ in 0..4000 {
        let mut grants = Vec::new();
        for _ in 0..rng.below(5) {
            let (key, end) = (KEYS[rng.below(8) as usize], ENDS[rng.below(9) as usize]);
            if !KeyRange::new(Bytes::from_static(key), Bytes::from_static(end)).is_empty() {
                grants.push((if rng.below(2) == 0 { "r" } else { "s" }, Type::Read, key, end));
            }
        }
        let table = table(&grants);
        let (key, end) = (KEYS[rng.below(8) as usize], ENDS[rng.below(9) as usize]);
        let requested_range = KeyRange::new(Bytes::from_static(key), Bytes::from_static(end));
        if requested_range.is_empty() {
            continue;
        }
        let is_granted = |probe: &[u8]| {
            grants.iter().any(|(_, _, key, end)| {
                KeyRange::new(Bytes::from_static(key), Bytes::from_static(end)).contains(probe)
            })
        };
        let is_open_at_the_end = end != b"\0" || grants.iter().any(|(_, _, _, end)| *end == b"\0");
        let covered = is_open_at_the_end
            && probes.iter().all(|probe| !requested_range.contains(probe) || is_granted(probe));
        assert_eq!(check_read(&table, "ann", key, end).is_ok(), covered, "{requested_range:?} by {grants:?}");
    }
}

#[test]
fn the_user_is_checked_before_its_permissions() {
    let mut table = table(&[("r", Type::Readwrite, b"a", b"\0")]);
    let key = Bytes::from_static(b"a");
    let anonymous = Principal::default();
    assert_eq!(table.permit_read(&anonymous, &key, &Bytes::new()), Err(ClientError::UserEmpty));
    assert_eq!(table.permit_admin(&anonymous), Err(ClientError::UserEmpty));
    assert_eq!(check_read(&table, "gone", b"a", b""), DENIED);
    assert_eq!(table.permit_admin(&principal(&table, "gone")), Err(ClientError::UserNotFound));
    assert_eq!(table.permit_admin(&principal(&table, "ann")), DENIED);
    let (old, old_root) = (principal(&table, "ann"), principal(&table, "root"));
    table.add_role("another").unwrap();
    assert_eq!(table.permit_read(&old, &key, &Bytes::new()), Err(ClientError::AuthOldRevision));
    assert_eq!(table.permit_admin(&old_root), Ok(()), "root's requests need no current revision");
    let later = Principal { revision: table.revision() + 1, ..principal(&table, "ann") };
    assert_eq!(table.permit_read(&later, &key, &Bytes::new()), Ok(()));
    for other in [&old, &later] {
        assert_eq!(table.require_current_revision(other), Err(ClientError::AuthOldRevision));
    }
    assert_eq!(
        (
            table.require_current_revision(&anonymous),
            table.require_current_revision(&principal(&table, "ann"))
        ),
        (Ok(()), Ok(()))
    );
    assert_eq!(check_read(&table, "root", b"", b"\0"), Ok(()));
    table.disable();
    assert_eq!(table.require_current_revision(&later), Ok(()));
    assert_eq!(table.permit_read(&anonymous, &key, &Bytes::new()), Ok(()));
    assert_eq!((table.permit_admin(&anonymous), table.require_authenticated(&anonymous)), (Ok(()), Ok(())));
}

#[test]
fn users_may_list_their_own_roles() {
    let table = table(&[]);
    let ann = principal(&table, "ann");
    assert_eq!(table.permit_user_get(&ann, "ann"), Ok(()));
    assert_eq!(table.permit_user_get(&ann, "root"), DENIED);
    assert_eq!(table.permit_role_get(&ann, "s"), Ok(()));
    assert_eq!(table.permit_role_get(&ann, "root"), DENIED);
    assert_eq!(table.permit_role_get(&Principal::default(), "s"), Err(ClientError::UserEmpty));
    assert_eq!(table.permit_user_get(&principal(&table, "root"), "ann"), Ok(()));
}

#[test]
fn previous_values_need_permission_to_read() {
    let table = table(&[("r", Type::Write, b"a", b"c"), ("s", Type::Read, b"b", b"")]);
    let (ann, leases) = (principal(&table, "ann"), lease::Table::new());
    let put = |key: &'static [u8], prev_kv| PutRequest { key: key.into(), prev_kv, ..Default::default() };
    assert_eq!(table.permit_put(&ann, &leases, &put(b"a", false)), Ok(()));
    assert_eq!(table.permit_put(&ann, &leases, &put(b"a", true)), DENIED);
    assert_eq!(table.permit_put(&ann, &leases, &put(b"b", true)), Ok(()));
    let delete = |prev_kv| DeleteRangeRequest { key: "a".into(), range_end: "c".into(), prev_kv };
    assert_eq!(table.permit_delete_range(&ann, &delete(false)), Ok(()));
    assert_eq!(table.permit_delete_range(&ann, &delete(true)), DENIED);
}

#[test]
fn a_transaction_is_checked_in_both_branches_at_any_depth() {
    let table = table(&[("r", Type::Write, b"w", b""), ("s", Type::Read, b"r", b"")]);
    let (ann, mut leases) = (principal(&table, "ann"), lease::Table::new());
    leases.grant(7, 10);
    leases.attach(7, b"foreign");
    let op = |request| RequestOp { request: Some(request) };
    let range =
        |key: &'static str| op(Request::RequestRange(RangeRequest { key: key.into(), ..Default::default() }));
    let put = |key: &'static str, lease, prev_kv| {
        op(Request::RequestPut(PutRequest { key: key.into(), lease, prev_kv, ..Default::default() }))
    };
    let nested = |txn| op(Request::RequestTxn(txn));
    let compare = |key: &'static str| Compare { key: key.into(), ..Default::default() };
    let permitted_txn = TxnRequest {
        compare: [compare("r")].into(),
        success: [put("w", 0, false), range("r")].into(),
        failure: [nested(TxnRequest { success: [range("r")].into(), ..Default::default() })].into(),
    };
    assert_eq!(table.permit_txn(&ann, &leases, &permitted_txn), Ok(()));
    let mut denied_txns = Vec::new();
    denied_txns.push(TxnRequest { compare: [compare("w")].into(), ..Default::default() });
    for op in [range("w"), put("r", 0, false), put("w", 0, true), put("w", 7, false)] {
        let then = TxnRequest { success: [op.clone()].into(), ..Default::default() };
        let otherwise = TxnRequest { failure: [op].into(), ..Default::default() };
        denied_txns.push(TxnRequest { failure: [nested(otherwise.clone())].into(), ..Default::default() });
        denied_txns.extend([then, otherwise]);
    }
    for txn in denied_txns {
        assert_eq!(table.permit_txn(&ann, &leases, &txn), DENIED, "{txn:?}");
        assert_eq!(table.permit_txn(&principal(&table, "root"), &leases, &txn), Ok(()));
    }
}

#[test]
fn a_lease_needs_the_permissions_of_its_keys() {
    let table = table(&[("r", Type::Write, b"w", b""), ("s", Type::Read, b"r", b"")]);
    let (ann, mut leases) = (principal(&table, "ann"), lease::Table::new());
    for (id, key) in [(1, "w"), (2, "r")] {
        leases.grant(id, 10);
        leases.attach(id, key.as_bytes());
    }
    let put = |lease| PutRequest { key: "w".into(), lease, ..Default::default() };
    for (id, change, keys) in [(1, Ok(()), DENIED), (2, DENIED, Ok(()))] {
        assert_eq!(table.permit_lease_change(&ann, &leases, id), change);
        assert_eq!(table.permit_put(&ann, &leases, &put(id)), change);
        assert_eq!(table.permit_lease_keys(&ann, leases.get(id).unwrap().keys()), keys);
        assert_eq!(table.permit_lease_change(&principal(&table, "root"), &leases, id), Ok(()));
    }
    assert_eq!(table.permit_lease_change(&ann, &leases, 3), Ok(()), "the lease does not exist");
}

#[test]
fn checking_a_lease_by_intervals_equals_checking_each_key() {
    let mut rng = Rng::from_seed(7);
    let mut key = || -> Vec<u8> {
        (0..1 + rng.below(2)).map(|_| [0, b'a', b'b', b'c'][rng.below(4) as usize]).collect()
    };
    let mut verdicts = [0; 2];
    for _ in 0..2000 {
        let bounds: Vec<_> = (0..4).map(|nth| (key(), if nth == 0 { Vec::new() } else { key() })).collect();
        let bounds = bounds.iter().filter(|(key, end)| end.is_empty() || end == &[0] || key < end);
        let grants: Vec<_> = bounds
            .zip(["r", "s"].iter().cycle())
            .map(|((key, end), role)| (*role, Type::Readwrite, &key[..], &end[..]))
            .collect();
        let (table, mut leases) = (table(&grants), lease::Table::new());
        leases.grant(1, 10);
        (0..4).for_each(|_| assert!(leases.attach(1, &key())));
        let (ann, lease) = (principal(&table, "ann"), leases.get(1).unwrap());
        let expected = table.permit_lease_keys(&ann, lease.keys());
        assert_eq!(table.permit_lease_read(&ann, lease), expected, "{grants:?} {lease:?}");
        assert_eq!(table.permit_lease_change(&ann, &leases, 1), expected);
        verdicts[usize::from(expected.is_ok())] += 1;
    }
    assert!(verdicts.iter().all(|count| *count > 100), "{verdicts:?}");
}
