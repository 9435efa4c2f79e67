//! Clients meet changing limits, beside a model of counters and leaky buckets.
use super::{Client, check_accounts_and_leave, top};
use crate::api::rig::{Check, Node, Rig, ensure, ensure_eq, varied};
use detcd_core::Span;
use detcd_driver::{
    Caller,
    load::{CallGuard, ClientLimit, ClientLimits},
};
use detcd_proto::{
    detcdpb::TerminateRequest,
    etcdserverpb::{self as pb, watch_request::RequestUnion},
};
use detcd_runtime_sim::Rng;
use detcd_testkit::{
    property::Property,
    requests::{compact, key, message, put, watch},
};

pub const PROPERTY: Property = Property {
    name: "client-limits",
    rule: "a limit refuses or reports exactly the calls and watchers beyond it, and an ended call frees its place",
    share: 25,
    expected: &["client-limits: a call is refused", "client-limits: a call is reported"],
    play: |context| Rig::play(context, 1, play),
};

/// The last client gets the default limit.
const NAMES: [&str; 3] = ["batch-job", "127.0.0.1", "unix"];
const EXEMPT_METHODS: &[&str] =
    &["LeaseKeepAlive", "Check", "Status", "Compact", "LeaseRevoke", "Top", "Terminate"];
/// These wait for other calls, so they are limited, but do not count as in flight.
const WAITING_METHODS: [&str; 3] = ["Lock", "Campaign", "Observe"];
const SECOND_NS: u64 = Span::secs(1).0;

struct Model {
    client: Client,
    limit: ClientLimit,
    /// Each call, and whether a limit has admitted it. Only such calls count as in flight.
    running: Vec<(CallGuard, bool)>,
    /// The levels of the buckets, as the time that they take to drain. A bucket holds a second.
    calls_ns: u64,
    bytes_ns: u64,
    drained_at: u64,
}

async fn play(rig: &Rig, rng: &mut Rng) -> Check {
    let mut config = rig.config(1);
    config.limits.load.tick = Span::millis(*rng.pick(&[100, 500]));
    let node = rig.boot(0, &config).await?;
    let mut models = NAMES.map(|name| {
        let mut client = Client::new(&node, name, 1 + rng.index(3));
        if rng.coin() {
            client.caller = Caller::with_token("invalid.1");
        }
        Model {
            client,
            limit: ClientLimit::default(),
            running: Vec::new(),
            calls_ns: 0,
            bytes_ns: 0,
            drained_at: 0,
        }
    });
    for _ in 0..4 {
        replace_limits(rng, &node, &mut models);
        for _ in 0..80 {
            let model = &mut models[rng.index(NAMES.len())];
            match rng.weighted(&[16, 4, 1, 2, 2, 3]) {
                0 => model.begin_call(rig, rng)?,
                1 => model.running.retain(|_| rng.permille(300)),
                2 => drop(model.client.begin(EXEMPT_METHODS[rng.index(EXEMPT_METHODS.len())])?),
                3 => model.client.disconnect(),
                4 => terminate_call(rng, &node, &mut models).await?,
                _ => rig.sleep_ms(rng.below(600)).await,
            }
        }
        rng.pick(&models).check_watchers(rig).await?;
    }
    check_accounts_and_leave(rig, &node, models.map(|model| model.client).into()).await?;
    check_ended_watchers(&node, rng).await
}

/// Watchers free their places on a stream that stays open, whether their client or a compaction ends them.
async fn check_ended_watchers(node: &Node, rng: &mut Rng) -> Check {
    let places = rng.between(2, 4);
    let default = ClientLimit { watchers: Some(places), ..ClientLimit::default() };
    node.set_client_limits(ClientLimits { default, ..ClientLimits::default() });
    node.compact(compact(node.put(put(0, 1)).await?.header.unwrap_or_default().revision)).await?;
    let client = Client::new(node, NAMES[0], 1);
    let (node, _guard) = client.begin("Watch")?;
    let (requests, mut replies) = node.watch(false)?;
    for _ in 0..4 {
        let is_compacted = rng.coin();
        let create = message!(pb::WatchCreateRequest { key: key(0), start_revision: is_compacted.into() });
        for _ in 0..places {
            requests.send(watch(RequestUnion::CreateRequest(create.clone()))).await?;
        }
        for _ in 0..2 * places {
            let pb::WatchResponse { created, canceled, watch_id, .. } = replies.next().await?;
            ensure("ended watchers have freed their places", !(created && canceled))?;
            if created && !is_compacted {
                requests
                    .send(watch(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id })))
                    .await?;
            }
        }
    }
    Ok(())
}

fn replace_limits(rng: &mut Rng, node: &Node, models: &mut [Model; 3]) {
    for model in models.iter_mut() {
        let mut draw = |values: &[u64]| rng.coin().then(|| *rng.pick(values));
        let limit = ClientLimit {
            calls_per_second: draw(&[0, 1, 2, 5, 10, 1_000]),
            bytes_per_second: draw(&[0, 10, 1_000, 2_000, 5_000, 1_000_000]),
            calls_in_flight: draw(&[0, 1, 2, 3, 4, 6]),
            watchers: draw(&[0, 1, 3]),
            report_only: rng.permille(300),
        };
        if rng.permille(800) && limit != model.limit {
            (model.limit, model.calls_ns, model.bytes_ns) = (limit, 0, 0);
        }
    }
    let [named @ .., other] = models;
    let by_name = named.iter().map(|model| (model.client.name.clone(), model.limit)).collect();
    node.set_client_limits(varied(
        "set_client_limits.limits",
        ClientLimits { by_name, default: other.limit },
    ));
}

