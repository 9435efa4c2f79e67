//! Selections, the order of writes, and the choice of the moment. The driver's property `undo` covers the writing.
use crate::{
    Pattern, Selection, Write,
    deletions::{Finder, choose},
    order,
    selection::prefix_range,
    txn,
};
use detcd_core::{SeededBugs, store::Store};

const TERMINATING: &str = r#"{"metadata":{"deletionTimestamp":"2026-12-21T10:15:00Z"}}"#;
/// An envelope with an object whose metadata has an empty field 9.
const TERMINATING_PROTOBUF: &str = "k8s\0\x12\x04\x0a\x02\x4a\0";
const ENCRYPTED: &str = "k8s:enc:aescbc:v1:key:";
const SHOP: &str = "/registry/namespaces/shop";
const PODS: &str = "/registry/pods/shop/";

fn shop() -> Selection {
    Selection {
        namespaces: vec!["shop".into()],
        kubernetes_prefix: "/registry/".into(),
        ..Selection::default()
    }
}

fn everything() -> Selection {
    Selection { patterns: vec![Pattern::prefix(b"")], namespaces: Vec::new(), ..shop() }
}

#[test]
fn a_namespace_has_only_its_own_objects() {
    let contains = |key: &str| shop().contains(format!("/registry/{key}").as_bytes());
    for key in [
        "namespaces/shop",
        "pods/shop/a",
        "services/specs/shop/a",
        "services/endpoints/shop/a",
        "a.io/widgets/shop/a",
    ] {
        assert!(contains(key), "{key}");
    }
    for key in [
        "namespaces/shop2",
        "pods/shop2/a",
        "pods/other/shop",
        "minions/shop",
        "a.io/shop/a",
        "a.io/shop/other/a",
        "a.io/widgets/shop",
        "services/specs/other/shop",
    ] {
        assert!(!contains(key), "{key}");
    }
}

#[test]
fn globs_match_whole_keys() {
    for (glob, key, matches) in [
        ("/a/*/c", "/a/b/c", true),
        ("/a/*/c", "/a/b/b/c", false),
        ("/a/**/c", "/a/b/b/c", true),
        ("/a/?", "/a/bb", false),
        ("/a", "/ab", false),
        (r"/a\*", "/a*", true),
        (r"/a\*", "/ab", false),
        (&"*a".repeat(40), &("a".repeat(200) + "b"), false),
    ] {
        assert_eq!(Pattern::glob(glob.as_bytes()).matches(key.as_bytes()), matches, "{glob} {key}");
    }
}

