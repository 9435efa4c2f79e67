//! Tests of the accounting, the limits and the fair queue.
use super::{
    CallGuard, ClientLimit, ClientLimits, Connection, Load, Method, ShareKey,
    demand::Resource,
    fair_queue::{Bid, Claim, FairQueue},
    flow::Source,
    prefix::Prefix,
    write_window::WriteWindow,
};
use crate::sync::lock;
use detcd_core::{ClientError, ClusterId, Config, Member, MemberId, Moment, Span};
use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    task::{Context, Poll, Waker},
};

fn new_load() -> Arc<Load> {
    let me = Member {
        id: MemberId(1),
        name: "m".into(),
        peer_urls: vec![],
        client_urls: vec![],
        is_learner: false,
    };
    let mut config = Config::new(me, ClusterId(7), Vec::new());
    config.limits.load.flows = 32;
    Arc::new(Load::new(Arc::new(config), Moment(0), 0))
}

fn connect(load: &Arc<Load>, host: u32) -> Connection {
    Connection::new(load.clone(), Some(SocketAddr::from((Ipv4Addr::from(host), 1))), None)
}

fn begin(connection: &Connection, now: Moment) -> Result<CallGuard, ClientError> {
    CallGuard::begin(&connection.session(None, || None), Method::new("Put"), now)
}

fn put(connection: &Connection, key: &str) {
    begin(connection, Moment(0)).unwrap().call().note_key(key.as_bytes());
}

fn calls_of(load: &Load, is_counted: impl Fn(&Source) -> bool) -> u64 {
    let ledger = lock(&load.ledger);
    assert!(ledger.current.iter().count() <= 4 * load.config.limits.load.flows);
    ledger.current.iter().filter(|(source, _)| is_counted(source)).map(|(_, usage)| usage.calls).sum()
}

fn is_host(source: &Source, host: &str) -> bool {
    source.client.as_ref().is_some_and(|client| &*client.name == host)
}

#[test]
fn keys_count_under_their_resource() {
    let long = "x".repeat(100);
    for (key, prefix) in [
        ("/registry/pods/default/web", "/registry/pods/"),
        ("/registry/pods/", "/registry/pods/"),
        ("/registry/example.com/widgets/default/w", "/registry/example.com/widgets/"),
        ("jobs/17", "jobs/"),
        ("/größe/1", "/größe/"),
        ("user:17:name", "user"),
        ("/probe", "/probe"),
        ("\0", ""),
        ("", ""),
        (&long, &long[..63]),
    ] {
        assert_eq!(Prefix::of_key(key.as_bytes()).as_bytes(), prefix.as_bytes(), "{key}");
    }
}

#[test]
fn heavy_hitters_stay_visible_among_many_clients_and_prefixes() {
    let load = new_load();
    let spreading = connect(&load, 1);
    for number in 0..5000 {
        put(&connect(&load, 100 + number), "/shared/config/a");
        put(&connect(&load, 10_000 + number), &format!("/{number}/x"));
        put(&connect(&load, 2), "/reconnects/a");
        put(&spreading, &format!("/jobs/{number}/state"));
    }
    drop(spreading);
    assert_eq!(calls_of(&load, |_| true), 20_000);
    assert_eq!(calls_of(&load, |source| source.prefix.as_bytes() == b"/shared/config/"), 5000);
    assert_eq!(calls_of(&load, |source| is_host(source, "0.0.0.2")), 5000);
    let is_job =
        |source: &Source| is_host(source, "0.0.0.1") && source.prefix.as_bytes().starts_with(b"/jobs/");
    assert!(calls_of(&load, is_job) > 4900);
    assert_eq!(load.summary(Moment(0), Span::ZERO).tracked, 0);
}

#[test]
fn the_ledger_covers_five_minutes_in_few_tables() {
    let (load, mut now) = (new_load(), Moment(0));
    for _ in 0..2000 {
        put(&connect(&load, 1), "a");
        now = now + load.tick_interval();
        load.tick(now, true);
    }
    for (asked, covered) in [(1, 1..2), (60, 60..71), (3600, 300..311)] {
        let summary = load.summary(now, Span::secs(asked));
        assert!(covered.contains(&summary.window.as_secs()), "{summary:?}");
        assert_eq!(summary.clients[0].1.calls, summary.window.0 / load.tick_interval().0);
    }
}

