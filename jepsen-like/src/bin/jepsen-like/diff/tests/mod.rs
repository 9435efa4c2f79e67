//! Tests of `diff` itself, with fixed responses and with a server that gives wrong responses on purpose.

pub mod fake;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use detcd_proto::etcdserverpb as pb;
use detcd_proto::mvccpb::KeyValue;
use prost_reflect::DynamicMessage;

use self::fake::Bug;
use super::answer::{Answer, differences};
use super::generate::{Area, Workload};
use super::identity::Identity;
use super::known_differences::{KNOWN, explain};
use super::mismatch::{Mismatch, Outcome};
use super::normalise::Normaliser;
use super::pair::ServerPair;
use super::relative_revision::{Revisions, compacted, newest};
use super::schema::Schema;
use super::shrink::{self, MismatchAt};
use super::step::{Action, Step};
use crate::etcd::{Release, encoded, path};
use clap::ValueEnum as _;

/// Old enough for every known difference.
const OLD: Release = Release(3, 4);

fn message(schema: &Schema, name: &str, typed: &impl prost::Message) -> DynamicMessage {
    let method = schema.method(name).unwrap();
    let bytes: Bytes = typed.encode_to_vec().into();
    schema.decode(method.output(), bytes).unwrap()
}

fn request(schema: &Schema, name: &str, typed: &impl prost::Message) -> DynamicMessage {
    schema.decode(schema.method(name).unwrap().input(), typed.encode_to_vec().into()).unwrap()
}

fn answer(message: DynamicMessage) -> Answer {
    Answer { messages: vec![message], ..Answer::default() }
}

fn pair(key: &'static str, version: i64, value: &'static str) -> KeyValue {
    KeyValue { key: key.into(), value: value.into(), version, mod_revision: 9, create_revision: 2, lease: 0 }
}

fn header(revision: i64, raft_term: u64) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader { cluster_id: 1, member_id: 2, revision, raft_term })
}

#[test]
fn the_same_seed_gives_the_same_workload() {
    let areas = Area::value_variants();
    let steps = |seed| Workload::new(seed, areas, OLD).take(3000).collect::<Vec<Step>>();
    assert_eq!(steps(5), steps(5));
    assert_ne!(steps(5), steps(6));
    // Two empty workloads would be equal, too.
    let kinds: BTreeSet<&str> = steps(5).iter().map(Step::path).collect();
    assert!(kinds.len() > 45, "{kinds:?}");
}

#[test]
fn with_a_certificate_leases_are_not_revoked_through_the_gateway() {
    for has_certificate in [false, true] {
        let mut steps: Vec<Step> = Workload::new(5, &[Area::Lease], OLD).take(300).collect();
        super::use_gateway(&mut steps, 5, has_certificate);
        let has = |path| steps.iter().any(|step| step.caller.gateway && step.path() == path);
        assert_eq!((has(path::LEASE_GRANT), has(path::LEASE_REVOKE)), (true, !has_certificate));
    }
}

#[test]
fn a_server_with_tls_is_asked_to_add_its_own_url() {
    let schema = Schema::new();
    let add = |url: &str| {
        let typed = pb::MemberAddRequest { peer_urls: vec![url.to_owned()], is_learner: false };
        request(&schema, path::MEMBER_ADD, &typed)
    };
    let mut own = add("http://127.0.0.1:2380");
    Identity::with_tls().address(&mut own);
    assert_eq!(own, add("https://127.0.0.1:2380"));
}

#[test]
fn workloads_call_every_method() {
    let request_message: BTreeSet<&str> = (0..20)
        .flat_map(|seed| Workload::new(seed, Area::value_variants(), OLD).take(3000))
        .map(|s| s.path())
        .collect();
    let missing: Vec<String> =
        Schema::new().paths().into_iter().filter(|path| !request_message.contains(path.as_str())).collect();
    assert_eq!(missing, [] as [&str; 0]);
}

#[test]
fn a_known_difference_ends_with_its_release() {
    let version = KNOWN.iter().find(|entry| entry.name == "version").unwrap();
    assert!(version.concerns(Release(3, 5)) && version.concerns(Release(3, 6)));
    assert!(!version.concerns(Release(3, 7)));
    let own = KNOWN.iter().find(|entry| entry.name == "status of Observe").unwrap();
    assert!(own.concerns(Release(3, 7)), "a deliberate difference has no end");
}

