//! Generates settings, requests and faults. Each run stresses one area, so that it reaches that area's limits.
use super::{
    cluster::{Cluster, Condition},
    machine::{Machine, request_of},
    requests,
};
use detcd_core::{
    AdminRequest, Config, Input, Limits, MemberChange, MemoryBudget, Pressure, Retention, Span, Ticket, View,
};
use detcd_proto::{
    etcdserverpb as pb,
    membershippb::ClusterVersionSetRequest,
    raftpb::{Message, MessageType},
};
use detcd_runtime_sim::{Rng, founder};
use detcd_testkit::property::{Checked, Context, Stage};

const STEPS: u64 = 100;
const MEMBERS_MAX: usize = 5;

/// The numbers of founders, and the weights of writes, reads, leases, transfers, membership changes and pressure.
const AREAS: [(&[usize], [u64; 6]); 5] = [
    (&[2, 3], [8, 6, 0, 2, 0, 0]),
    (&[2, 2, 3], [4, 1, 12, 2, 0, 0]),
    (&[1, 2, 3, 4], [2, 1, 0, 2, 8, 0]),
    (&[1], [16, 0, 1, 0, 0, 2]),
    (&[3], [12, 0, 0, 0, 0, 3]),
];

pub fn play(context: &mut Context) -> Checked {
    use Condition::{Disconnected, Exited, FullDisk, Healthy, Mute, SlowDisk};
    let rng = &mut context.rng;
    let (sizes, weights) = *rng.pick(&AREAS);
    let (founders, mut cluster, mut ticket) = (*rng.pick(sizes), Cluster::default(), 0);
    let config = Config { bugs: context.bugs, ..config(rng, founders) };
    let fault_permille = *rng.pick(&[50, 120, 200]);
    for _ in 0..STEPS {
        let me = founder(cluster.hosts.len());
        let is_founder = cluster.hosts.len() < founders;
        let mut members = cluster.hosts.iter().flat_map(|host| host.machine.state.update.view.members.iter());
        if is_founder || rng.permille(150) && members.any(|member| member.id == me.id) {
            let bootstrap = if is_founder { config.bootstrap.clone() } else { Vec::new() };
            let machine = Machine::boot(Config { me, bootstrap, ..config.clone() }, rng.u64(), cluster.now);
            cluster.add(machine, *rng.pick(&[Healthy, Healthy, Healthy, SlowDisk, Mute]));
            cluster.turn(cluster.hosts.len() - 1, early_snapshots(), rng)?;
            cluster.run_for(Span::millis(1), rng)?;
            cluster.update_links(rng)?;
        }
        let leader = cluster.hosts.iter().position(|host| host.machine.state.leads());
        let slot = leader.filter(|_| rng.coin()).unwrap_or_else(|| rng.index(cluster.hosts.len()));
        if rng.permille(fault_permille) {
            let fault = *rng.pick(&[Healthy, Healthy, SlowDisk, FullDisk, Mute, Disconnected, Disconnected]);
            for (other, host) in
                cluster.hosts.iter_mut().enumerate().filter(|(_, host)| host.condition != Exited)
            {
                host.condition = if other == slot { fault } else { Healthy };
            }
            cluster.calm_since = None;
            cluster.update_links(rng)?;
        }
        if let Some(leader) = leader
            && let Some(lease) = lease_in_checkpoint(&cluster.hosts[leader].machine)
        {
            ticket += 1;
            cluster.turn(leader, vec![Input::KeepAlive { ticket: Ticket(ticket), lease }], rng)?;
        }
        let kind = rng.weighted(&weights);
        for _ in 0..*rng.pick(&[1, 1, 2, 5]) {
            ticket += 1;
            let input = input(rng, kind, Ticket(ticket), &cluster.hosts[slot].machine.state.update.view);
            cluster.turn(slot, vec![input], rng)?;
        }
        let pause_us = *rng.pick(&[300, 1000, 3000, 300_000, 1_000_000, 4_000_000]);
        cluster.run_for(Span::micros(rng.below(pause_us)), rng)?;
    }
    cluster.hosts.into_iter().try_for_each(|host| requests::check_capacity(host.machine))
}

/// A lease whose checkpoint is not applied yet. Random renewals rarely hit that window.
fn lease_in_checkpoint(machine: &Machine) -> Option<i64> {
    let unapplied =
        machine.replica.entries().filter(|entry| entry.index > machine.state.update.raft_status.applied);
    let last = unapplied.filter_map(|entry| request_of(entry)?.lease_checkpoint).next_back()?;
    last.checkpoints.iter().find(|lease| lease.remaining_ttl > 0).map(|lease| lease.id)
}

