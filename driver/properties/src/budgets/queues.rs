//! The two queues of backpressure keep their order, lose nothing, and hold back neither too much nor too little.
use super::obeys;
use detcd_core::{ClientError, Config, Effect, Effects, Input, MemberId, Moment, Span, Ticket};
use detcd_driver::{ByteSemaphore, Charge, InputThrottle, Waiter};
use detcd_proto::{
    etcdserverpb::{InternalRaftRequest, PutRequest, TxnRequest},
    raftpb::{Entry, Message, MessageType},
};
use detcd_runtime_sim::Rng;
use detcd_testkit::{
    property::{Stage, same},
    shared::Shared,
};
use std::sync::Arc;

const CONNECTIONS: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Put,
    Forwarded,
    Append,
    TxnWithoutPut,
    Heartbeat,
}

impl Kind {
    pub fn input(self, id: u64, bytes: u64) -> Input {
        let data = bytes::Bytes::from(vec![0; bytes as usize]);
        let propose = |put, txn| Input::Propose {
            ticket: Ticket(id),
            request: Box::new(InternalRaftRequest { put, txn, ..Default::default() }),
        };
        let kind = match self {
            Kind::Put => return propose(Some(PutRequest { value: data, ..Default::default() }), None),
            Kind::TxnWithoutPut => return propose(None, Some(TxnRequest::default())),
            Kind::Forwarded => MessageType::MsgProp,
            Kind::Append => MessageType::MsgApp,
            Kind::Heartbeat => MessageType::MsgHeartbeat,
        };
        let entries = vec![Entry { data: Some(data), ..Entry::default() }];
        Input::Receive {
            from: MemberId(id),
            message: Box::new(Message { r#type: kind.into(), entries, ..Message::default() }),
        }
    }
}

fn ids(batch: &[Input]) -> Vec<u64> {
    Vec::from_iter(batch.iter().filter_map(|input| match input {
        Input::Propose { ticket: Ticket(id), .. } | Input::Receive { from: MemberId(id), .. } => Some(*id),
        _ => None,
    }))
}

pub fn refusals(mut effects: Effects) -> Vec<(u64, ClientError)> {
    Vec::from_iter(effects.drain().filter_map(|effect| match effect {
        Effect::Reply { ticket, outcome: Err(error) } => Some((ticket.0, error)),
        _ => None,
    }))
}

#[derive(Debug)]
struct Write {
    id: u64,
    kind: Kind,
    cost: u64,
    arrival: Moment,
}

pub fn check_throttle(rng: &mut Rng) -> Result<(), String> {
    let config = Config { segment_bytes: rng.between(1_000, 8_000), ..Stage::config(0, 1) };
    let (mut throttle, mut waiting, inputs_max) = (InputThrottle::new(&config), Vec::new(), 1 + rng.index(8));
    for turn in 0..60 {
        let (now, allowance) =
            (Moment(0) + Span::secs(2 * turn), *rng.pick(&[0, 0, 1, 20]) * rng.below(2_000));
        let (mut batch, mut exempt, mut effects) = (Vec::new(), Vec::new(), Effects::default());
        for id in 10 * turn..10 * turn + rng.below(6) {
            let kind =
                *rng.pick(&[Kind::Put, Kind::Forwarded, Kind::Append, Kind::TxnWithoutPut, Kind::Heartbeat]);
            let cost = rng.between(256, 1_000);
            batch.push(kind.input(id, cost - if kind == Kind::Put { 256 } else { 128 }));
            match kind {
                Kind::TxnWithoutPut | Kind::Heartbeat => exempt.push(id),
                _ => waiting.push(Write { id, kind, cost, arrival: now }),
            }
        }
        throttle.throttle(now, (allowance, ClientError::DiskBusy), inputs_max, &mut batch, &mut effects);
        let expired = waiting.extract_if(.., |write| now - write.arrival >= config.request_timeout());
        let refused =
            expired.filter(|write| write.kind == Kind::Put).map(|write| (write.id, ClientError::DiskBusy));
        same("the refused writes", refusals(effects), refused.collect())?;
        let (bypassed, passed): (Vec<_>, Vec<_>) =
            ids(&batch).into_iter().partition(|id| exempt.contains(id));
        let oldest = Vec::from_iter(waiting.drain(..passed.len().min(waiting.len())));
        let bytes: u64 = oldest.iter().map(|write| write.cost).sum();
        let resumed = oldest.iter().filter(|write| write.arrival < now).count();
        obeys(&[
            ("only writes wait", true, bypassed == exempt),
            ("writes pass in order", true, oldest.iter().map(|write| write.id).eq(passed)),
            (
                "only the last write overdraws",
                true,
                oldest.last().is_none_or(|last| bytes - last.cost < allowance),
            ),
            ("a turn is bounded", true, resumed <= inputs_max),
            ("a wait has a reason", !waiting.is_empty(), bytes >= allowance || resumed == inputs_max),
        ])
        .map_err(|why| format!("{why}: {allowance} bytes admit {oldest:?}"))?;
        // Messages beyond their budget are dropped.
        let mut message_bytes = 0;
        waiting.retain(|write| {
            let is_buffered = write.kind != Kind::Put && message_bytes < config.segment_bytes;
            message_bytes += if is_buffered { write.cost } else { 0 };
            is_buffered || write.kind == Kind::Put
        });
        same("the held bytes", throttle.message_bytes(), message_bytes)?;
        same("the oldest arrival", throttle.oldest_arrival(), waiting.first().map(|write| write.arrival))?;
        if rng.permille(150) {
            let (kind, mut released) = (*rng.pick(&[Kind::Put, Kind::Forwarded]), Vec::new());
            throttle.release_proposals(kind == Kind::Forwarded, &mut released);
            let proposals = waiting.extract_if(.., |write| write.kind == kind).map(|write| write.id);
            same("the released proposals", ids(&released), proposals.collect())?;
        }
    }
    Ok(())
}

struct Client {
    id: u64,
    keeps_charge: bool,
    grants: Shared<Vec<(u64, Option<Charge>)>>,
}

impl Waiter for Client {
    fn on_granted(&self, charge: Charge) {
        // A release that recursed into the next waiter would reverse the order.
        let charge = self.keeps_charge.then_some(charge);
        self.grants.lock().push((self.id, charge));
    }
}

/// A waiter whose owner leaves during the grant, so that the semaphore drops it together with its charge.
#[derive(Default)]
struct Leaver {
    owner: Shared<Option<Arc<Leaver>>>,
    charge: Shared<Option<Charge>>,
}

impl Waiter for Leaver {
    fn on_granted(&self, charge: Charge) {
        (*self.charge.lock(), *self.owner.lock()) = (Some(charge), None);
    }
}

/// A connection that holds nothing waits for no other connection, up to the second limit.
pub fn check_semaphore(rng: &mut Rng) -> Result<(), String> {
    const LIMITS: (u64, u64) = (8, 16);
    let (semaphore, grants) = (ByteSemaphore::default(), Shared::default());
    semaphore.set_limits(LIMITS);
    // An ID's remainder is its connection.
    let (mut charges, mut queue) = (Vec::<(u64, Charge)>::new(), Vec::<Arc<Client>>::new());
    let held = |charges: &[(u64, Charge)], connection: Option<u64>| {
        let own = charges.iter().filter(|(id, _)| connection.is_none_or(|it| it == id % CONNECTIONS));
        own.map(|(_, charge)| charge.bytes).sum::<u64>()
    };
    let has_room = |charges: &[(u64, Charge)], id: u64| {
        held(charges, None) < if held(charges, Some(id % CONNECTIONS)) == 0 { LIMITS.1 } else { LIMITS.0 }
    };
    for step in 0..100 {
        let (id, bytes) = (step * CONNECTIONS + rng.below(CONNECTIONS), rng.between(1, LIMITS.0 + 1));
        match rng.below(8) {
            0 | 1 if !charges.is_empty() => drop(charges.swap_remove(rng.index(charges.len()))),
            2 if !queue.is_empty() => drop(queue.remove(rng.index(queue.len()))),
            3 | 4 => {
                let charge = semaphore.try_acquire(id % CONNECTIONS, bytes);
                same("an immediate grant", charge.is_some(), has_room(&charges, id))?;
                charges.extend(charge.map(|charge| (id, charge)));
            }
            5 => {
                let leaver = Arc::new(Leaver::default());
                *leaver.owner.lock() = Some(leaver.clone());
                semaphore.enqueue(id % CONNECTIONS, bytes, Arc::downgrade(&leaver) as _);
            }
            _ => {
                let client = Arc::new(Client { id, keeps_charge: rng.coin(), grants: grants.clone() });
                semaphore.enqueue(id % CONNECTIONS, bytes, Arc::downgrade(&client) as _);
                queue.push(client);
            }
        }
        for (id, charge) in grants.with(std::mem::take) {
            ensure!(has_room(&charges, id), "a full semaphore grants more");
            let ids = queue.iter().map(|client| client.id);
            let next = ids.min_by_key(|id| (held(&charges, Some(id % CONNECTIONS)), *id));
            same("the oldest waiter of the connection that holds least", Some(id), next)?;
            queue.retain(|client| client.id != id);
            charges.extend(charge.map(|charge| (id, charge)));
        }
        same("the charged bytes", semaphore.usage().0, held(&charges, None))?;
        ensure!(queue.iter().all(|client| !has_room(&charges, client.id)), "a waiter is not woken");
    }
    drop((queue, charges));
    same("the bytes charged at the end", semaphore.usage().0, 0)
}
