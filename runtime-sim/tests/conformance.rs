//! The driver's conformance suite in simulated worlds: some without faults, and some with lossy links and drifting
//! clocks.
use detcd_core::{Member, MemberId};
use detcd_driver::conformance::{self, Participant};
use detcd_runtime_sim::{
    Keep, Latency, Setup, Sim, WorldHandle, clock::Clock, links::Weather, perform, perform_queued,
};
use std::sync::{Arc, Mutex};

const STORM: Weather = Weather {
    latency: Latency::new(200, 5_000, 50, 200_000),
    loss_permille: 150,
    repeat_permille: 150,
    in_order: false,
};

fn member(id: MemberId) -> Member {
    Member {
        id,
        name: String::new(),
        peer_urls: vec![format!("http://{id}")],
        client_urls: vec![],
        is_learner: false,
    }
}

/// Members that have booted and have no peers yet.
async fn group(seed: u64, weather: Weather) -> (WorldHandle, Vec<Participant<Sim>>) {
    let members = vec![MemberId(11), MemberId(22), MemberId(33)];
    let clocks = (0..3).map(|slot: i64| Clock {
        origin_ns: slot as u64 * 1_000_000_007,
        drift_ppm: (slot - 1) * 40_000,
        wall_offset_ns: slot as u64,
    });
    let setup =
        Setup { seed, members, clocks: clocks.collect(), weather, keep: Keep::Nothing, budget: 10_000_000 };
    let handle = WorldHandle::new(setup);
    let booted = Arc::new(Mutex::new(Vec::new()));
    let boots = booted.clone();
    handle.enter(|world| {
        world.set_boot(Arc::new(move |sim| {
            sim.serve_peers(Arc::new(|call| Box::pin(async move { conformance::canned_response(call) })));
            boots.lock().expect("one thread").push(sim);
            Box::pin(async { Ok(()) })
        }));
        (0..3).for_each(|slot| world.start(slot));
    });
    handle.sleep(1_000_000).await;
    let mut sims = std::mem::take(&mut *booted.lock().expect("one thread"));
    sims.sort_by_key(Sim::member);
    let participant =
        |rt: Sim| Participant { member: member(handle.enter(|world| world.id_of(rt.member()))), rt };
    let members: Vec<_> = sims.into_iter().map(participant).collect();
    assert_eq!(members.len(), 3);
    (handle, members)
}

/// Runs `suite` with and without link faults, on both engines.
fn everywhere(suite: impl AsyncFn(WorldHandle, Vec<Participant<Sim>>) + Copy + Send + 'static) {
    for seed in 0..8 {
        let weather = if seed < 2 { Weather::FINE } else { STORM };
        let scenario = move || async move {
            let (handle, members) = group(seed, weather).await;
            suite(handle.clone(), members).await;
            let violations = handle.enter(|world| world.violations().to_vec());
            handle.end().await;
            violations
        };
        for performed in [perform(seed, scenario), perform_queued(seed, scenario)] {
            match performed {
                Ok(violations) => assert_eq!(violations, [], "seed {seed}"),
                Err(panic) => panic!("seed {seed}: {panic}"),
            }
        }
    }
}

#[test]
fn files() {
    everywhere(async |_, members| conformance::files(&members[0].rt).await);
}

#[test]
fn names() {
    everywhere(async |_, members| conformance::names(&members[1].rt).await);
}

#[test]
fn clock() {
    everywhere(async |_, members| {
        for participant in &members {
            conformance::clock(&participant.rt).await;
        }
    });
}

#[test]
fn secrets() {
    everywhere(async |_, members| conformance::secrets(&members[2].rt).await);
}

#[test]
fn tasks() {
    everywhere(async |_, members| conformance::tasks(&members[2].rt).await);
}

#[test]
fn links_and_calls() {
    everywhere(async |handle, members| {
        conformance::links(&members).await;
        conformance::peer_calls(&members).await;
        handle.enter(|world| world.crash(1));
        conformance::unreachable_peer(&members).await;
    });
}

#[test]
fn messages() {
    everywhere(async |_, members| conformance::messages(&members).await);
}

#[test]
fn streams() {
    everywhere(async |_, members| conformance::streams(&members).await);
}
