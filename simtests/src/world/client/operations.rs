//! Carries out the operations of a plan. Writes are in the history, so the usual checkers judge them.
use super::{Client, Ended, events::ClientEvent};
use crate::plan::operation::{Operation, PlannedOperation};
use detcd_core::{ClientError, Span};
use detcd_driver::Node;
use detcd_jepsen_like::history::{
    DeleteRequest, Outcome, PutRequest, RangeRequest, Request, Response, TxnRequest,
};
use detcd_proto::{
    detcdpb::{TerminateRequest, TopRequest},
    etcdserverpb::{self as pb, alarm_request::AlarmAction, downgrade_request::DowngradeAction},
};
use detcd_runtime_sim::{Event, Sim};

/// Far longer than the simulated time of a run, in seconds.
pub const LONG_TTL: i64 = 5_400;

/// The size of a fill's transactions: below the smallest limit on uncommitted bytes that a plan can have.
const TXN_BYTES: usize = 9_000;

/// These methods return `None` once the storm has ended.
impl Client {
    pub async fn operate(
        mut self,
        PlannedOperation { at_ns, operation }: PlannedOperation,
        puts_per_txn: usize,
    ) -> Option<()> {
        self.cluster.handle().sleep_until(at_ns).await;
        self.client_settings.timeout_ns = 4 * self.cluster.settings().election.as_nanos();
        self.note(format_args!("is to {operation}"));
        match operation {
            Operation::Fill { keys, value_bytes, deletes } => {
                self.fill(keys, value_bytes, puts_per_txn.min(TXN_BYTES / (value_bytes + 20))).await?;
                self.succeeds(Request::Range(RangeRequest {
                    key: b"f".to_vec(),
                    range_end: b"g".to_vec(),
                    ..RangeRequest::default()
                }))
                .await?;
                if deletes {
                    self.insist(delete(b"f", b"g")).await?;
                }
                Some(())
            }
            Operation::Backup => self.back_up().await.map(drop),
            Operation::Undo { overwrites } => {
                let snapshot = self.back_up().await?;
                self.insist(delete(b"k", b"l")).await?;
                self.undo(&snapshot, overwrites).await
            }
            Operation::Downgrade { cancels } => {
                self.downgrade(DowngradeAction::Enable, ClientError::DowngradeInProcess).await?;
                self.count("operator: downgrade enabled");
                self.pause(self.client_settings.timeout_ns).await;
                if cancels {
                    self.downgrade(DowngradeAction::Cancel, ClientError::NoInflightDowngrade).await?;
                }
                Some(())
            }
            Operation::Maintain => self.maintain().await,
            Operation::Idle { minutes, times } => self.idle(minutes, times).await,
        }
    }

    pub(super) fn in_storm(&self) -> Option<()> {
        (!self.cluster.handle().enter(|world| world.is_calm)).then_some(())
    }

    pub(super) async fn move_on(&mut self) -> Option<()> {
        self.switch_member();
        self.pause(self.cluster.settings().election.as_nanos() / 2).await;
        self.in_storm()
    }

    async fn succeeds(&mut self, request: Request) -> Option<bool> {
        self.in_storm()?;
        let is_ok = matches!(self.perform(request).await, Ended::Answered(Outcome::Ok(_)));
        if !is_ok {
            self.move_on().await?;
        }
        Some(is_ok)
    }

    async fn insist(&mut self, request: Request) -> Option<()> {
        while !self.succeeds(request.clone()).await? {}
        Some(())
    }

    /// Gives up after a few failures in a row that the NOSPACE alarm explains.
    async fn fill(&mut self, keys: u64, value_bytes: usize, puts_per_txn: usize) -> Option<()> {
        let (mut first, mut attempt) = (0, 0);
        while first < keys {
            attempt += 1;
            let put = |number| Request::put(format!("f{number}"), format!("{attempt:.<value_bytes$}"));
            let success = (first..keys).take(puts_per_txn).map(put).collect();
            if self.succeeds(Request::Txn(TxnRequest { success, ..TxnRequest::default() })).await? {
                first += puts_per_txn as u64;
                self.count("operator: keys filled in");
            } else if self.cluster.has_alarm() && self.rng.permille(300) {
                break;
            }
        }
        Some(())
    }

    /// Downloads a snapshot, including its checksum. The download is slow, so that the member's state changes
    /// meanwhile.
    async fn back_up(&mut self) -> Option<Vec<u8>> {
        loop {
            self.move_on().await?;
            let (handle, pause_ns) = (self.cluster.handle().clone(), self.rng.below(30_000_000));
            let download = async move |node: Node<Sim>| {
                let applied = node.latest().raft_status.applied;
                let (mut stream, mut file) = (node.snapshot().await.ok()?, Vec::new());
                loop {
                    let piece;
                    (piece, stream) =
                        node.offload(async move { (stream.next_piece(), stream) }).await.ok()?;
                    let Some(piece) = piece else { return Some((file, applied)) };
                    file.extend_from_slice(&piece.blob);
                    handle.sleep(pause_ns).await;
                }
            };
            if let Some((file, applied)) = self.ask(download).await.flatten() {
                self.count("operator: snapshot saved");
                self.report(ClientEvent::SnapshotSaved { member: self.member, applied, file: &file });
                return Some(file);
            }
        }
    }

