//! Meets the member with peers that remember another past (docs/internals/adr/0016-incarnations.md).
use super::{
    bench::{self, Bench, ELECTION_MS, PEER},
    data::Directory,
    history::change,
    peer::{TERM, members, message},
    stamps,
};
use detcd_driver::{Net as _, OLD_DATA_ELSEWHERE, PEER_LOST_DATA, Runtime as _};
use detcd_proto::raftpb::{ConfChangeType::*, Entry, Message, MessageType as T};
use detcd_runtime_sim::{Rng, founder};
use detcd_testkit::property::Context;

pub fn play(context: &mut Context) -> Result<(), String> {
    bench::run(context, 2, async |bench, rng| {
        let (has_started, is_leader) = (*rng.pick(&[None, Some(false), Some(true)]), rng.coin());
        let met = meet_etcd(bench, has_started, is_leader).await;
        met.map_err(|why| format!("{why} (etcd leads: {is_leader}, knows the member: {has_started:?})"))?;
        if rng.below(4) == 0 {
            meet_other_histories(bench, rng).await
        } else {
            stamps::walk(bench, rng).await
        }
    })
}

/// etcd sends no incarnations, so a blank member asks it whether a member with this ID has run before.
async fn meet_etcd(bench: &mut Bench, has_started: Option<bool>, is_leader: bool) -> Result<(), String> {
    bench.reset(&Directory::default());
    bench.peer.script.lock().members = has_started.map(members);
    bench.boot().await?;
    if !is_leader {
        // A founder without data cannot know an earlier directory.
        let request = Message { log_term: 1, index: 2, ..message(T::MsgPreVote, 2) };
        ensure!(
            bench.responds(&request, T::MsgPreVoteResp).await,
            "a blank member ignores a blank candidate"
        );
    }
    let (request, response) = match is_leader {
        true => (message(T::MsgHeartbeat, TERM), T::MsgHeartbeatResp),
        false => (Message { log_term: 2, index: 9, ..message(T::MsgVote, TERM) }, T::MsgVoteResp),
    };
    let responds = bench.responds(&request, response).await;
    ensure!(
        responds == has_started.map_or(is_leader, |has_started| !has_started),
        "a blank member responds: {responds}"
    );
    let halts = bench.halt().is_some_and(|why| why.contains("already been bootstrapped"));
    ensure!(halts == (has_started == Some(true)), "a blank member halts: {halts}");
    if responds {
        // Only after following a leader can the member have published its own URLs.
        bench.peer.script.lock().members = Some(members(true));
        let responds = bench.responds(&message(T::MsgHeartbeat, TERM + 1), T::MsgHeartbeatResp).await;
        ensure!(responds == is_leader, "the member follows a later leader that knows it: {responds}");
    }
    Ok(())
}

async fn meet_other_histories(bench: &mut Bench, rng: &mut Rng) -> Result<(), String> {
    let restored = Directory::restored(2);
    bench.reset(&restored);
    bench.boot().await?;
    ensure!(
        !follows(bench, 10, 3 + rng.below(1000)).await,
        "the member follows a leader that knows its earlier directory"
    );
    check_reported(bench, OLD_DATA_ELSEWHERE, "two histories").await?;
    ensure!(!follows(bench, 0, 0).await, "a message without incarnations passes a conflict");
    introduce_peer(bench).await?;
    bench.check_durability().await?;
    check_peer_is_remembered(bench).await?;
    check_removed_are_forgotten(bench).await?;

    bench.reset(&restored);
    bench.boot().await?;
    bench.peer.script.lock().follows_at = Some(rng.between(20, 1000));
    check_reported(bench, OLD_DATA_ELSEWHERE, "two histories").await?;
    ensure!(
        !follows(bench, 10, 0).await && bench.peer.script.lock().heard.is_empty(),
        "the member talks to a peer that is ahead"
    );
    ensure!(bench.node().latest().raft_status.term < TERM, "the member listens to a peer that is ahead");
    bench.stage.count("incarnations: a peer is ahead");
    Ok(())
}

/// The file does not grow with the number of members that have come and gone, and their conflicts leave with them.
async fn check_removed_are_forgotten(bench: &Bench) -> Result<(), String> {
    let mut sizes = Vec::new();
    for (index, log_term) in [(2, 1), (4, TERM), (6, TERM)] {
        let guest = founder(index as usize);
        let entries = [(ConfChangeAddNode, index + 1), (ConfChangeRemoveNode, index + 2)]
            .map(|(kind, index)| Entry { index, term: TERM, ..change(kind, guest.clone()) });
        let stamped =
            Message { vote: 10 << 32, reject_hint: guest.id.0 << 32 | 20, ..message(T::MsgApp, TERM) };
        let append = Message { index, log_term, commit: index, entries: entries.into(), ..stamped };
        for request in [append.clone(), Message { commit: index + 2, ..append }] {
            ensure!(bench.responds(&request, T::MsgAppResp).await, "the member ignores an append");
            if request.commit == 2 {
                let wiped = Message { from: guest.id.0, vote: 21 << 32, ..message(T::MsgPreVote, TERM) };
                bench.peer.sim().net().send(Box::new(wiped));
            }
        }
        sizes.push(bench.directory().files.get(stamps::FILE).map(Vec::len));
    }
    ensure!(sizes[2] <= sizes[0], "{} grows to {sizes:?} bytes", stamps::FILE);
    bench.until("a campaign", async || bench.node().latest().raft_status.leader.is_none()).await?;
    ensure!(!stamps::refuses_hash(bench).await?, "a conflict with a removed member lasts");
    Ok(())
}

pub async fn introduce_peer(bench: &Bench) -> Result<(), String> {
    ensure!(follows(bench, 10, 0).await, "the member ignores a leader without a conflict");
    bench.stage.sleep_ms(ELECTION_MS / 4).await;
    Ok(())
}

pub async fn check_peer_is_remembered(bench: &Bench) -> Result<(), String> {
    ensure!(!follows(bench, 11, 0).await, "the member follows a leader that has lost its data");
    check_reported(bench, PEER_LOST_DATA, "a peer has lost its data").await
}

/// Sends heartbeats with the peer's incarnation and the incarnation that it expects; 0 is none.
async fn follows(bench: &Bench, sender: u64, expected: u64) -> bool {
    let heartbeat = Message { vote: sender << 32 | expected, ..message(T::MsgHeartbeat, TERM) };
    bench.responds(&heartbeat, T::MsgHeartbeatResp).await
}

async fn check_reported(bench: &Bench, error: &str, line: &str) -> Result<(), String> {
    bench.until("one log line about the conflict", async || bench.logged(line) == 1).await?;
    let errors = bench.node().status().await.map_err(|error| error.to_string())?.errors;
    ensure!(
        errors.contains(&format!("{error}{}", founder(PEER).id)),
        "the status lacks the conflict: {errors:?}"
    );
    Ok(())
}
