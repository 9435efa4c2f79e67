//! The calls of etcd-client on healthy members, and the errors that applications match.
#![cfg(madsim)]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on ends")]

use detcd_sim_client::{
    Client, Cluster, Compare, CompareOp, ConnectOptions, DeleteOptions, DowngradeOptions, Error, EventType,
    GetOptions, KvClientPrefix, LeaseClientPrefix, LeaseGrantOptions, LeaseTimeToLiveOptions, LockOptions,
    MemberAddOptions, Permission, ProclaimOptions, PutOptions, ResignOptions, Simulation, SortOrder,
    SortTarget, Txn, TxnOp, TxnOpResponse, WatchFilterType, WatchOptions,
    madsim::{task, time::sleep},
};
use std::{future::Future, time::Duration};
use tonic::Code;

fn run<F>(test: fn(Cluster, Client) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    Simulation::new(1).members(3).run(move |cluster| async move {
        let client = Client::connect(cluster.endpoints(), None).await.unwrap();
        // Until every member knows the names of the others.
        sleep(Duration::from_secs(1)).await;
        test(cluster, client).await;
    });
}

async fn fail(why: &'static str) {
    panic!("{why}");
}

fn code<T>(result: Result<T, Error>) -> (Code, String) {
    match result {
        Err(Error::GRpcStatus(status)) => (status.code(), status.message().to_owned()),
        Err(other) => panic!("not a status: {other}"),
        Ok(_) => panic!("it succeeded"),
    }
}

#[test]
fn keys_are_put_read_and_deleted() {
    run(|_, mut client| async move {
        for (key, value) in [("a", "1"), ("b", "2"), ("c", "3")] {
            client.put(key, value, None).await.unwrap();
        }
        let put = client.put("a", "4", Some(PutOptions::new().with_prev_key())).await.unwrap();
        assert_eq!(put.prev_key().unwrap().value_str().unwrap(), "1");
        let sorted = GetOptions::new().with_from_key().with_sort(SortTarget::Value, SortOrder::Descend);
        let mut got = client.get("a", Some(sorted.with_limit(2))).await.unwrap();
        assert_eq!((got.count(), got.more(), got.header().unwrap().revision()), (3, true, 5));
        let pairs: Vec<_> = got.take_kvs().into_iter().map(|kv| kv.into_key_value()).collect();
        assert_eq!(pairs, [(b"a".to_vec(), b"4".to_vec()), (b"c".to_vec(), b"3".to_vec())]);
        let old = client.get("a", Some(GetOptions::new().with_revision(2))).await.unwrap();
        assert_eq!(old.kvs()[0].value(), b"1");
        let options = DeleteOptions::new().with_range("c").with_prev_key();
        let deleted = client.delete("a", Some(options)).await.unwrap();
        assert_eq!((deleted.deleted(), deleted.prev_kvs().len()), (2, 2));
    });
}

#[test]
fn a_transaction_runs_the_branch_that_its_comparisons_select() {
    run(|_, mut client| async move {
        let txn = |version| {
            Txn::new()
                .when([Compare::version("k", CompareOp::Equal, version)])
                .and_then([TxnOp::put("k", "new", None), TxnOp::get("k", None)])
                .or_else([TxnOp::delete("k", None)])
        };
        let first = client.txn(txn(0)).await.unwrap();
        assert!(first.succeeded());
        let responses = first.op_responses();
        let [TxnOpResponse::Put(_), TxnOpResponse::Get(got)] = &responses[..] else { panic!("{first:?}") };
        assert_eq!(got.kvs()[0].value(), b"new");
        let second = client.txn(txn(0)).await.unwrap();
        assert!(!second.succeeded());
        assert!(matches!(&second.op_responses()[..], [TxnOpResponse::Delete(gone)] if gone.deleted() == 1));
    });
}