#[test]
fn an_owner_precedes_its_dependents_and_shares_their_transaction() {
    let mut store = Store::new(SeededBugs::NONE);
    let mut writing = store.begin();
    let objects = [
        ("secrets/shop/s", ""),
        ("deployments/shop/a", ""),
        ("replicasets/shop/a", "deployments/shop/a"),
        ("pods/shop/a", "replicasets/shop/a"),
        ("pods/shop/b", "replicasets/shop/a"),
        ("z.io/databases/shop/b", ""),
        ("configmaps/shop/b", "z.io/databases/shop/b"),
        ("pods/shop/cycle", "pods/shop/cycle"),
        ("namespaces/shop", ""),
    ];
    for (uid, owner) in objects.iter().rev() {
        let value = format!(r#"{{"metadata":{{"uid":"{uid}","ownerReferences":[{{"uid":"{owner}"}}]}}}}"#);
        writing.put(format!("/registry/{uid}").as_bytes(), value.as_bytes(), 0);
    }
    let writes = writing.finish().into_iter().map(|change| Write {
        record: change.record,
        guard: 0,
        depth: 0,
        starts_revision: false,
    });
    let writes = order::owners_first(writes.collect(), &shop());
    let keys: Vec<_> = writes.iter().map(|write| write.record.key().escape_ascii().to_string()).collect();
    assert_eq!(keys, objects.map(|(key, _)| format!("/registry/{key}")));
    assert_eq!([4, 5, 6].map(|keys| txn::batch(&writes, usize::MAX, keys).len()), [1, 5, 5]);
    assert_eq!([1, 2, 3, 4].map(|at| writes[at].starts_revision), [true, false, false, true]);
    assert_eq!(order::stage(&mut writes.clone(), &shop()), [5, 7, 8]);
    assert_eq!(txn::batch(&writes[1..], usize::MAX, 2).len(), 2);
}

/// A history with one revision in 100 ms.
struct History {
    store: Store,
    selection: Selection,
    finder: Finder,
    time: u64,
}

impl History {
    fn new(selection: Selection) -> History {
        History { store: Store::new(SeededBugs::NONE), selection, finder: Finder::default(), time: 0 }
    }

    /// Puts a key or deletes a prefix. Returns the revision before.
    fn write(&mut self, key: &str, value: Option<&str>) -> i64 {
        let before = self.store.keyspace().revision();
        let mut writing = self.store.begin();
        match value {
            Some(value) => drop(writing.put(key.as_bytes(), value.as_bytes(), 0)),
            None => drop(writing.delete_range(&prefix_range(key.as_bytes()))),
        }
        self.time += 100;
        writing.finish().iter().for_each(|change| self.finder.observe(&self.selection, self.time, change));
        before
    }

    fn each(&mut self, prefix: &str, count: usize, value: Option<&str>) -> i64 {
        (0..count).map(|number| self.write(&format!("{prefix}{number:03}"), value)).min().unwrap()
    }

    fn churn(&mut self, prefix: &str) {
        for _ in 0..400 {
            self.each(prefix, 1, None);
            self.each(prefix, 1, Some(""));
        }
    }

    fn chosen(self) -> i64 {
        let deletions = self.finder.finish();
        deletions[choose(&deletions, &self.selection).unwrap()].before
    }
}

#[test]
fn routine_deletions_around_an_incident_do_not_move_it() {
    for is_range in [false, true] {
        let mut history = History::new(everything());
        history.each("/a/", 20, Some(""));
        history.churn("/a/");
        let before = if is_range {
            history.each("/a/", 2, None);
            history.write("/a/", None)
        } else {
            history.each("/a/", 20, None)
        };
        history.churn("/a/");
        assert_eq!(history.chosen(), before);
    }
}

#[test]
fn of_two_similar_deletions_the_last_counts_even_after_its_undo() {
    let mut history = History::new(everything());
    history.each("/a/", 20, Some(""));
    history.write("/a/", None);
    history.each("/a/", 15, Some(""));
    let before = history.write("/a/", None);
    history.each("/a/", 15, Some(""));
    history.churn("/a/");
    assert_eq!(history.chosen(), before);
}

#[test]
fn a_namespace_is_lost_at_its_deletion_timestamp() {
    for (active, terminating) in [("{}", TERMINATING), ("", TERMINATING_PROTOBUF), (ENCRYPTED, ENCRYPTED)] {
        for pods_of_second_life in [0, 20] {
            let mut history = History::new(shop());
            let mut live_and_die = |pods: usize| {
                history.write(SHOP, Some(active));
                // A new label, and a scale-down that is larger than the incident.
                history.write(SHOP, Some(active));
                history.each(PODS, 100 + pods, Some(active));
                history.each(PODS, 100, None);
                let before = history.write(SHOP, Some(terminating));
                history.time += 300_000;
                history.write(PODS, None);
                history.write(SHOP, Some(terminating));
                history.write(SHOP, None);
                before
            };
            let (first, second) = (live_and_die(20), live_and_die(pods_of_second_life));
            history.write(SHOP, Some(active));
            history.churn(PODS);
            assert_eq!(
                history.chosen(),
                if pods_of_second_life == 0 { first } else { second },
                "{terminating}"
            );
        }
    }
}

#[test]
fn an_object_with_a_finalizer_is_lost_at_its_deletion_timestamp() {
    let mut history = History::new(shop());
    history.each(PODS, 5, Some("{}"));
    let before = history.each(PODS, 5, Some(TERMINATING));
    history.time += 3_600_000;
    history.each(PODS, 5, None);
    assert_eq!(history.chosen(), before);
}
