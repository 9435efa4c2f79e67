//! Selections, the order of writes, and the choice of the moment. The driver's property `undo` covers the writing.
use crate::{
    LastValues, Pattern, Selection, State, Write,
    deletions::{Deletion, Finder, choose},
    order,
    selection::prefix_range,
};
use detcd_core::{
    ClusterId, Config, Member, MemberId, SeededBugs, View,
    store::{Change, Store},
};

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

/// Schedules `KEY<OWNER<OWNER` for readable objects and `KEY*` for encrypted ones. `;` ends a revision, and `|` is a pause.
fn schedule(objects: &str) -> (String, usize) {
    let mut store = Store::new(SeededBugs::NONE);
    let mut writing = store.begin();
    for object in objects.split(' ') {
        let mut names = object.trim_end_matches('*').split('<');
        let uid = names.next().unwrap();
        let owner = |uid: &str| serde_json::json!({ "uid": uid, "kind": uid.split("s/").next(), "name": uid.rsplit('/').next() });
        let readable = serde_json::json!({ "metadata": { "uid": uid, "ownerReferences": Vec::from_iter(names.map(owner)) } });
        let value = if object.ends_with('*') { ENCRYPTED.to_owned() } else { readable.to_string() };
        writing.put(format!("/registry/{uid}").as_bytes(), value.as_bytes(), 0);
    }
    let write = |change: Change| Write { record: change.record, guard: 0, starts_revision: false };
    let order::Schedule { writes, pauses, contested } =
        order::schedule(writing.finish().into_iter().map(write).collect(), &shop());
    let show = |(at, write): (usize, &Write)| {
        let separator = if pauses.contains(&at) {
            " | "
        } else if write.starts_revision {
            "; "
        } else {
            " "
        };
        format!("{separator}{}", shop().path(write.record.key()).unwrap().name.escape_ascii())
    };
    (writes.iter().enumerate().map(show).collect::<String>().trim().to_owned(), contested)
}

#[test]
fn objects_follow_what_their_controllers_look_for() {
    let app =
        "deployments/n/d replicasets/n/r<deployments/n/d pods/n/p<replicasets/n/r pods/n/q<replicasets/n/r";
    for (objects, expected, contested) in [
        (app, "d r p; q", 3),
        (&format!("{app} namespaces/n configmaps/n/c<namespaces/n"), "d r | p; q | n c", 1),
        ("secrets/n/a secrets/n/b roles/n/c roles/n/d a.io/as/n/e a.io/bs/n/f", "c a; d b; e f", 0),
        ("secrets/n/s* z.io/dbs/n/db roles/n/r<secrets/n/s namespaces/n", "db | s | r | n", 0),
        (
            "persistentvolumes/v persistentvolumeclaims/n/c<statefulsets/n/s statefulsets/n/s namespaces/n",
            "s c | n | v",
            0,
        ),
        ("roles/n/r<a.io/as/n/a<a.io/as/n/b a.io/as/n/a a.io/as/n/b namespaces/n", "a; b r | n", 0),
        ("pods/n/p* replicasets/n/r* deployments/n/d* z.io/dbs/n/db* namespaces/n*", "db | d | r | p | n", 5),
        ("pods/n/a<pods/n/b pods/n/b<pods/n/a pods/n/c<pods/n/c", "c | a | b", 3),
    ] {
        assert_eq!(schedule(objects), (expected.to_owned(), contested), "{objects}");
    }
}

#[test]
fn a_last_value_keeps_the_ttl_of_a_lease_that_is_newer_than_the_incident() {
    let (mut history, selection) = (History::new(everything()), everything());
    history.write("/a", Some(""));
    history.write("/b", Some(""));
    let mut state = State::new(empty_view(), history.write("/a", None));
    let deletion = std::mem::take(&mut history.finder).finish()[0];
    let mut last_values = LastValues::new(&mut state, &selection, &deletion);
    let mut writing = history.store.begin();
    writing.put(b"/b", b"", 7);
    last_values.observe(&writing.finish()[0], Some(3600));
    history.write("/b", None);
    last_values.observe(history.changes.last().unwrap(), None);
    assert_eq!(state.later_ttls, [(7, 3600)].into());
}

fn empty_view() -> View {
    let (name, peer_urls, client_urls) = Default::default();
    let me = Member { id: MemberId(1), name, peer_urls, client_urls, is_learner: false };
    detcd_core::state::State::new(&Config::new(me, ClusterId(1), Vec::new())).view()
}

/// A history with one revision in 100 ms.
struct History {
    store: Store,
    selection: Selection,
    finder: Finder,
    changes: Vec<Change>,
    time: u64,
}