async fn terminate_call(rng: &mut Rng, node: &Node, models: &mut [Model]) -> Check {
    let calls = top(node).await?.calls;
    ensure_eq("the calls in top", calls.len(), models.iter().map(|model| model.running.len()).sum())?;
    if calls.is_empty() {
        return Ok(());
    }
    let call = rng.pick(&calls);
    let source = call.source.clone().unwrap_or_default();
    let request = TerminateRequest { connection_id: source.connection_id, call_id: call.id };
    ensure("a listed call is found", node.terminate(request).await?.found)?;
    for model in models {
        let ended = model.running.extract_if(.., |(guard, _)| guard.is_terminated()).count();
        ensure_eq("a client's ended calls", ended, usize::from(model.client.name == source.client))?;
    }
    ensure("an ended call is not found", !node.terminate(request).await?.found)
}

impl Model {
    fn begin_call(&mut self, rig: &Rig, rng: &mut Rng) -> Check {
        let (client, limit, now) = (&self.client, self.limit, rig.handle.now());
        let elapsed = now - std::mem::replace(&mut self.drained_at, now);
        [self.calls_ns, self.bytes_ns] =
            [self.calls_ns, self.bytes_ns].map(|level| level.saturating_sub(elapsed));
        let level_of =
            |amount: u64, rate: Option<u64>| rate.map_or(0, |rate| amount * SECOND_NS / rate.max(1));
        let call_ns = level_of(1, limit.calls_per_second);
        let in_flight = self.running.iter().filter(|(_, is_admitted)| *is_admitted).count() as u64;
        let maxima = [limit.calls_per_second, limit.bytes_per_second, limit.calls_in_flight];
        let must_exceed = maxima.contains(&Some(0))
            || limit.calls_in_flight.is_some_and(|max| in_flight >= max)
            || self.bytes_ns.max(self.calls_ns + call_ns) > SECOND_NS;
        // The member may book bytes as late as its next tick.
        let may_exceed =
            self.bytes_ns + Span::millis(client.node.config().limits.load.tick.as_millis() + 1).0 > SECOND_NS;

        let reports = || client.node.load_summary(Span::ZERO).over_limit;
        let waiting = WAITING_METHODS.get(client.usage.borrow().calls as usize % 11).copied();
        let (reports_before, call) = (reports(), client.begin(waiting.unwrap_or("Range")));
        let verdict = (call.is_err(), reports() > reports_before);
        let exceeds = must_exceed || (may_exceed && verdict != (false, false));
        ensure_eq(
            format_args!(
                "refusal and report under {limit:?} with {in_flight} calls and levels of {} and {} ns",
                self.calls_ns, self.bytes_ns
            ),
            verdict,
            (exceeds && !limit.report_only, exceeds && limit.report_only),
        )?;
        let Ok((_, guard)) = call else {
            rig.count("client-limits: a call is refused");
            return Ok(());
        };
        let (bytes_in, bytes_out) = (rng.below(300), rng.below(1_000));
        client.transfer(&guard, bytes_in, bytes_out);
        if exceeds {
            rig.count("client-limits: a call is reported");
            client.usage.borrow_mut().over_limit += 1;
        } else {
            self.calls_ns += call_ns;
            self.bytes_ns =
                (self.bytes_ns + level_of(bytes_in + bytes_out, limit.bytes_per_second)).min(60 * SECOND_NS);
        }
        self.running.push((guard, !exceeds && maxima != [None; 3] && waiting.is_none()));
        Ok(())
    }

    /// The limit spans the client's streams. The next check shows whether closed streams have freed their places.
    async fn check_watchers(&self, rig: &Rig) -> Check {
        let (mut streams, mut watchers) = (Vec::new(), 0);
        for _ in 0..4 {
            let (node, guard) = self.client.begin("Watch")?;
            let (requests, mut replies) = node.watch(false)?;
            requests
                .send(watch(RequestUnion::CreateRequest(message!(pb::WatchCreateRequest { key: key(0) }))))
                .await?;
            let exceeds = self.limit.watchers.is_some_and(|max| watchers >= max);
            let is_refused = replies.next().await?.canceled;
            ensure_eq(
                format_args!("the refusal after {watchers} watchers under {:?}", self.limit),
                is_refused,
                exceeds && !self.limit.report_only,
            )?;
            watchers += u64::from(!is_refused);
            self.client.usage.borrow_mut().refused += u64::from(is_refused);
            self.client.usage.borrow_mut().over_limit += u64::from(exceeds && !is_refused);
            streams.push((guard, requests, replies));
        }
        let flows = top(&self.client.node).await?.flows;
        ensure_eq(
            "the watchers in top",
            flows.iter().filter_map(|flow| flow.usage).map(|usage| usage.watchers).sum(),
            watchers,
        )?;
        drop(streams);
        rig.settle().await;
        Ok(())
    }
}
