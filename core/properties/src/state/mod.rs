//! The core's state machine beside the reference model, without a world.
//!
//! `draw` and `draw_auth` generate requests, `pair` applies them to both sides, `effects` has their events and metrics,
//! `reads` and `history` compare every read path, `upkeep` moves and removes records, and `cluster` has
//! the entries about members.
mod cluster;
mod draw;
mod draw_auth;
mod effects;
pub mod entries;
mod history;
mod pair;
mod reads;
mod upkeep;

pub use pair::{Pair, is_part_of, metered};
pub use reads::check_range;
pub use upkeep::{cold_copies, image};

use bytes::Bytes;
use detcd_core::{KeyRange, state::State};
use detcd_proto::etcdserverpb::{self as pb, InternalRaftRequest, request_op::Request};
use detcd_testkit::property::Property;
use detcd_testkit::{
    property::{Context, Stage, same},
    reference::{outcomes, responses::all_of},
};
use draw::Draw;

pub const PROPERTIES: &[Property] = &[
    Property {
        name: "state-machine",
        rule: "each entry, valid or not, has the response, the events and the effect that the reference model gives it",
        share: 20,
        expected: &["state-machine: a user without the role root writes"],
        play: play_requests,
    },
    Property {
        name: "large-state",
        rule: "a state with deep trees equals the reference model, and its size counters equal a recount",
        share: 128,
        expected: &[],
        play: play_sizes,
    },
    Property {
        name: "plain-passwords",
        rule: "every member stores the same bcrypt hash for a password in an entry of etcd 3.4",
        share: 256,
        expected: &[],
        play: play_passwords,
    },
];

/// Requests of all kinds, over so few keys and names that they conflict often.
pub fn play_requests(context: &mut Context) -> Result<(), String> {
    let rng = &mut context.rng;
    cluster::check(rng, context.bugs)?;
    let keys = ["\0\0", "a", "a\0", "ab", "b", &"b".repeat(*rng.pick(&[2, 40, 300])), "c", "\u{ffff}"];
    let keys = keys.map(|key| Bytes::from(key.to_owned()));
    let mut pair = Pair::new(context.bugs, *rng.pick(&[-1, 0, 0, 20_544, 20_740]));
    pair.slice_records = *rng.pick(&[1, 2, 5, 40, usize::MAX]);
    let auth_permille = *rng.pick(&[0, 200, 500]);
    for step in 0..200 {
        if step == 50 && auth_permille > 0 {
            let setup = Draw::new(&mut context.rng, &keys, &pair).auth_setup();
            setup.iter().try_for_each(|request| pair.submit(request))?;
        }
        let mut draw = Draw::new(&mut context.rng, &keys, &pair);
        let request = if draw.rng.permille(auth_permille) { draw.auth_request() } else { draw.request() };
        reads::check_validation(&mut draw)?;
        reads::check_rights(&pair, &mut draw)?;
        if step % 2 == 0 {
            reads::check(&pair, &mut draw)?;
        }
        let (auth, revision) = (&pair.model.auth, pair.model.revision);
        let is_restricted =
            auth.is_enabled && request.header.as_ref().is_some_and(|header| !auth.is_root(&header.username));
        pair.submit(&request)?;
        if is_restricted && pair.model.revision > revision {
            context.count("state-machine: a user without the role root writes");
        }
        if step % 8 == 0 {
            history::check(&pair, &mut Draw::new(&mut context.rng, &keys, &pair))?;
            pair.upkeep(&mut context.rng, 4)?;
        }
    }
    pair.check_import()?;
    reads::check_row_encoding(&mut context.rng)?;
    // The final comparison asks for the hash at the last compaction, where 0 would mean the current revision.
    let compaction = Some(pb::CompactionRequest { revision: 1, physical: false });
    for alarm in
        outcomes::alarms(&pair.model).into_iter().filter(|alarm| alarm.alarm() == pb::AlarmType::Corrupt)
    {
        let alarm = Some(pb::AlarmRequest { action: 2, member_id: alarm.member_id, alarm: alarm.alarm });
        pair.submit(&InternalRaftRequest { alarm, ..Default::default() })?;
    }
    pair.submit(&InternalRaftRequest { compaction, ..Default::default() })?;
    pair.finish()
}

