use super::*;
use detcd_core::{SeededBugs, store::Store};
use detcd_proto::etcdserverpb::AlarmMember;
use std::sync::Arc;

fn view(puts: &[(&[u8], &[u8])]) -> View {
    let mut store = Store::new(SeededBugs::NONE);
    for (key, value) in puts {
        let mut write = store.begin();
        write.put(key, value, 0);
        write.finish();
    }
    View {
        keyspace: store.keyspace().clone(),
        leases: Default::default(),
        auth: Default::default(),
        members: Arc::default(),
        removed: Arc::default(),
        alarms: Arc::default(),
        cluster_version: None,
        downgrade: None,
    }
}

fn told(one: &View, other: &View) -> Option<String> {
    difference((one, "m1"), (other, "m3"))
}

#[test]
fn the_first_revision_that_differs_is_named_with_both_changes() {
    let one = view(&[(b"a", b"1"), (b"k3", b"x\0"), (b"b", b"1")]);
    let other = view(&[(b"a", b"1"), (b"k3", b"y"), (b"c", b"1")]);
    assert_eq!(told(&one, &one), None);
    let text = told(&one, &other).expect("they differ");
    assert_eq!(
        text,
        "revision 3 (m1: put \"k3\"=\"x\\u{0}\" version 1 created at 3, m3: put \"k3\"=\"y\" version 1 created at 3)"
    );
    let text = told(&view(&[(b"a", b"1")]), &one).expect("they differ");
    assert!(text.starts_with("revision 3 (m1: nothing, m3: put \"k3\"="), "{text}");
}

#[test]
fn leases_and_alarms_are_named_with_both_values() {
    let one = view(&[]);
    let mut other = one.clone();
    other.leases.grant(7, 5);
    assert_eq!(told(&one, &other).as_deref(), Some("lease 7 (m1: nothing, m3: 5 s, on no key)"));
    let mut other = one.clone();
    other.alarms = Arc::new(vec![AlarmMember { member_id: 10, alarm: AlarmType::Nospace.into() }]);
    assert_eq!(told(&one, &other).as_deref(), Some("alarm NOSPACE of a (m1: nothing, m3: active)"));
}
