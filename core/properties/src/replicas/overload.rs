//! A sole voter gets more writes than it can apply, while its disk stalls and it restarts. Nothing may starve.
use super::{machine::request_of, solo::Solo};

use detcd_core::{ClientError, Config, Effect, Input, Limits, Reply, Span, Ticket};
use detcd_proto::{Message as _, etcdserverpb as pb};
use detcd_runtime_sim::Rng;
use detcd_testkit::{
    property::{Checked, Context, Stage, same},
    requests::{grant, put},
};
use std::collections::BTreeMap;

const WRITE_BYTES: usize = 6400;
/// Only an empty WAL write has room for a request of this size.
const REQUEST_BYTES: usize = 7000;
/// A renewal may wait for the ReadIndex round in flight, and then for its own.
const RENEWAL_TURNS: u32 = 3;

/// The clients of one process.
#[derive(Default)]
struct Clients {
    tickets: u64,
    /// The lease of each open renewal, and the number of turns in which it could have been served.
    renewals: BTreeMap<Ticket, (i64, u32)>,
    /// The large put that is not proposed yet, with the size of its entry.
    large: Option<(Ticket, usize)>,
    /// A header of the size that the replica gives to requests.
    header: Option<pb::RequestHeader>,
}

pub fn play(context: &mut Context) -> Checked {
    let (rng, defaults) = (&mut context.rng, Config { bugs: context.bugs, ..Stage::config(0, 1) });
    let config = Config {
        heartbeat_interval: Span::millis(900),
        max_write_bytes: WRITE_BYTES as u64,
        max_request_bytes: REQUEST_BYTES,
        max_uncommitted_bytes: *rng.pick(&[150, 1 << 30, 1 << 30]),
        limits: Limits::default().with(|it| it.store.apply_slice_records = 2),
        ..defaults
    };
    let retry = config.request_timeout() + config.election_timeout.times(2);
    let (mut solo, mut leases) = (Solo::boot(config, rng.u64()), 0);
    for _ in 0..3 {
        let mut clients = Clients::default();
        clients.run_for(&mut solo, Span::ZERO, false)?;
        for step in 0..rng.between(5, 25) {
            let mut inputs = clients.draw(&mut leases, rng);
            if step == 0 || rng.permille(300) {
                inputs.extend(solo.fsync());
            }
            clients.turn(&mut solo, inputs)?;
            if rng.permille(40) {
                clients.run_for(&mut solo, retry, false)?;
            }
        }
        if rng.coin() {
            clients.run_for(&mut solo, retry, true)?;
            ensure!(
                solo.replica.last_update().raft_status.is_published,
                "the member does not begin to serve"
            );
        }
        // The next leader inherits the entries of this write as its backlog.
        solo.fsync();
        solo.restart(rng.u64())?;
    }
    Ok(())
}

fn put_request(key: u64, len: usize) -> pb::InternalRaftRequest {
    pb::InternalRaftRequest { put: Some(put(key, len)), ..Default::default() }
}

impl Clients {
    fn propose(&mut self, request: pb::InternalRaftRequest) -> Input {
        self.tickets += 1;
        Input::Propose { ticket: Ticket(self.tickets), request: Box::new(request) }
    }

    fn draw(&mut self, leases: &mut i64, rng: &mut Rng) -> Vec<Input> {
        let mut inputs = Vec::from_iter((0..rng.between(1, 3)).map(|key| self.propose(put_request(key, 1))));
        if rng.permille(300) {
            *leases += 1;
            inputs.push(self.propose(pb::InternalRaftRequest {
                lease_grant: Some(grant(*leases)),
                ..Default::default()
            }));
        }
        if self.large.is_none() && self.header.is_some() && rng.permille(100) {
            let sized = |len| pb::InternalRaftRequest { header: self.header.clone(), ..put_request(0, len) };
            let (bytes, overhead) =
                (REQUEST_BYTES + 1 - rng.index(3), sized(WRITE_BYTES).encoded_len() - WRITE_BYTES);
            inputs.push(self.propose(put_request(0, bytes - overhead)));
            self.large = Some((Ticket(self.tickets), bytes));
        }
        self.tickets += 1;
        let (ticket, lease) = (Ticket(self.tickets), *leases - rng.below(5) as i64);
        self.renewals.insert(ticket, (lease, 0));
        inputs.push(Input::KeepAlive { ticket, lease });
        inputs
    }

    fn run_for(&mut self, solo: &mut Solo, span: Span, disk_works: bool) -> Checked {
        let end = solo.now + span;
        while let Some(inputs) = solo.next_inputs(end, disk_works) {
            self.turn(solo, inputs)?;
        }
        Ok(())
    }

    fn turn(&mut self, solo: &mut Solo, inputs: Vec<Input>) -> Checked {
        let is_new = |large| {
            inputs.iter().any(|input| matches!(input, Input::Propose { ticket, .. } if *ticket == large))
        };
        let is_large_due =
            self.large.is_some_and(|(large, _)| !is_new(large)) && solo.replica.raft().unwritten_bytes() == 0;
        let (before, effects) = (solo.replica.status(), solo.turn(inputs));
        let (replica, update) = (&solo.replica, solo.replica.last_update());
        let leads = before.leader.is_some() && replica.raft().is_leader();
        for request in
            replica.entries().rev().take_while(|entry| entry.index > before.last_index).filter_map(request_of)
        {
            ensure!(request.encoded_len() <= REQUEST_BYTES, "an oversized request is proposed");
            self.large.take_if(|_| request.encoded_len() > WRITE_BYTES);
            self.header = request.header;
        }
        for effect in &effects {
            let Effect::Reply { ticket, outcome } = effect else { continue };
            if let Some((_, bytes)) = self.large.take_if(|(large, _)| large == ticket) {
                let is_refused = matches!(outcome, Err(ClientError::RequestTooLarge));
                same(format_args!("{bytes} bytes are too many"), is_refused, bytes > REQUEST_BYTES)?;
            }
            if let Some((lease, _)) = self.renewals.remove(ticket) {
                let is_right = match outcome {
                    Ok(Reply::KeepAlive(renewal)) => (renewal.ttl > 0) == update.view.leases.exists(lease),
                    _ => !leads || matches!(outcome, Err(ClientError::Timeout)),
                };
                ensure!(is_right, "the renewal of lease {lease} ends with {outcome:?}");
            }
        }
        ensure!(!(leads && is_large_due && self.large.is_some()), "small puts starve a large put");
        for (lease, turns) in self.renewals.values_mut() {
            *turns += u32::from(
                leads && update.log_position.term == before.term && update.view.leases.exists(*lease),
            );
            ensure!(*turns <= RENEWAL_TURNS, "the renewal of lease {lease} waits for unrelated entries");
        }
        Ok(())
    }
}