impl History {
    fn new(selection: Selection) -> History {
        History {
            store: Store::new(SeededBugs::NONE),
            selection,
            finder: Finder::default(),
            changes: Vec::new(),
            time: 0,
        }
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
        for change in writing.finish() {
            self.finder.observe(&self.selection, self.time, &change);
            self.changes.push(change);
        }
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

    /// The beginnings of the chosen deletion's rivals.
    fn rivals(self) -> Vec<i64> {
        let mut deletions = self.finder.finish();
        let chosen = deletions.remove(choose(&deletions, &self.selection).unwrap());
        deletions.retain(|other| other.rivals(&chosen));
        deletions.iter().map(|Deletion { before, .. }| *before).collect()
    }

    /// The keys and values that an undo of the chosen deletion wants.
    fn restored(self) -> Vec<(String, String)> {
        let (deletions, keyspace) = (self.finder.finish(), self.store.keyspace());
        let deletion = deletions[choose(&deletions, &self.selection).unwrap()];
        let mut state = State::new(View { keyspace: keyspace.clone(), ..empty_view() }, deletion.before);
        let mut last_values = LastValues::new(&mut state, &self.selection, &deletion);
        self.changes.iter().for_each(|change| last_values.observe(change, None));
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        state.records(&self.selection).map(|record| (text(record.key()), text(record.value()))).collect()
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

#[test]
fn each_key_has_its_last_value_before_its_own_first_deletion() {
    let mut history = History::new(everything());
    history.each("/a/", 20, Some("old"));
    history.each("/b/", 2, Some("old"));
    history.each("/a/", 10, None);
    for key in ["/a/015", "/a/020", "/b/000", "/b/001"] {
        history.write(key, Some("new"));
    }
    history.write("/a/000", Some("a blank successor"));
    history.write("/a/021", Some(r#"{"metadata":{"ownerReferences":[{"uid":"1"}]}}"#));
    history.each("/a/", 22, None);
    history.time += 60_000;
    history.write("/a/created afterwards", Some("new"));
    history.write("/a/created afterwards", None);
    history.write("/b/000", None);
    let keys = (0..21).map(|number| format!("/a/{number:03}")).chain(["/b/000".into(), "/b/001".into()]);
    let value =
        |key: &str| if ["/a/015", "/a/020", "/b/000"].contains(&key) { "new" } else { "old" }.to_owned();
    assert_eq!(history.restored(), Vec::from_iter(keys.map(|key| (key.clone(), value(&key)))));
}

#[test]
fn an_object_has_its_last_value_that_is_known_to_lack_a_deletion_timestamp() {
    let updated = r#"{"spec":2}"#;
    let encrypted = [1, 2, 3].map(|version| format!("{ENCRYPTED}{version}"));
    for ([old, new, terminating], wanted) in
        [(["{}", updated, TERMINATING], updated), (encrypted.each_ref().map(String::as_str), &encrypted[0])]
    {
        let mut history = History::new(shop());
        history.write(SHOP, Some("{}"));
        history.write(PODS, Some(old));
        for (key, value) in [(SHOP, TERMINATING), (PODS, new), (PODS, terminating)] {
            history.write(key, Some(value));
        }
        history.write(PODS, None);
        history.write(SHOP, None);
        assert_eq!(history.restored(), [(SHOP.into(), "{}".into()), (PODS.into(), wanted.to_owned())]);
    }
}

#[test]
fn an_earlier_deletion_is_a_rival_while_its_keys_are_missing() {
    for (is_undone, later_keys, is_rival) in [(false, 20, true), (true, 20, false), (false, 60, false)] {
        let mut history = History::new(everything());
        history.each("/a/", 20, Some(""));
        history.each("/b/", later_keys, Some(""));
        let earlier = history.write("/a/", None);
        history.time += 3_600_000;
        history.each("/a/", if is_undone { 20 } else { 1 }, Some(""));
        history.write("/b/", None);
        assert_eq!(history.rivals(), Vec::from_iter(is_rival.then_some(earlier)));
    }
}

#[test]
fn an_uninstall_shortly_before_the_deletion_of_its_namespace_is_a_rival() {
    for (pause, is_rival) in [(0, true), (300_000, true), (3_600_000, false)] {
        let mut history = History::new(shop());
        history.write(SHOP, Some("{}"));
        history.each(PODS, 50, Some("{}"));
        let uninstall = history.each(PODS, 50, None);
        history.time += pause;
        history.write(SHOP, Some(TERMINATING));
        history.write(SHOP, None);
        assert_eq!(history.rivals(), Vec::from_iter(is_rival.then_some(uninstall)));
    }
}
