//! An undo meets other writers, lost messages, ended leases and small limits. The member's history is its judge.
use super::rig::{Check, Node, Rig, ensure, ensure_eq};
use detcd_core::{ClientError, Config, store::RecordRef};
use detcd_proto::etcdserverpb as pb;
use detcd_runtime_sim::Rng;
use detcd_testkit::{
    property::Property,
    requests::{delete, grant, key, message},
};
use detcd_undo::{
    CallError, Cluster, Options, Outcome, Pattern, Plan, Policy, Progress, Selection, State, Stop, apply,
};
use std::collections::BTreeSet;

pub const PROPERTY: Property = Property {
    name: "undo",
    rule: "an undo writes each selected key at most once and never over a concurrent change, and a rerun completes it",
    share: 15,
    expected: &[
        "undo: atomic",
        "undo: split",
        "undo: conflict",
        "undo: in doubt",
        "undo: lease granted",
        "undo: interrupted",
    ],
    play: |context| Rig::play(context, 1, play),
};

const KEYS: u64 = 24;
const LEASES: u64 = 3;

/// The undo's connection. Other clients write before and after each of its calls.
struct Link<'a> {
    rig: &'a Rig,
    node: Node,
    rng: &'a mut Rng,
    is_calm: bool,
    /// A transaction that has timed out, and arrives later.
    delayed: Option<pb::TxnRequest>,
    /// The revisions of the undo's transactions.
    revisions: BTreeSet<i64>,
}

impl Link<'_> {
    fn revision(&self) -> i64 {
        self.node.latest().view.keyspace.revision()
    }

    /// Each value is unique. A put whose lease has ended fails, and changes nothing.
    async fn put(&mut self, number: u64) {
        let value = format!("{:1$}", self.revision(), self.rng.index(100)).into();
        let lease = if self.rng.coin() { 0 } else { self.rng.between(1, LEASES) as i64 };
        self.node.put(message!(pb::PutRequest { key: key(number), value, lease })).await.ok();
    }

    async fn disturb(&mut self) {
        while !self.is_calm && self.rng.coin() {
            let (number, id) = (self.rng.below(KEYS), self.rng.between(1, LEASES) as i64);
            match self.rng.below(8) {
                0 => drop(self.node.lease_revoke(pb::LeaseRevokeRequest { id }).await),
                1 => self.deliver_delayed().await,
                2..5 => drop(self.node.delete_range(delete(number, number + 4, false)).await),
                _ => self.put(number).await,
            }
        }
    }

    async fn deliver(&mut self, request: pb::TxnRequest) -> Result<pb::TxnResponse, ClientError> {
        let before = self.revision();
        let result = self.node.txn(request).await;
        self.revisions.extend(before + 1..=self.revision());
        result
    }

    async fn deliver_delayed(&mut self) {
        if let Some(request) = self.delayed.take() {
            self.deliver(request).await.ok();
        }
    }

    fn fails(&mut self, permille: u64) -> bool {
        !self.is_calm && self.rng.permille(permille)
    }

    async fn respond<T>(&mut self, result: Result<T, ClientError>) -> Result<T, CallError> {
        self.disturb().await;
        if self.fails(30) {
            // The operator loses patience, and interrupts the command.
            std::future::pending::<()>().await;
        }
        let result = if self.fails(250) { Err(ClientError::Timeout) } else { result };
        result.map_err(|error| CallError(error.message().into_owned()))
    }
}

impl Cluster for Link<'_> {
    async fn range(&mut self, request: pb::RangeRequest) -> Result<pb::RangeResponse, CallError> {
        // A short page is a valid response, and brings writers between the pages.
        let limit = request.limit.min(*self.rng.pick(&[2, 100]));
        let result = self.node.range(pb::RangeRequest { limit, ..request }).await;
        self.respond(result).await
    }

    async fn txn(&mut self, request: pb::TxnRequest) -> Result<pb::TxnResponse, CallError> {
        self.disturb().await;
        let result = if self.fails(100) {
            self.delayed = Some(request);
            Err(ClientError::Timeout)
        } else if self.fails(100) {
            Err(ClientError::TooManyRequests)
        } else {
            self.deliver(request).await
        };
        self.respond(result).await
    }

    async fn grant(&mut self, request: pb::LeaseGrantRequest) -> Result<(), CallError> {
        let result = self.node.lease_grant(request).await;
        self.respond(result.map(drop)).await
    }

    async fn pause(&mut self) {
        self.rig.sleep_ms(1).await;
    }
}

/// The meaning of [`selection`], written without it.
fn is_selected(key: &[u8]) -> bool {
    key < b"k20".as_slice() && !key.ends_with(b"7")
}

fn selection() -> Selection {
    let patterns = vec![Pattern::prefix(b"k0"), Pattern::glob(b"k1?"), Pattern::glob(b"k03")];
    Selection { patterns, excluded: vec![Pattern::glob(b"*7")], ..Selection::default() }
}

fn content(record: RecordRef<'_>) -> (Vec<u8>, i64) {
    (record.value().to_vec(), record.lease())
}