#[test]
fn a_watch_reports_changes_until_it_is_cancelled() {
    run(|_, mut client| async move {
        client.put("k/1", "old", None).await.unwrap();
        let options = WatchOptions::new().with_prefix().with_start_revision(2).with_watch_id(7);
        let mut watch = client.watch("k/", Some(options)).await.unwrap();
        let created = watch.message().await.unwrap().unwrap();
        assert!(created.created() && created.watch_id() == 7);
        client.delete("k/1", None).await.unwrap();
        let mut events = Vec::new();
        while events.len() < 2 {
            let response = watch.message().await.unwrap().unwrap();
            for event in response.events() {
                events.push((event.event_type(), event.kv().unwrap().mod_revision()));
            }
        }
        assert_eq!(events, [(EventType::Put, 2), (EventType::Delete, 3)]);
        watch.cancel(7).await.unwrap();
        assert!(watch.message().await.unwrap().unwrap().canceled());
        let options = WatchOptions::new().with_filters([WatchFilterType::NoPut]).with_prev_key();
        watch.watch("k/2", Some(options)).await.unwrap();
        assert!(watch.message().await.unwrap().unwrap().created());
        client.put("k/2", "x", None).await.unwrap();
        client.delete("k/2", None).await.unwrap();
        let response = watch.message().await.unwrap().unwrap();
        assert_eq!(response.events()[0].prev_kv().unwrap().value(), b"x");
    });
}

#[test]
fn a_watch_of_compacted_revisions_is_cancelled() {
    run(|_, mut client| async move {
        for value in ["1", "2", "3"] {
            client.put("k", value, None).await.unwrap();
        }
        client.compact(4, None).await.unwrap();
        // Until every member has carried it out.
        sleep(Duration::from_secs(1)).await;
        let mut watch = client.watch("k", Some(WatchOptions::new().with_start_revision(2))).await.unwrap();
        loop {
            let response = watch.message().await.unwrap().unwrap();
            if response.canceled() {
                assert_eq!(response.compact_revision(), 4);
                break;
            }
        }
        let read = client.get("k", Some(GetOptions::new().with_revision(2))).await;
        let text = "etcdserver: mvcc: required revision has been compacted";
        assert_eq!(code(read), (Code::OutOfRange, text.to_owned()));
    });
}

#[test]
fn a_lease_lives_while_it_is_renewed() {
    run(|_, mut client| async move {
        let granted = client.lease_grant(3, Some(LeaseGrantOptions::new().with_id(42))).await.unwrap();
        assert_eq!((granted.id(), granted.ttl()), (42, 3));
        client.put("k", "v", Some(PutOptions::new().with_lease(42))).await.unwrap();
        let (mut keeper, mut answers) = client.lease_keep_alive(42).await.unwrap();
        for _ in 0..5 {
            sleep(Duration::from_secs(1)).await;
            keeper.keep_alive().await.unwrap();
            assert_eq!(answers.message().await.unwrap().unwrap().ttl(), 3);
        }
        let options = LeaseTimeToLiveOptions::new().with_keys();
        let left = client.lease_time_to_live(42, Some(options)).await.unwrap();
        assert_eq!((left.granted_ttl(), left.keys()), (3, &[b"k".to_vec()][..]));
        sleep(Duration::from_secs(8)).await;
        assert_eq!(client.get("k", None).await.unwrap().count(), 0);
        assert_eq!(client.lease_time_to_live(42, None).await.unwrap().ttl(), -1);
        let text = "etcdserver: requested lease not found";
        assert_eq!(code(client.lease_revoke(42).await), (Code::NotFound, text.to_owned()));
        assert!(matches!(client.lease_keep_alive(42).await, Err(Error::LeaseKeepAliveError(_))));
    });
}

