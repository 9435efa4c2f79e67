use super::*;
use detcd_core::{ClusterId, Config, Member, MemberId, SeededBugs, state};
use detcd_proto::raftpb::Entry;
use detcd_proto::{
    Message as _,
    etcdserverpb::{
        CompactionRequest, DeleteRangeRequest, InternalRaftRequest, LeaseGrantRequest, PutRequest,
    },
};

fn entry(request: InternalRaftRequest) -> Entry {
    Entry { data: Some(request.encode_to_vec().into()), ..Entry::default() }
}

fn put(key: &str, value: &str, lease: i64) -> Entry {
    let put = PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        lease,
        ..Default::default()
    };
    entry(InternalRaftRequest { put: Some(put), ..Default::default() })
}

/// Twelve keys, of which some were deleted, and a compaction.
fn entries() -> Vec<Entry> {
    let grant = LeaseGrantRequest { id: 5, ttl: 60 };
    let mut entries = vec![entry(InternalRaftRequest { lease_grant: Some(grant), ..Default::default() })];
    entries.extend((0..12).map(|n| put(&format!("k{n:02}"), "v", if n < 2 { 5 } else { 0 })));
    let delete = |key: &'static str| {
        let delete = DeleteRangeRequest { key: key.into(), ..Default::default() };
        entry(InternalRaftRequest { delete_range: Some(delete), ..Default::default() })
    };
    entries.extend([delete("k03"), put("k04", "w", 0), delete("k05")]);
    let compaction = CompactionRequest { revision: 8, physical: false };
    entries.push(entry(InternalRaftRequest { compaction: Some(compaction), ..Default::default() }));
    entries
}

fn member(bugs: SeededBugs, entries: &[Entry]) -> View {
    let me = Member {
        id: MemberId(1),
        name: "m1".into(),
        peer_urls: vec!["http://m1:2380".into()],
        client_urls: Vec::new(),
        is_learner: false,
    };
    let mut state = state::State::new(&Config { bugs, ..Config::new(me, ClusterId(1), Vec::new()) });
    for entry in entries {
        state.apply(entry, &mut Vec::new());
    }
    state.view()
}

fn model(entries: &[Entry]) -> Model {
    let mut model = Model::new(1);
    entries.iter().for_each(|entry| model.apply(entry).expect("there are no users"));
    model
}

fn difference(model: &Model, view: &View) -> String {
    compare_view(model, view).map_or_else(|difference| difference.to_string(), |()| String::new())
}

#[test]
fn a_member_and_its_snapshot_equal_the_model() {
    let (entries, position) = (entries(), LogPosition { index: 17, ..LogPosition::default() });
    let (view, model) = (member(SeededBugs::NONE, &entries), model(&entries));
    assert_eq!(compare_view(&model, &view), Ok(()));
    let file = stored(&view, &position);
    assert_eq!(compare_file(&model, 17, file.as_deref()), Ok(()));

    let mut other = file.expect("a file of our own");
    other.rows[3].1.pair.value = "x".into();
    let found = compare_file(&model, 17, Some(&other)).expect_err("one value differs").to_string();
    assert_eq!(
        found,
        "key \"k03\" at revision 5.0 is \"x\" (created 5, changed 5, version 1, lease 0), and \"v\" (created 5, \
         changed 5, version 1, lease 0) in the reference model"
    );
    other.rows.remove(3);
    let found = compare_file(&model, 17, Some(&other)).expect_err("one row is missing").to_string();
    assert!(found.starts_with("key \"k03\" at revision 5.0 is missing, and \"v\""), "{found}");
}

#[test]
fn the_first_difference_is_told() {
    let entries = entries();
    let view = member(SeededBugs::NONE, &entries);
    let mut other = entries.clone();
    other[2] = put("k01", "w", 0);
    let found = difference(&model(&other), &view);
    assert_eq!(
        found,
        "key \"k01\" at revision 8 is \"v\" (created 3, changed 3, version 1, lease 5), and \"w\" (created 3, changed 3, \
         version 1, lease 0) in the reference model"
    );
    let found = difference(&model(&entries[1..]), &view);
    assert!(found.starts_with("the revision is 16, and 14"), "{found}");
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn bugs_of_all_members_are_noticed() {
    use detcd_core::SeededBug;

    let entries = entries();
    let with = |bug| difference(&model(&entries), &member(SeededBugs::only(bug), &entries));
    let found = with(SeededBug::HashWithoutTombstones);
    assert!(found.starts_with("HashKV at revision 15, compacted at 8, is "), "{found}");
    let found = with(SeededBug::PastCountOffByOne);
    assert_eq!(found, "the count of all keys at revision 8 is 8, and 7 in the reference model");
}