#[test]
fn many_leases_are_sampled_and_their_end_is_charged() {
    let load = new_load();
    let [few, many] = [1, 2].map(|host| begin(&connect(&load, host), Moment(0)).unwrap());
    for id in 0..10_000 {
        if id % 1000 == 0 { &few } else { &many }.call().own_lease(id);
    }
    assert!(lock(&load.leases).0.len() <= 4 * load.config.limits.load.flows);
    load.forget_ended_leases(|| |_| false);
    let clients = load.summary(Moment(0), Span::ZERO).clients;
    let leases = Vec::from_iter(clients.iter().map(|(_, usage)| usage.cost / super::cost::WRITE_MIN));
    assert_eq!(leases, [9990, 10]);
}

#[test]
fn reconnecting_does_not_reset_a_rate() {
    let load = new_load();
    let default = ClientLimit { calls_per_second: Some(10), ..ClientLimit::default() };
    load.set_limits(ClientLimits { default, ..ClientLimits::default() });
    let admitted =
        |ms| (0..50).filter(|_| begin(&connect(&load, 1), Moment(0) + Span::millis(ms)).is_ok()).count();
    assert_eq!([0, 500, 60_000].map(admitted), [10, 5, 10]);
    assert_eq!(load.tick(Moment(0) + Span::secs(100), true).len(), 1);
    assert_eq!(load.summary(Moment(0), Span::ZERO).tracked, 0);
}

#[test]
fn waiters_for_a_lock_leave_room_for_its_holder() {
    let load = new_load();
    let default = ClientLimit { calls_in_flight: Some(1), ..ClientLimit::default() };
    load.set_limits(ClientLimits { default, ..ClientLimits::default() });
    let connection = connect(&load, 1);
    let call = |name| CallGuard::begin(&connection.session(None, || None), Method::new(name), Moment(0));
    let calls = ["Lock", "Campaign", "Put", "Put", "Unlock"].map(call);
    assert_eq!(calls.each_ref().map(Result::is_ok), [true, true, true, false, true]);
}

#[test]
fn reads_are_shared_for_a_light_client_that_comes_back_during_a_backlog() {
    let cases = [
        (5000, 20, 2, 100, false),
        (60_000, 40_000, 2, 100, false),
        (60_000, 0, 1, 100, false),
        (60_000, 0, 5, 2_000, false),
        (60_000, 0, 2, 100, true),
    ];
    for (heavy_demand, other_demand, calls, interval_ms, is_sharing) in cases {
        for other_host in [1, 2] {
            let load = new_load();
            let (heavy, other) = (begin(&connect(&load, 1), Moment(0)).unwrap(), connect(&load, other_host));
            Resource::ALL.into_iter().for_each(|resource| heavy.call().add_demand(resource, heavy_demand));
            for number in 1..=calls {
                let call = begin(&other, Moment(0) + Span::millis(number * interval_ms)).unwrap();
                call.call().add_demand(Resource::HeavyReads, other_demand);
            }
            assert_eq!(
                load.is_sharing(Resource::HeavyReads),
                is_sharing,
                "{heavy_demand} {other_demand} {calls}"
            );
            assert!(!load.is_sharing(Resource::Writes), "no write has waited");
        }
    }
}

fn poll(claim: &mut Claim) -> Poll<bool> {
    claim.poll(&mut Context::from_waker(Waker::noop()))
}

fn bid(client: u64, connection: u64, cost: u64) -> Bid {
    Bid { cost, ..Bid::one_slot(ShareKey { client, connection }) }
}

/// The indexes of the bids, in the order in which a queue grants them.
fn grant_order(bids: &[Bid]) -> Vec<usize> {
    let queue = FairQueue::new(0);
    let mut claims =
        Vec::from_iter(bids.iter().map(|bid| queue.claim(*bid, usize::MAX).unwrap()).enumerate());
    queue.set_capacity(1);
    let mut next =
        || claims.iter_mut().position(|(_, claim)| poll(claim).is_ready()).map(|at| claims.remove(at).0);
    bids.iter().map(|_| next().unwrap()).collect()
}