#[test]
fn a_lock_has_one_holder() {
    run(|cluster, mut client| async move {
        let lease = client.lease_grant(60, None).await.unwrap().id();
        let held = client.lock("l", Some(LockOptions::new().with_lease(lease))).await.unwrap();
        let second = task::spawn(async move {
            let mut other = Client::connect(cluster.endpoints(), None).await.unwrap();
            other.lock("l", None).await.unwrap().key().to_vec()
        });
        sleep(Duration::from_secs(2)).await;
        assert_eq!(client.get("l/", Some(GetOptions::new().with_prefix())).await.unwrap().count(), 2);
        client.unlock(held.key()).await.unwrap();
        assert!(second.await.unwrap().starts_with(b"l/"));
    });
}

#[test]
fn a_leader_proclaims_and_resigns() {
    run(|_, mut client| async move {
        let lease = client.lease_grant(60, None).await.unwrap().id();
        assert_eq!(code(client.leader("e").await), (Code::Unknown, "election: no leader".to_owned()));
        let leader = client.campaign("e", "one", lease).await.unwrap().take_leader().unwrap();
        assert_eq!((leader.name(), leader.lease()), (&b"e"[..], lease));
        let mut seen = client.observe("e").await.unwrap();
        assert_eq!(seen.message().await.unwrap().unwrap().kv().unwrap().value(), b"one");
        client.proclaim("two", Some(ProclaimOptions::new().with_leader(leader.clone()))).await.unwrap();
        assert_eq!(seen.message().await.unwrap().unwrap().kv().unwrap().value(), b"two");
        assert_eq!(client.leader("e").await.unwrap().kv().unwrap().key(), leader.key());
        client.resign(Some(ResignOptions::new().with_leader(leader.clone()))).await.unwrap();
        let late = client.proclaim("three", Some(ProclaimOptions::new().with_leader(leader))).await;
        assert_eq!(code(late), (Code::Unknown, "election: not leader".to_owned()));
    });
}

#[test]
fn a_user_may_do_what_a_role_permits() {
    run(|cluster, mut client| async move {
        let endpoints = cluster.endpoints();
        client.user_add("root", "secret", None).await.unwrap();
        client.user_grant_role("root", "root").await.unwrap();
        client.user_add("ann", "word", None).await.unwrap();
        client.role_add("reader").await.unwrap();
        let permission = Permission::read("k/").with_prefix();
        client.role_grant_permission("reader", permission.clone()).await.unwrap();
        assert_eq!(client.role_get("reader").await.unwrap().permissions(), [permission]);
        client.user_grant_role("ann", "reader").await.unwrap();
        client.auth_enable().await.unwrap();
        sleep(Duration::from_secs(1)).await;
        let options = ConnectOptions::new().with_user("ann", "word");
        let mut ann = Client::connect(&endpoints, Some(options)).await.unwrap();
        assert_eq!(ann.get("k/1", None).await.unwrap().count(), 0);
        assert_eq!(code(ann.put("k/1", "v", None).await).0, Code::PermissionDenied);
        ann.lease_grant(60, None).await.unwrap();
        // A token ends after five idle minutes.
        let options = ConnectOptions::new().with_user("ann", "word").with_auto_token_refresh(true);
        let mut refreshing = Client::connect(&endpoints, Some(options)).await.unwrap();
        sleep(Duration::from_secs(310)).await;
        assert_eq!(code(ann.get("k/1", None).await).0, Code::Unauthenticated);
        assert_eq!(refreshing.get("k/1", None).await.unwrap().count(), 0);
        let options = ConnectOptions::new().with_user("ann", "wrong");
        assert_eq!(code(Client::connect(&endpoints, Some(options)).await).0, Code::InvalidArgument);
    });
}

#[test]
fn members_are_listed_and_lead() {
    run(|cluster, mut client| async move {
        let members = client.member_list().await.unwrap();
        let mut names: Vec<&str> = members.members().iter().map(|member| member.name()).collect();
        names.sort_unstable();
        assert_eq!(names, ["m1", "m2", "m3"]);
        let status = client.status().await.unwrap();
        let leader = members.members().iter().find(|member| member.id() == status.leader()).unwrap();
        assert_eq!(cluster.leader().as_deref(), Some(leader.name()));
        let next = if leader.name() == "m1" { "m2" } else { "m1" };
        cluster.lead(next);
        sleep(Duration::from_secs(2)).await;
        assert_eq!(cluster.leader().as_deref(), Some(next));
    });
}

