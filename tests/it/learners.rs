//! The gate `LearnerReads`.

use crate::support::{Member, TempDir, error_of, free_port, get, in_time, put, retry, started, stdout_of};
use detcd_proto::etcdserverpb::{self as pb, request_op::Request, watch_request::RequestUnion};
use detcd_runtime_tokio::api::grpc::clients::WatchClient;
use tonic::codegen::tokio_stream::{self as stream, StreamExt as _};

const REFUSED: &str = "etcdserver: rpc not supported for learner";

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_serves_reads_and_says_when_it_is_cut_off() {
    let folder = TempDir::new("learners");
    let mut voter = started(&folder, &[]);
    let peer = free_port();
    let added =
        retry(&voter, &["member", "add", "l", &format!("--peer-urls=http://127.0.0.1:{peer}"), "--learner"]);
    let mut learner = Member::joining(&folder, "l", peer, &added);
    learner.flag("--feature-gates=LearnerReads=true");
    learner.start_healthy();

    let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut request = tonic::Request::new(stream::iter([create]).chain(stream::pending()));
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    let mut watch = WatchClient::new(learner.channel()).watch(request).await.unwrap().into_inner();
    assert!(in_time(watch.message()).await.unwrap().unwrap().created);
    for value in ["1", "2", "3"] {
        voter.kv().put(put("k", value)).await.unwrap();
        assert_eq!(learner.kv().range(get("k")).await.unwrap().into_inner().kvs[0].value, value);
        let heard = in_time(watch.message()).await.unwrap().unwrap();
        assert_eq!(heard.events[0].kv.as_ref().unwrap().value, value);
    }

    let txn = |request| pb::TxnRequest {
        success: vec![pb::RequestOp { request: Some(request) }],
        ..Default::default()
    };
    assert!(learner.kv().txn(txn(Request::RequestRange(get("k")))).await.unwrap().into_inner().succeeded);
    assert_eq!(
        learner.kv().txn(txn(Request::RequestPut(put("k", "4")))).await.unwrap_err().message(),
        REFUSED
    );
    assert!(error_of(learner.etcdctl(&["put", "k", "4"])).1.contains(REFUSED));
    stdout_of(voter.etcdctl(&["lease", "grant", "600"]));
    learner.kv().range(get("k")).await.unwrap();
    assert!(stdout_of(learner.etcdctl(&["lease", "list"])).starts_with("found 1 leases"));
    assert_eq!(stdout_of(learner.etcdctl(&["member", "list"])).lines().count(), 2);

    voter.kill();
    assert_eq!(in_time(watch.message()).await.unwrap_err().message(), "etcdserver: no leader");
    assert_eq!(stdout_of(learner.etcdctl(&["get", "k", "--consistency=s"])), "k\n3\n");
    voter.start_healthy();
    learner.wait_healthy();
}