#[test]
fn a_release_is_parsed_from_version_output() {
    let said = "etcd Version: 3.5.1\nGit SHA: e8732fb5f\n";
    assert_eq!(Release::parse(said, "etcd Version: "), Some(Release(3, 5)));
    assert_eq!(Release::parse(r#"{"etcdserver":"3.7.1"}"#, r#"server":""#), Some(Release(3, 7)));
    assert_eq!(Release::parse("nothing", "etcd Version: "), None);
}

#[test]
fn relative_revisions_are_resolved() {
    let revisions = Revisions { newest: 40, compacted: 7 };
    assert_eq!(
        [newest(0), newest(-3), newest(5), newest(-100)].map(|s| revisions.resolve(s)),
        [40, 37, 45, 0]
    );
    assert_eq!([compacted(0), compacted(-2), compacted(-9)].map(|s| revisions.resolve(s)), [7, 5, 0]);
    assert_eq!(
        [0, -1, i64::MAX, i64::MIN, 17].map(|s| revisions.resolve(s)),
        [0, -1, i64::MAX, i64::MIN, 17]
    );
}

#[test]
fn every_field_is_compared() {
    let schema = Schema::new();
    let range = |kvs: Vec<KeyValue>, revision, more| {
        let typed = pb::RangeResponse { header: header(revision, 2), count: kvs.len() as i64, kvs, more };
        answer(message(&schema, path::RANGE, &typed))
    };
    let fields = |a: &Answer, b: &Answer| {
        differences(a, b).into_iter().map(|d| (d.path, d.a, d.b)).collect::<Vec<_>>()
    };
    let some = |text: &str| Some(text.to_owned());
    let one = range(vec![pair("a", 1, "x")], 9, false);
    assert_eq!(fields(&one, &one), []);
    assert_eq!(
        fields(&one, &range(vec![pair("a", 2, "x")], 8, true)),
        [
            ("[0].header.revision".to_owned(), some("9"), some("8")),
            ("[0].kvs[0].version".to_owned(), some("1"), some("2")),
            ("[0].more".to_owned(), None, some("true")),
        ]
    );
    let refused = Answer::failed(&tonic::Status::not_found("etcdserver: requested lease not found"));
    let other = Answer::failed(&tonic::Status::not_found("etcdserver: key not found"));
    assert_eq!(fields(&one, &refused)[0].0, "status");
    assert_eq!(fields(&refused, &other).len(), 1);
    // A field that the schema does not know.
    let strange: Bytes = Bytes::from_static(b"\x98\x06\x01");
    let kind = schema.method(path::RANGE).unwrap().output();
    let strange = answer(schema.decode(kind, strange).unwrap());
    assert!(
        fields(&strange, &answer(message(&schema, path::RANGE, &pb::RangeResponse::default()))).len() == 1
    );
}

#[test]
fn normalisation_hides_expected_differences() {
    let schema = Schema::new();
    let normaliser = Normaliser { hide_ids: false };
    let same = |path: &str, request_message: &DynamicMessage, a: DynamicMessage, b: DynamicMessage| {
        let [mut a, mut b] = [answer(a), answer(b)];
        normaliser.normalise(path, Some(request_message), &mut a);
        normaliser.normalise(path, Some(request_message), &mut b);
        a == b
    };
    let request_message =
        request(&schema, path::LEASE_TIME_TO_LIVE, &pb::LeaseTimeToLiveRequest { id: 1, keys: true });
    let left = |ttl, keys: &[&'static str]| {
        let keys = keys.iter().map(|key| Bytes::from_static(key.as_bytes())).collect();
        let typed =
            pb::LeaseTimeToLiveResponse { header: header(3, ttl as u64), id: 1, ttl, granted_ttl: 60, keys };
        message(&schema, path::LEASE_TIME_TO_LIVE, &typed)
    };
    assert!(same(path::LEASE_TIME_TO_LIVE, &request_message, left(59, &["a", "b"]), left(57, &["b", "a"])));
    assert!(!same(path::LEASE_TIME_TO_LIVE, &request_message, left(59, &["a"]), left(59, &["b"])));

    let asked = request(&schema, path::STATUS, &pb::StatusRequest {});
    let status = |errors: [&str; 2]| {
        let typed = pb::StatusResponse { errors: errors.map(str::to_owned).into(), ..Default::default() };
        message(&schema, path::STATUS, &typed)
    };
    assert!(same(path::STATUS, &asked, status(["a", "b"]), status(["b", "a"])));
    assert!(!same(path::STATUS, &asked, status(["a", "b"]), status(["a", "c"])));
    assert!(!same(path::LEASE_TIME_TO_LIVE, &request_message, left(59, &[]), left(61, &[])));

    let sorted = |limit| {
        let typed = pb::RangeRequest { sort_target: 1, limit, ..Default::default() };
        request(&schema, path::RANGE, &typed)
    };
    let found = |pairs: &[KeyValue], more| {
        let typed = pb::RangeResponse { header: header(9, 2), kvs: pairs.to_vec(), more, count: 3 };
        message(&schema, path::RANGE, &typed)
    };
    let [a, b, c] = [pair("a", 1, "x"), pair("b", 1, "y"), pair("c", 2, "z")];
    let whole =
        |first: &KeyValue, second: &KeyValue| found(&[first.clone(), second.clone(), c.clone()], false);
    assert!(same(path::RANGE, &sorted(0), whole(&a, &b), whole(&b, &a)));
    assert!(!same(path::RANGE, &sorted(0), whole(&a, &b), whole(&a, &a)));
    assert!(same(path::RANGE, &sorted(1), found(std::slice::from_ref(&a), true), found(&[b], true)));
    assert!(!same(path::RANGE, &sorted(1), found(&[a], true), found(&[c], true)));
}

#[test]
fn the_ids_of_running_servers_are_hidden() {
    let schema = Schema::new();
    let parts = [1, 2].map(|member_id| {
        let header = Some(pb::ResponseHeader { cluster_id: member_id, member_id, revision: 3, raft_term: 2 });
        let range_response = Some(pb::RangeResponse { header, ..Default::default() });
        answer(message(&schema, path::RANGE_STREAM, &pb::RangeStreamResponse { range_response }))
    });
    for (hide_ids, count) in [(true, 0), (false, 2)] {
        let mut parts = parts.clone();
        parts.iter_mut().for_each(|part| Normaliser { hide_ids }.normalise(path::RANGE_STREAM, None, part));
        assert_eq!(differences(&parts[0], &parts[1]).len(), count);
    }
}

#[test]
fn two_servers_on_one_machine_are_compared_without_their_names() {
    let schema = Schema::new();
    let member = |id, port: u16| pb::Member {
        id,
        name: format!("m{port}"),
        peer_urls: vec![format!("http://127.0.0.1:{port}")],
        client_urls: vec![format!("http://127.0.0.1:{}", port + 1)],
        is_learner: false,
    };
    let answers = |id, port| {
        let identity = Identity::of(vec![member(id, port)]);
        let members = vec![member(id, port), pb::Member { id: 5, is_learner: true, ..Default::default() }];
        let list = pb::MemberListResponse { header: header(3, 2), members };
        let errors = vec![format!("memberID:{id} alarm:NOSPACE")];
        let status = pb::StatusResponse { leader: id, errors, ..Default::default() };
        let mut list = answer(message(&schema, path::MEMBER_LIST, &list));
        let mut status = answer(message(&schema, path::STATUS, &status));
        identity.hide(path::MEMBER_LIST, &mut list);
        identity.hide(path::STATUS, &mut status);
        let add = |url: &str| pb::MemberAddRequest { peer_urls: vec![url.to_owned()], is_learner: false };
        let mut own = request(&schema, path::MEMBER_ADD, &add("http://127.0.0.1:2380"));
        identity.address(&mut own);
        assert_eq!(own, request(&schema, path::MEMBER_ADD, &add(&format!("http://127.0.0.1:{port}"))));
        (list, status)
    };
    let ((one, first), (other, second)) = (answers(1 << 60, 1000), answers(3, 2000));
    assert_eq!(differences(&one, &other), []);
    assert_eq!(differences(&first, &second), []);
    assert!(one.text().contains("isLearner:true"), "the rest is compared: {}", one.text());
}

#[test]
fn requests_are_simplified_part_by_part() {
    let schema = Schema::new();
    let put = pb::PutRequest { key: "k".into(), value: "v".into(), prev_kv: true, ..Default::default() };
    let step = Step::unary(path::PUT, &put);
    let mut choices = Vec::new();
    while let Some(simpler) = shrink::simpler(&schema, &step, choices.len()) {
        choices.push(simpler);
    }
    let expected = [
        pb::PutRequest { key: Bytes::new(), ..put.clone() },
        pb::PutRequest { value: Bytes::new(), ..put.clone() },
        pb::PutRequest { prev_kv: false, ..put },
    ];
    assert_eq!(choices, expected.map(|put| Step::unary(path::PUT, &put)));
}

/// Runs steps on a correct server and on one with wrong responses.
async fn attempt(schema: &Schema, steps: &[Step], bug: Bug) -> Option<MismatchAt> {
    let normaliser = Normaliser { hide_ids: false };
    let mut implemented = BTreeSet::new();
    let servers = [fake::serve(Bug::None).await, fake::serve(bug).await];
    let mut pair = ServerPair::new(schema, &normaliser, servers, OLD, &mut implemented);
    for (at, step) in steps.iter().enumerate() {
        if let Outcome::Different(mismatch) = pair.run(step).await
            && explain(&mismatch).is_none()
        {
            return Some((at, mismatch));
        }
    }
    None
}

async fn find_and_shrink(bug: Bug) -> (Vec<Step>, Box<Mismatch>) {
    let schema = Schema::new();
    let steps: Vec<Step> = Workload::new(3, &[Area::Kv], OLD).take(4000).collect();
    let (at, mismatch) = attempt(&schema, &steps, bug).await.expect("a bug is found");
    let kind = mismatch.fingerprint();
    let again = async |steps: &[Step]| Ok::<_, String>(attempt(&schema, steps, bug).await);
    let small = shrink::shrink(&schema, steps[..=at].to_vec(), mismatch, Duration::MAX, again).await;
    let small = small.unwrap();
    assert_eq!(small.mismatch.fingerprint(), kind);
    (small.steps, small.mismatch)
}

#[tokio::test]
async fn correct_servers_do_not_differ() {
    let steps: Vec<Step> = Workload::new(3, &[Area::Kv], OLD).take(600).collect();
    assert!(attempt(&Schema::new(), &steps, Bug::None).await.is_none());
}

#[tokio::test]
async fn a_wrong_version_is_found_and_shrunk() {
    let (steps, mismatch) = find_and_shrink(Bug::Version).await;
    assert_eq!(mismatch.path, path::RANGE);
    assert_eq!(mismatch.differences.iter().map(|d| d.kind()).collect::<Vec<_>>(), [".kvs.version"]);
    // The second put makes the version wrong, and a range shows it.
    let puts = steps.iter().filter(|step| step.path() == path::PUT).count();
    assert_eq!((puts, steps.len()), (2, 3), "{steps:?}");
}

#[tokio::test]
async fn a_wrong_error_text_is_found_and_shrunk() {
    let (steps, mismatch) = find_and_shrink(Bug::Text).await;
    assert_eq!(mismatch.differences[0].path, "status");
    assert_eq!(steps.len(), 1, "{steps:?}");
    let Action::Unary { request, .. } = &steps[0].action else { panic!("{steps:?}") };
    assert_eq!(*request, encoded(&pb::PutRequest::default()));
}

#[tokio::test]
async fn an_unimplemented_method_is_not_a_difference() {
    let schema = Schema::new();
    let normaliser = Normaliser { hide_ids: false };
    let mut implemented = BTreeSet::new();
    let servers = [fake::serve(Bug::Unimplemented).await, fake::serve(Bug::None).await];
    let mut pair = ServerPair::new(&schema, &normaliser, servers, OLD, &mut implemented);
    let outcome = pair.run(&Step::unary(path::RANGE, &pb::RangeRequest::default())).await;
    assert!(matches!(outcome, Outcome::Unimplemented), "{outcome:?}");
}