#[test]
fn a_dead_member_refuses_and_a_cut_one_is_silent() {
    run(|cluster, _| async move {
        let options = ConnectOptions::new().with_timeout(Duration::from_secs(1));
        let mut client = Client::connect(["m1:2379"], Some(options)).await.unwrap();
        cluster.crash("m1");
        assert_eq!(code(client.get("k", None).await).0, Code::Unavailable);
        cluster.start("m1");
        sleep(Duration::from_secs(5)).await;
        client.get("k", None).await.unwrap();
        cluster.isolate("m1");
        assert_eq!(code(client.get("k", None).await), (Code::Cancelled, "Timeout expired".to_owned()));
        cluster.reconnect("m1");
        sleep(Duration::from_secs(5)).await;
        client.get("k", None).await.unwrap();
        let unknown = Client::connect(["localhost:2379"], None).await;
        assert!(matches!(unknown, Err(Error::InvalidArgs(_))));
    });
}

#[test]
fn a_failure_names_its_reason_and_its_command() {
    let failure = Simulation::new(5).members(1).try_run(|_| fail("on purpose")).unwrap_err();
    assert_eq!((failure.seed(), failure.reason()), (5, "on purpose"));
    let text = failure.to_string();
    assert!(text.starts_with("seed 5 fails: on purpose\n"), "{text}");
    assert!(text.contains("\nreplay: DETCD_SEED=5 "), "{text}");
    let in_task = Simulation::new(5).members(1).try_run(|_| async {
        task::spawn(fail("in a task"));
        sleep(Duration::from_secs(1)).await;
    });
    assert_eq!(in_task.unwrap_err().reason(), "in a task");
    let limit = Duration::from_secs(3);
    let endless = Simulation::new(5).members(1).time_limit(limit).try_run(|_| std::future::pending::<()>());
    assert_eq!(endless.unwrap_err().reason(), "the application did not end within 3.000 s");
}

#[test]
fn a_range_and_a_snapshot_come_in_pieces() {
    run(|_, mut client| async move {
        for key in ["a", "b", "c"] {
            client.put(key, vec![7; 1 << 20], None).await.unwrap();
        }
        let all = || GetOptions::new().with_all_keys();
        let mut stream = client.kv_client().get_stream("", Some(all())).await.unwrap();
        let mut pieces = Vec::new();
        while let Some(piece) = stream.message().await.unwrap() {
            pieces.push(piece.kvs().len());
        }
        assert!(pieces.len() > 1 && pieces.iter().sum::<usize>() == 3, "{pieces:?}");
        assert_eq!(
            code(client.kv_client().get_stream("", Some(all().with_revision(99))).await).0,
            Code::OutOfRange
        );

        let (mut snapshot, mut bytes) = (client.snapshot().await.unwrap(), 0);
        while let Some(piece) = snapshot.message().await.unwrap() {
            bytes += piece.blob().len();
        }
        // Pages, and their digest.
        assert!(bytes > 3 << 20 && bytes % 512 == 32, "{bytes}");
        assert_eq!(client.hash_kv(3).await.unwrap().hash_revision(), 3);
    });
}

#[test]
fn a_downgrade_is_checked() {
    run(|_, mut client| async move {
        sleep(Duration::from_secs(10)).await;
        let mut maintenance = client.maintenance_client();
        let checked = maintenance.downgrade(DowngradeOptions::Validate("3.6".to_owned())).await.unwrap();
        assert!(checked.version().starts_with("3.7"), "{checked:?}");
        let refused = maintenance.downgrade(DowngradeOptions::Enable("3.1".to_owned())).await;
        assert_eq!(code(refused).0, Code::InvalidArgument);
        let status = client.status().await.unwrap();
        assert_eq!(
            (status.db_size_quota(), status.downgrade_info().map(|it| it.enabled())),
            (2 << 30, Some(false))
        );
    });
}

