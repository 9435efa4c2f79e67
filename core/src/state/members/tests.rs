use super::*;
use crate::state::member_json::{MemberContext, encode};
use alloc::{string::ToString, vec};
use raftpb::ConfChangeType as Kind;

fn conf_change(kind: Kind, id: u64, url: &str, is_promote: bool) -> raftpb::ConfChange {
    let member = Member {
        id: MemberId(id),
        name: String::new(),
        peer_urls: if is_promote { vec![] } else { vec![url.to_string()] },
        client_urls: vec![],
        is_learner: kind == Kind::ConfChangeAddLearnerNode,
    };
    let context =
        (kind != Kind::ConfChangeRemoveNode).then(|| encode(&MemberContext { member, is_promote }).into());
    raftpb::ConfChange { id: 0, r#type: kind.into(), node_id: id, context }
}

fn members_with_learner_limit(learners: usize) -> Members {
    Members::new(Arc::default(), Arc::default(), learners, SeededBugs::NONE)
}

#[test]
fn replay_uses_the_original_learner_limit() {
    use Kind::*;
    let learner = |id: u64| conf_change(ConfChangeAddLearnerNode, id, &alloc::format!("u{id}"), false);
    let mut members = members_with_learner_limit(1);
    assert_eq!(members.apply_conf_change(1, &learner(1)), Ok(()));
    assert_eq!(members.apply_conf_change(2, &learner(2)), Err(ClientError::TooManyLearners));
    assert_eq!(
        members.apply_conf_change(3, &learner(1)),
        Err(ClientError::MemberExist),
        "lasting errors come first"
    );
    assert_eq!(
        members.apply_conf_change(4, &conf_change(ConfChangeAddNode, 2, "u2", false)),
        Ok(()),
        "its URL is unused"
    );
    assert_eq!(members.apply_conf_change(5, &conf_change(ConfChangeAddNode, 1, "", true)), Ok(()));
    assert_eq!(members.apply_conf_change(6, &learner(3)), Ok(()), "the first learner is a voter now");

    // Replay the entries with a different `--max-learners`.
    let mut replayed = members_with_learner_limit(0);
    replayed.restore_learner_limits([(2, 1), (4, 2)].map(|(upto, max)| LearnerLimit { upto, max }).into());
    assert_eq!(replayed.apply_conf_change(1, &learner(1)), Ok(()));
    assert_eq!(replayed.apply_conf_change(2, &learner(2)), Err(ClientError::TooManyLearners));
    assert_eq!(replayed.apply_conf_change(4, &learner(4)), Ok(()));
    assert_eq!(
        replayed.apply_conf_change(5, &learner(5)),
        Err(ClientError::TooManyLearners),
        "the current flag"
    );
}

#[test]
fn members_are_added_promoted_updated_and_permanently_removed() {
    use Kind::*;
    let mut members = members_with_learner_limit(1);
    let mut apply =
        |kind, id, url, promote| members.apply_conf_change(1, &conf_change(kind, id, url, promote));
    assert_eq!(apply(ConfChangeAddNode, 2, "b", false), Ok(()));
    assert_eq!(apply(ConfChangeAddLearnerNode, 1, "a", false), Ok(()));
    assert_eq!(apply(ConfChangeAddNode, 2, "c", false), Err(ClientError::MemberExist));
    assert_eq!(apply(ConfChangeAddNode, 2, "a", false), Err(ClientError::MemberExist));
    assert_eq!(apply(ConfChangeAddNode, 3, "b", false), Err(ClientError::PeerURLExist));
    assert_eq!(apply(ConfChangeUpdateNode, 9, "a", false), Err(ClientError::MemberNotFound));
    assert_eq!(apply(ConfChangeAddNode, 2, "", true), Err(ClientError::MemberNotLearner));
    assert_eq!(apply(ConfChangeAddNode, 9, "", true), Err(ClientError::MemberNotFound));
    assert_eq!(apply(ConfChangeUpdateNode, 2, "a", false), Err(ClientError::PeerURLExist));
    assert_eq!(apply(ConfChangeUpdateNode, 2, "d", false), Ok(()));
    assert_eq!(apply(ConfChangeAddNode, 1, "", true), Ok(()));
    assert_eq!(apply(ConfChangeRemoveNode, 2, "", false), Ok(()));
    assert_eq!(apply(ConfChangeRemoveNode, 2, "", false), Err(ClientError::MemberNotFound));
    assert_eq!(
        apply(ConfChangeAddNode, 2, "z", false),
        Err(ClientError::MemberNotFound),
        "ids are not reused"
    );

    assert_eq!(members.voter_count(), 1);
    let attributes = Attributes { name: "one".to_string(), client_urls: vec!["c".to_string()] };
    assert!(members.set_attributes(MemberId(2), attributes.clone()).is_none());
    assert_eq!(members.set_attributes(MemberId(1), attributes).expect("a member").peer_urls, ["a"]);
    assert_eq!(members.get(MemberId(1)).expect("a member").name, "one");
}

#[test]
fn a_change_that_does_not_describe_its_member_is_rejected() {
    let mut members = members_with_learner_limit(1);
    let mut other = conf_change(Kind::ConfChangeAddNode, 1, "a", false);
    other.node_id = 2;
    assert!(matches!(members.apply_conf_change(1, &other), Err(ClientError::NotBuilt(_))));
    other.context = None;
    assert!(matches!(members.apply_conf_change(1, &other), Err(ClientError::NotBuilt(_))));
    other.r#type = 9;
    assert!(matches!(members.apply_conf_change(1, &other), Err(ClientError::NotBuilt(_))));
}