fn config(rng: &mut Rng, founders: usize) -> Config {
    let every = Span::millis(rng.between(3000, 6000));
    let memory = MemoryBudget {
        hot: 2000 << rng.below(4),
        log: 2000,
        checkpoint_entries: 40,
        ..MemoryBudget::from_limit(1 << 30)
    };
    Config {
        heartbeat_interval: Span::millis(450),
        advance_first_election: true,
        strict_reconfig_check: rng.permille(800),
        learner_reads: rng.coin(),
        auto_compaction: *rng.pick(&[
            None,
            Some(Retention::Period(every)),
            Some(Retention::Revisions { kept: 3, every }),
        ]),
        lease_checkpoint_interval: Span::millis(1700),
        snapshot_count: rng.between(3, 30),
        snapshot_catchup_entries: 2,
        quota_backend_bytes: *rng.pick(&[0, 0, 0, 0, 0, 0, 30_000, 45_000]),
        log_memory_bytes: *rng.pick(&[2000, 1 << 20]),
        segment_bytes: *rng.pick(&[2000, 1 << 20]),
        max_write_bytes: 6400,
        max_uncommitted_bytes: *rng.pick(&[9000, 1 << 30]),
        max_apply_bytes: *rng.pick(&[200, 1 << 20]),
        compaction_batch: 10,
        compaction_pause: Span::millis(*rng.pick(&[0, 20])),
        cold_from_bytes: Some(8000),
        memory: rng.coin().then_some(memory),
        limits: Limits::default().with(|it| {
            it.requests.pending = *rng.pick(&[8, 40]);
            it.requests.apply_gap = *rng.pick(&[2, 5000]);
            it.requests.member_changes_waiting = 4;
            it.store.apply_slice_records = *rng.pick(&[2, 8, 1024]);
            it.store.compaction_slice = 6;
            it.backend.small_bytes = 3000;
        }),
        ..Stage::config(0, founders)
    }
}

fn input(rng: &mut Rng, kind: usize, ticket: Ticket, view: &View) -> Input {
    let mut request = Box::<pb::InternalRaftRequest>::default();
    let lease = view.leases.iter().nth(rng.index(view.leases.len().max(1))).map_or(-1, |(id, _)| *id);
    match (kind, rng.below(16)) {
        (0, 0) => {
            request.compaction =
                Some(pb::CompactionRequest { revision: view.keyspace.revision(), physical: true })
        }
        (0, 1) => {
            request.delete_range =
                Some(pb::DeleteRangeRequest { key: "0".into(), range_end: "a".into(), prev_kv: true })
        }
        (0, _) => {
            // The value names the ticket, so that oracles recognize the put in a log.
            let value = ticket.0.to_be_bytes().repeat(*rng.pick(&[1, 1, 1, 30, 500])).into();
            request.put =
                Some(pb::PutRequest { key: rng.below(12).to_string().into(), value, ..Default::default() });
        }
        (1, _) => return Input::ReadPoint { ticket },
        (2, 0..=4) => {
            request.lease_grant =
                Some(pb::LeaseGrantRequest { id: ticket.0 as i64, ttl: rng.between(2, 6) as i64 })
        }
        (2, 5) => request.lease_revoke = Some(pb::LeaseRevokeRequest { id: lease }),
        (2, _) => return Input::KeepAlive { ticket, lease },
        (3, _) => {
            let to = rng.permille(800).then(|| founder(rng.index(3)).id);
            return Input::Admin { ticket, order: AdminRequest::TransferLeadership { to } };
        }
        (4, _) => return Input::Admin { ticket, order: AdminRequest::ChangeMembers(member_change(rng)) },
        (_, 0..=4) => {
            request.cluster_version_set =
                Some(Box::new(ClusterVersionSetRequest { ver: format!("3.{}.0", rng.between(5, 6)) }))
        }
        (_, 5 | 6) => return Input::MemoryTight { is_tight: rng.permille(300) },
        _ => {
            let [raises_alarm, lacks_checkpoint_room, checkpoint, drops_older] =
                [60, 100, 300, 300].map(|share| rng.permille(share));
            return Input::Pressure(Pressure {
                raises_alarm,
                lacks_checkpoint_room,
                checkpoint,
                drops_older,
                ..Pressure::default()
            });
        }
    }
    Input::Propose { ticket, request }
}

/// Snapshots that a new member cannot use: one precedes its WAL, and one has no file.
fn early_snapshots() -> Vec<Input> {
    let (from, message) = (
        founder(MEMBERS_MAX).id,
        Box::new(Message { r#type: MessageType::MsgSnap.into(), ..Message::default() }),
    );
    vec![
        Input::CheckpointArrived { from, message: message.clone(), draft: 0 },
        Input::Receive { from, message },
    ]
}

fn member_change(rng: &mut Rng) -> MemberChange {
    let detcd_core::Member { id, peer_urls, .. } = founder(rng.index(MEMBERS_MAX));
    match rng.below(10) {
        0..=4 => MemberChange::Add { id, peer_urls, is_learner: rng.coin() },
        5 => MemberChange::Remove(id),
        6 => MemberChange::Update { id, peer_urls },
        _ => MemberChange::Promote(id),
    }
}