    async fn downgrade(&mut self, action: DowngradeAction, already: ClientError) -> Option<()> {
        loop {
            self.move_on().await?;
            let request = pb::DowngradeRequest { action: action.into(), version: "3.6".into() };
            let result = self.ask(async |node: Node<Sim>| node.downgrade(request).await.map(drop)).await;
            self.note(format_args!(
                "< downgrade {} at m{}: {result:?}",
                action.as_str_name(),
                self.member + 1
            ));
            if result.is_some_and(|result| result.err().is_none_or(|error| error == already)) {
                return Some(());
            }
        }
    }

    async fn maintain(&mut self) -> Option<()> {
        for _ in 0..30 {
            self.move_on().await?;
            let (choice, pick) = (self.rng.below(7), self.rng.index(3));
            let revision = self
                .cluster
                .update(self.member)
                .map_or(1, |update| (update.view.keyspace.revision() - 5 * pick as i64).max(1));
            if choice == 4 {
                self.expect(Request::Compact { revision }, "the operator asked for it");
            }
            let call = async move |node: Node<Sim>| match choice {
                0 => node.defragment().await.map(|_| "operator: defragmented"),
                1 => node.hash().await.map(|_| "operator: hashed"),
                2 => node.hash_kv(pb::HashKvRequest::default()).await.map(|_| "operator: hashed"),
                3 => disarm(&node).await.map(|()| "operator: alarms disarmed"),
                4 => node
                    .compact(pb::CompactionRequest { revision, physical: true })
                    .await
                    .map(|_| "operator: compacted physically"),
                _ => terminate(&node, pick).await,
            };
            if let Some(Ok(done)) = self.ask(call).await {
                self.note(format_args!("< m{} {done}", self.member + 1));
                self.count(done);
            }
        }
        Some(())
    }

    async fn idle(&mut self, minutes: u64, times: u64) -> Option<()> {
        let mut lease = i64::from(self.number + 1) * 10_000;
        while !self.succeeds(Request::LeaseGrant { id: lease, ttl: LONG_TTL }).await?
            && !self.cluster.has_alarm()
        {
            lease += 1;
        }
        self.succeeds(Request::Put(PutRequest { key: b"idle".to_vec(), lease, ..PutRequest::default() }))
            .await?;
        for _ in 0..times {
            self.in_storm()?;
            self.cluster.handle().enter(|world| {
                world.record(&Event::Harness { line: &format!("{minutes} idle minutes pass") });
                world.count_many("operator: idle minutes", minutes);
                for member in 0..world.len() {
                    world.set_clock(member, |clock, now| clock.skip(now, minutes * 60_000_000_000));
                }
            });
            self.report(ClientEvent::Idled(Span::secs(minutes * 60)));
            self.pause(self.client_settings.timeout_ns).await;
            if self.rng.coin() {
                self.keep_alive(lease).await;
            }
        }
        Some(())
    }

    /// Frees space now and then, while there is an alarm.
    pub async fn keep_space(mut self) {
        while self.move_on().await.is_some() {
            if self.cluster.has_alarm() && (self.rng.permille(100) || self.cluster.overtime.is_set()) {
                self.free_space().await;
            }
        }
    }

    /// Recovers from NOSPACE as the manual advises: deletes keys, then compacts.
    pub async fn free_space(&mut self) {
        if let Ended::Answered(Outcome::Ok(Response::Delete(deleted))) =
            self.perform(delete(b"\0", b"\0")).await
        {
            self.perform(Request::Compact { revision: deleted.revision }).await;
            self.count("operator: space freed");
        }
    }
}

fn delete(key: &[u8], range_end: &[u8]) -> Request {
    Request::Delete(DeleteRequest { key: key.to_vec(), range_end: range_end.to_vec(), prev_kv: false })
}

async fn disarm(node: &Node<Sim>) -> Result<(), ClientError> {
    for pb::AlarmMember { member_id, alarm } in node.alarm(pb::AlarmRequest::default()).await?.alarms {
        node.alarm(pb::AlarmRequest { action: AlarmAction::Deactivate.into(), member_id, alarm }).await?;
    }
    Ok(())
}

/// Ends one of the running calls of the KV and Watch services.
async fn terminate(node: &Node<Sim>, pick: usize) -> Result<&'static str, ClientError> {
    let calls = node
        .top(TopRequest::default())
        .await?
        .calls
        .into_iter()
        .filter_map(|call| Some((call.id, call.source?)));
    let endable = calls.filter(|(_, source)| {
        ["Put", "Range", "Txn", "DeleteRange", "Watch"].contains(&source.method.as_str())
    });
    let Some((call_id, source)) = endable.cycle().nth(pick) else { return Ok("operator: calls listed") };
    node.terminate(TerminateRequest { connection_id: source.connection_id, call_id }).await?;
    Ok("operator: call ended")
}
