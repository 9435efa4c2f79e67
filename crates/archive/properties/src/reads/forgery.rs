//! Well-formed objects of another history, of a member whose state has diverged, or of another version.
use super::{
    damage::{replace_database, set_field},
    faults::FaultyStore,
    history::{History, LEASE_TTL_MIN},
    scans::verified,
};
use detcd_archive::{
    EntryFile, Error, FileName, Memory,
    restore::{Notice, Request, restore},
};
use detcd_core::{MemberId, SeededBugs, View, checkpoint::Loader, store::Store};
use detcd_core_properties::state::image;
use detcd_proto::{etcdserverpb::AlarmMember, raftpb::EntryType};
use detcd_runtime_sim::Rng;
use detcd_testkit::{at_once, property::same};
use std::sync::Arc;

/// Replaces one object of a chain whose files do not overlap. Verify must report just that, and a restore must stop
/// before entries that it cannot trust.
pub fn check(history: &History, memory: Memory, rng: &mut Rng) -> Result<(), String> {
    let (chain, start) = (history.name, history.start());
    let name = *rng.pick(&Vec::from_iter(history.files.keys().copied()));
    let mut file = history.file(name.first, name.last.index);
    let copy = history.copies.keys().copied().max().unwrap_or_default();
    let mut view = history.step(copy.index).view.clone();
    let mut restored = Ok(Vec::new());
    let replace = |name: FileName, file: EntryFile| {
        memory.objects().remove(&chain.file(name));
        memory.objects().insert(chain.file(file.name()), file.encode(chain));
    };
    let later_files = history
        .files
        .keys()
        .filter(|later| **later > name)
        .map(|name| (*name, history.file(name.first, name.last.index)));
    let problem = match rng.below(13) {
        0 => {
            (file.before, restored) = (history.step(name.first).link, Err(Some(name.first - 1)));
            Some("are of different histories")
        }
        1 => {
            file.entries[0].entry.r#type = EntryType::EntryConfChangeV2.into();
            restored = Err(Some(name.first - 1));
            Some("cannot be carried out")
        }
        2 => {
            file.revision += 1;
            later_files
                .for_each(|(name, file)| replace(name, EntryFile { revision: file.revision + 1, ..file }));
            Some("had revision")
        }
        3 => {
            set_field(&memory, &chain.manifest(copy), ("link", "ab".repeat(32).into()));
            Some("is of another history")
        }
        4 => {
            set_field(&memory, &chain.manifest(start), ("server_version", "3.0.0".into()));
            // A link that cannot be read proves nothing, and contradicts nothing.
            set_field(&memory, &chain.manifest(copy), ("link", "abc".into()));
            restored = Ok(vec![Notice::OtherVersion("3.0.0".into())]);
            None
        }
        5 | 6 => {
            // Any objects may come from a member with a longer election timeout.
            let lease_ttl_min = LEASE_TTL_MIN + 1;
            for copy in history.copies.keys().filter(|_| rng.permille(400)) {
                let mut view = history.step(copy.index).view.clone();
                view.leases.raise_ttls(lease_ttl_min);
                memory.objects().extend(history.full_copy(*copy, view, lease_ttl_min));
            }
            file.lease_ttl_min += rng.below(2) as i64;
            later_files.for_each(|(name, later)| {
                replace(name, EntryFile { lease_ttl_min: file.lease_ttl_min, ..later })
            });
            None
        }
        7 => {
            let mut database = image(view, &History::position(copy.index));
            database[*rng.pick(&[0, 8192])..].fill(7);
            replace_database(&memory, history, copy, &database);
            let damage = Loader::new(database.len() as u64, SeededBugs::NONE).feed_all(&database).err();
            damage.map(|damage| damage.reason)
        }
        _ => {
            let problem = diverge(&mut view, rng);
            memory.objects().extend(history.full_copy(copy, view, LEASE_TTL_MIN));
            Some(problem)
        }
    };
    replace(name, file);

    let store = FaultyStore::from(memory);
    let problems = verified(&store, history).map_err(|error| error.to_string())?.problems;
    ensure!(
        problem.map_or(problems.is_empty(), |problem| problems
            .first()
            .is_some_and(|first| first.contains(problem))),
        "verify reports {problems:?} instead of {problem:?}"
    );
    if restored == Ok(Vec::new()) {
        return same("the number of problems", problems.len(), problem.iter().len());
    }
    let request = Request { chain: Some(chain.id), copy: Some(start.index), ..Request::default() };
    let found = match at_once(restore(&store, request, &mut Vec::new())) {
        Ok(state) => Ok(state.notices),
        Err(Error::Broken { last, .. }) => Err(last.map(|last| last.index)),
        Err(error) => return Err(error.to_string()),
    };
    same(format_args!("a restore despite {problem:?}"), found, restored)
}

/// Changes one part of a state, and returns the words with which verify must name it.
fn diverge(view: &mut View, rng: &mut Rng) -> &'static str {
    match rng.below(5) {
        0 if view.keyspace.revision() > 1 => {
            let mut store = Store::new(SeededBugs::NONE);
            for _ in 1..view.keyspace.revision() {
                store.begin().put(b"diverged", b"", 0);
            }
            view.keyspace = store.keyspace().clone();
            "in its keys"
        }
        1 => {
            view.leases.grant(99, 60);
            "in its leases"
        }
        2 => {
            Arc::make_mut(&mut view.removed).insert(MemberId(99));
            "in its members"
        }
        3 => {
            Arc::make_mut(&mut view.alarms).push(AlarmMember { member_id: 99, alarm: 1 });
            "in its alarms"
        }
        _ => {
            view.auth.add_role("diverged").expect("the history has no roles");
            "in its users, roles"
        }
    }
}