/// Grows trees of three levels, in one of three key orders, and shrinks them again.
pub fn play_sizes(context: &mut Context) -> Result<(), String> {
    let (rng, mut pair) = (&mut context.rng, Pair::new(context.bugs, -1));
    let (count, prefix) = (rng.between(1_100, 2_000) as usize, "p".repeat(*rng.pick(&[0, 7, 40])));
    let keys =
        Vec::from_iter((0..count).map(|number| Bytes::from(format!("{prefix}{}/{number:05}", number / 300))));
    let stride = *rng.pick(&[1, count - 1, 7_919]);
    let (hot, lease) = (rng.index(count - 2), pb::LeaseGrantRequest { id: 1, ttl: 60 });
    let puts = |numbers: &[usize]| {
        let put = |&number: &usize| {
            // A few values are large enough to be shared instead of copied.
            let value =
                vec![number as u8; if number == (hot + 9) % count { 17_000 } else { number % 90 }].into();
            Request::RequestPut(pb::PutRequest {
                key: keys[number].clone(),
                value,
                lease: i64::from(number % 8 != 0),
                ..Default::default()
            })
        };
        InternalRaftRequest {
            txn: Some(all_of(&Vec::from_iter(numbers.iter().map(put)))),
            ..Default::default()
        }
    };
    pair.apply(&InternalRaftRequest { lease_grant: Some(lease), ..Default::default() })?;
    for _ in 0..3 {
        (0..60).try_for_each(|_| pair.apply(&puts(&[hot])).map(drop))?;
        pair.relocate(usize::MAX, rng);
        pair.finish()?;
        let keyspace = pair.state.store.keyspace();
        ensure!(keyspace.hot_records().next().is_none(), "a relocation leaves values on the heap");
        ensure!(
            keyspace.history_entry_count(&KeyRange::all()) < keyspace.record_count() / 2,
            "a relocation does not fold old versions"
        );
    }
    for batch in Vec::from_iter((0..count).map(|nth| nth * stride % count)).chunks(400) {
        pair.apply(&puts(batch))?;
        // Long histories of single keys are folded into runs.
        (0..20).try_for_each(|_| pair.apply(&puts(&[hot, hot + 1])).map(drop))?;
        pair.upkeep(rng, 1_500)?;
    }
    let all = pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
    reads::check_range(&pair, &all, rng)?;
    let (before, expected) = (pair.state.view(), pair.state.store.keyspace().hash_kv(0));
    for round in 0..6 {
        let (first, mut request) = (rng.index(count * 2 / 3), InternalRaftRequest::default());
        if round < 5 {
            let (key, range_end) = (keys[first].clone(), keys[first + count / 3].clone());
            request.delete_range = Some(pb::DeleteRangeRequest { key, range_end, prev_kv: false });
        } else {
            request.lease_revoke = Some(pb::LeaseRevokeRequest { id: 1 });
        }
        pair.apply(&request)?;
        pair.apply(&puts(&[rng.index(count / 8) * 8]))?;
        let compaction = pb::CompactionRequest {
            revision: pair.model.revision - rng.below(60 >> round) as i64,
            physical: false,
        };
        pair.apply(&InternalRaftRequest { compaction: Some(compaction), ..Default::default() })?;
        pair.upkeep(rng, 1_500)?;
        reads::check(&pair, &mut Draw::new(rng, &keys, &pair))?;
    }
    history::check(&pair, &mut Draw::new(rng, &keys, &pair))?;
    pair.finish()?;
    same("the hash of an old view", before.keyspace.hash_kv(0), expected)
}

/// The hash is replicated state, so it must never change. The expected hashes are from libxcrypt.
pub fn play_passwords(context: &mut Context) -> Result<(), String> {
    let (name, mut state) = (String::from("ann"), State::new(&Stage::config(0, 1)));
    let mut request = InternalRaftRequest { id: 7, ..Default::default() };
    let hash = if context.rng.coin() {
        request.auth_user_add =
            Some(Box::new(pb::AuthUserAddRequest { name, password: "secret".into(), ..Default::default() }));
        "$2a$10$ZJAeVhRv52cH4wsd1sNWbuCAz5XZi1ZyOxW5jMBJDwGyAUFWsZRvO"
    } else {
        state.auth.add_user(&name, Bytes::new(), None).map_err(|error| error.to_string())?;
        let change =
            pb::AuthUserChangePasswordRequest { name, password: "long".repeat(20), ..Default::default() };
        request.auth_user_change_password = Some(Box::new(change));
        "$2a$10$ZJAeVhRv52cH4wsd1sNWbuPLUpFiGHiqNcDyJ22OXILkxZ7chepw."
    };
    state.apply(&entries::of_request(5, &request), &mut Vec::new());
    same("the hash", state.auth.user("ann").map(|user| user.password_hash().clone()), Some(hash.into()))
}