async fn play(rig: &Rig, rng: &mut Rng) -> Check {
    let config = Config {
        max_txn_ops: *rng.pick(&[1, 6, 13, 128]),
        max_request_bytes: *rng.pick(&[700, 1 << 20]),
        ..rig.config(1)
    };
    let node = rig.boot(0, &config).await?;
    let mut link =
        Link { rig, node: node.clone(), rng, is_calm: false, delayed: None, revisions: BTreeSet::new() };
    super::setup::grant_leases(&node, LEASES as i64).await?;
    for number in 0..KEYS {
        link.put(number).await;
    }
    let old = State::new(node.latest().view.clone(), link.revision());
    let policy = Policy { overwrites: link.rng.coin(), ..Policy::default() };
    for _ in 0..3 {
        node.delete_range(delete(link.rng.below(KEYS / 2), KEYS, false)).await?;
        run(&mut link, &old, policy).await?;
    }
    link.is_calm = true;
    run(&mut link, &old, policy).await?;
    let view = node.latest().view.clone();
    for key in (0..KEYS).map(key).filter(|key| is_selected(key)) {
        let live = view.keyspace.get(&key, link.revision()).map(content);
        let is_restored = live == old.view.keyspace.get(&key, old.revision).map(content);
        ensure(
            format_args!("a rerun brings {key:?} back"),
            is_restored || live.is_some() && !policy.overwrites,
        )?;
    }
    view.leases.iter().try_for_each(|(id, lease)| ensure_eq("a lease's TTL", lease.ttl, grant(*id).ttl))
}

/// Runs one command, and checks its writes and its report.
async fn run(link: &mut Link<'_>, old: &State, policy: Policy) -> Check {
    const PATIENCE_MS: u64 = 20_000;
    let policy = Policy { is_atomic: link.fails(250), ..policy };
    let (rig, config) = (link.rig, link.node.config().clone());
    let Some(Ok(plan)) = rig.within(PATIENCE_MS, Plan::new(link, old, &selection(), policy)).await else {
        return ensure("a plan fails only after faults", !link.is_calm);
    };
    ensure("a plan writes nothing", link.revisions.is_empty())?;
    let (planned_at, mut progress) = (link.revision(), Progress::default());
    let options = Options { request_bytes: 1 << 20, bugs: config.bugs };
    let result = rig.within(PATIENCE_MS, apply(link, &plan, options, &mut progress, |_| {})).await;
    link.deliver_delayed().await;

    let (keyspace, revisions) =
        (link.node.latest().view.keyspace.clone(), std::mem::take(&mut link.revisions));
    let mut written = BTreeSet::new();
    for record in keyspace.changes(planned_at + 1).filter(|record| revisions.contains(&record.mod_revision()))
    {
        let (key, name) = (record.key(), record.key().escape_ascii());
        let wanted = old.view.keyspace.get(key, old.revision).filter(|_| is_selected(key));
        ensure_eq(format_args!("the write of {name}"), Some(content(record.clone())), wanted.map(content))?;
        ensure(
            format_args!("{name} is not written again after another client's change"),
            written.insert(key.to_vec()),
        )?;
        let is_allowed = match keyspace.prev(&record) {
            Some(prev) => policy.overwrites && prev.mod_revision() <= planned_at,
            None => plan.writes.iter().any(|write| write.record.key() == key && write.guard == 0),
        };
        ensure(format_args!("another client's change of {name} stays"), is_allowed)?;
    }
    for (at, write) in plan.writes.iter().enumerate() {
        let (key, outcome) = (write.record.key(), progress.outcomes.get(at));
        let is_true = match outcome {
            Some(Outcome::Written) => written.contains(key),
            Some(Outcome::Conflict) => keyspace
                .changes(write.guard.max(old.revision) + 1)
                .any(|other| other.key() == key && !revisions.contains(&other.mod_revision())),
            Some(Outcome::TooLarge | Outcome::Unclaimed) => false,
            None => {
                !matches!(result, Some(Ok(())))
                    && (at < progress.outcomes.len() + progress.in_doubt || !written.contains(key))
            }
        };
        ensure(format_args!("the outcome {outcome:?} of {} is true", key.escape_ascii()), is_true)?;
    }
    let fits = link.is_calm && config.max_txn_ops >= 13 && config.max_request_bytes >= options.request_bytes;
    ensure("an atomic undo makes one revision", !(policy.is_atomic || fits) || revisions.len() <= 1)?;
    ensure(
        "a refused undo writes nothing",
        !matches!(result, Some(Err(Stop::NotAtomic(_)))) || written.is_empty(),
    )?;
    let reached = [
        revisions.len() == 1 && written.len() > config.max_txn_ops,
        revisions.len() > 1,
        progress.outcomes.contains(&Outcome::Conflict),
        progress.in_doubt > 0,
        !progress.granted.is_empty(),
        result.is_none(),
    ];
    PROPERTY
        .expected
        .iter()
        .zip(reached)
        .filter(|(_, is_reached)| *is_reached)
        .for_each(|(counter, _)| rig.count(counter));
    Ok(())
}