#[test]
fn members_are_added_and_removed() {
    run(|cluster, mut client| async move {
        sleep(Duration::from_secs(10)).await;
        let added =
            client.member_add(["new:2380"], Some(MemberAddOptions::new().with_is_learner())).await.unwrap();
        let id = added.member().unwrap().id();
        assert_eq!(added.member_list().len(), 4);
        assert_eq!(code(client.member_promote(id).await).0, Code::FailedPrecondition);
        let updated = client.member_update(id, ["http://other:2380".to_owned()]).await.unwrap();
        assert!(updated.members().iter().any(|member| member.peer_urls() == ["http://other:2380"]));
        let left = client.member_remove(id).await.unwrap();
        let follower =
            left.members().iter().find(|it| Some(it.name()) != cluster.leader().as_deref()).unwrap();
        client.remove_endpoint(&follower.client_urls()[0]).await.unwrap();
        assert_eq!(client.member_remove(follower.id()).await.unwrap().members().len(), 2);
        cluster.heal().await;
        client.put("a", "1", None).await.unwrap();
    });
}

#[test]
fn a_prefix_is_added_and_taken_off() {
    run(|_, mut client| async move {
        let mut inner = KvClientPrefix::new(client.kv_client(), b"app/".to_vec());
        let lease = client.lease_grant(60, None).await.unwrap().id();
        client.put("b", "outside", None).await.unwrap();
        inner.put("a", "1", Some(PutOptions::new().with_lease(lease))).await.unwrap();
        assert_eq!(client.get("app/a", None).await.unwrap().count(), 1);
        let found = inner.get("a", Some(GetOptions::new().with_range("z"))).await.unwrap();
        assert_eq!(found.kvs().iter().map(|kv| kv.key()).collect::<Vec<_>>(), [b"a"]);
        let txn =
            Txn::new().when([Compare::value("a", CompareOp::Equal, "1")]).and_then([TxnOp::get("a", None)]);
        let responses = inner.txn(txn).await.unwrap().op_responses();
        assert!(matches!(&responses[..], [TxnOpResponse::Get(get)] if get.kvs()[0].key() == b"a"));
        let mut leases = LeaseClientPrefix::new(client.lease_client(), b"app/".to_vec());
        let left = leases.time_to_live(lease, Some(LeaseTimeToLiveOptions::new().with_keys())).await.unwrap();
        assert_eq!(left.keys(), [b"a"]);
        assert_eq!(inner.delete("", Some(DeleteOptions::new().with_prefix())).await.unwrap().deleted(), 1);
    });
}

#[test]
fn a_failure_names_the_watch_that_skips_an_event() {
    let run = |start: fn(i64) -> i64| {
        let failure = Simulation::new(1).try_run(move |cluster| async move {
            let mut mirror = Client::connect(cluster.endpoints(), None).await.unwrap();
            let mut writer = Client::connect(cluster.endpoints(), None).await.unwrap();
            let listed = mirror.get("k/", Some(GetOptions::new().with_prefix())).await.unwrap();
            writer.put("k/1", "v", None).await.unwrap();
            sleep(Duration::from_millis(100)).await;
            let options = WatchOptions::new().with_prefix();
            let options = options.with_start_revision(start(listed.header().unwrap().revision()));
            let mut watch = mirror.watch("k/", Some(options)).await.unwrap();
            task::spawn(async move { while let Ok(Some(_)) = watch.message().await {} });
            sleep(Duration::from_secs(5)).await;
            fail("the mirror is empty").await;
        });
        failure.unwrap_err().findings().concat()
    };
    let text = run(|_| 0);
    assert!(
        text.starts_with("MISTAKE  missed-events: ") && text.contains(concat!("client 1 at ", file!(), ":")),
        "{text}"
    );
    assert_eq!(run(|listed| listed + 1), "");
}