#[test]
fn one_connection_is_served_in_order_except_for_urgent_claims() {
    let urgent = Bid { is_urgent: true, ..bid(1, 1, 5) };
    assert_eq!(grant_order(&[bid(1, 1, 9), bid(1, 1, 1), urgent, bid(1, 1, 3)]), [2, 0, 1, 3]);
    let flood = Vec::from_iter([bid(2, 2, 5)].into_iter().chain([urgent; 100]));
    assert!(grant_order(&flood).iter().position(|at| *at == 0).is_some_and(|at| (1..=2).contains(&at)));
}

#[test]
fn clients_get_equal_cost_whatever_their_connections_and_sizes() {
    let bids =
        Vec::from_iter((0..200).flat_map(|number| [bid(0, number, 10), bid(1, 1, 10), bid(2, 1, 100)]));
    let mut served = [0; 3];
    for at in grant_order(&bids).into_iter().take(300) {
        served[bids[at].key.client as usize] += bids[at].cost;
        assert!(served.iter().max().unwrap() - served.iter().min().unwrap() <= 100, "{served:?}");
    }
}

#[test]
fn a_full_queue_still_takes_light_clients_and_a_leaving_waiter_frees_no_slot() {
    let (queue, heavy) = (FairQueue::new(1), bid(1, 1, 1));
    let [holder, leaving, mut last] = [heavy; 3].map(|bid| queue.claim(bid, 2).unwrap());
    assert!(queue.claim(heavy, 2).is_none());
    let light = [Bid { is_light: true, ..bid(2, 2, 1) }; 2].map(|bid| queue.claim(bid, 2).unwrap());
    assert_eq!(light.each_ref().map(Claim::is_waiting), [false, true]);
    drop((leaving, light));
    assert!(poll(&mut last).is_pending());
    drop(holder);
    assert_eq!(poll(&mut last), Poll::Ready(true));
}

#[test]
fn ticks_shed_late_waiters_and_write_off_stuck_holders() {
    let queue = FairQueue::new(1);
    let claim = || queue.claim(bid(1, 1, 1), 9).unwrap();
    let (stuck, mut late) = (claim(), claim());
    queue.tick(9, false);
    queue.tick(9, false);
    assert!(poll(&mut late).is_pending(), "without free memory, stuck holders count");
    drop((stuck, late));
    let (stuck, mut late) = (claim(), claim());
    queue.tick(1, true);
    let mut recent = claim();
    assert!(poll(&mut late).is_pending());
    queue.tick(1, true);
    assert_eq!((poll(&mut late), poll(&mut recent)), (Poll::Ready(false), Poll::Ready(true)));
    drop((stuck, late));
    assert!(claim().is_waiting(), "the recent claim counts");
}

#[test]
fn writes_do_not_wait_for_proposals_of_an_earlier_leader() {
    let load = new_load();
    load.writes.set_capacity(1);
    let claim = |leader_changes| {
        load.note_leader_changes(leader_changes);
        load.writes.claim(bid(1, 1, 1), 9).unwrap()
    };
    assert_eq!([1, 2, 2].map(claim).each_ref().map(Claim::is_waiting), [false, false, true]);
}

/// The pipeline takes a round trip plus 10 µs for each write in it.
#[test]
fn the_window_keeps_latency_low_on_a_fast_link_and_throughput_high_on_a_slow_link() {
    for round_trip in [1, 10, 100].map(Span::millis) {
        let (mut window, mut now, mut writes) = (WriteWindow::new(350, u64::MAX), Moment(0), 0);
        for _ in 0..300 {
            let (batch, admitted_at) = (window.size().div_ceil(20), now);
            now = now + round_trip + Span::micros(10 * batch);
            assert!(now - admitted_at < round_trip.times(2));
            for _ in 0..batch {
                window.record(20, true, admitted_at, now);
            }
            writes += batch;
        }
        assert!(writes * Span::secs(1).0 / now.0 > 12_000, "{writes} writes until {now:?}");
    }
}
