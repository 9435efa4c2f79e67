//! The simulated world, with members that only write, count and send messages.
use bytes::Bytes;
use detcd_core::{Line, Member, MemberId, Moment, Span};
use detcd_driver::{Disk, File, Level, Net, PeerCall, PeerEvent, PeerResponse, Runtime, Versions};
use detcd_proto::raftpb;
use detcd_runtime_sim::{
    Digest, Keep, Observer, Setup, Sim, World, WorldEvent, WorldHandle, clock::Clock, event::Kind,
    fuse::Effect, links::Weather, observer, perform,
};
use std::sync::{Arc, Mutex};

fn ids() -> Vec<MemberId> {
    vec![MemberId(11), MemberId(22), MemberId(33)]
}

fn handle(seed: u64, weather: Weather, keep: Keep) -> WorldHandle {
    let clocks =
        (0..3).map(|i| Clock { origin_ns: i * 1_000_000_000, drift_ppm: i as i64 * 100, wall_offset_ns: 0 });
    WorldHandle::new(Setup {
        seed,
        members: ids(),
        clocks: clocks.collect(),
        weather,
        keep,
        budget: 1_000_000,
    })
}

fn peer(id: MemberId) -> Member {
    Member {
        id,
        name: String::new(),
        peer_urls: vec![format!("http://{id}")],
        client_urls: vec![],
        is_learner: false,
    }
}

/// Writes a numbered record every millisecond, syncs every other one, sends it to its peers, and logs what it receives.
async fn chatter(sim: Sim) -> Result<(), detcd_driver::Fault> {
    let me = ids()[sim.member()];
    let fault = |error: std::io::Error| detcd_driver::Fault(error.to_string());
    let peers: Vec<Member> = ids().into_iter().filter(|&id| id != me).map(peer).collect();
    sim.net().set_peers(&peers, &[]);
    let listener = sim.clone();
    sim.spawn("listen", async move {
        loop {
            match listener.net().recv().await {
                PeerEvent::Message(message) => listener.log(
                    Level::Debug,
                    Line::formatted(format_args!("heard {} {}", message.from, message.index)),
                ),
                PeerEvent::Linked(peer) => {
                    listener.log(Level::Info, Line::formatted(format_args!("linked {peer}")))
                }
                PeerEvent::Lost(peer) => {
                    listener.log(Level::Info, Line::formatted(format_args!("lost {peer}")))
                }
                PeerEvent::Gone(_) => {}
                PeerEvent::Expelled(by) => {
                    listener.log(Level::Info, Line::formatted(format_args!("expelled by {by}")))
                }
            }
        }
    });
    let versions =
        Versions { server: sim.member().to_string(), cluster: String::new(), storage: String::new() };
    sim.serve_peers(Arc::new(move |call| {
        let versions = versions.clone();
        Box::pin(async move {
            assert_eq!(call, PeerCall::Version);
            Ok(PeerResponse::Version(versions))
        })
    }));
    let mut file = sim.disk().open("data/log").await.map_err(fault)?;
    sim.disk().sync_dir("data").await.map_err(fault)?;
    let mut number = file.len().await.map_err(fault)? / 8;
    let mut wake = sim.now();
    loop {
        number += 1;
        file.append(Bytes::copy_from_slice(&number.to_le_bytes())).await.map_err(fault)?;
        if number.is_multiple_of(2) {
            file.sync().await.map_err(fault)?;
        }
        for peer in &peers {
            let message =
                raftpb::Message { from: me.0, to: peer.id.0, index: number, ..raftpb::Message::default() };
            sim.net().send(Box::new(message));
        }
        wake = wake.max(sim.now()) + Span::millis(1);
        sim.sleep_until(wake).await;
        assert!(sim.now() >= wake);
    }
}

/// Half a second with a crash, a power loss, a pause and a cut.
fn run(seed: u64) -> (Digest, String) {
    let scenario = move || async move {
        let handle =
            handle(seed, Weather { loss_permille: 50, repeat_permille: 50, ..Weather::FINE }, Keep::Text);
        handle.enter(|world| {
            world.set_boot(Arc::new(|sim| Box::pin(chatter(sim))));
            (0..3).for_each(|member| world.start(member));
        });
        handle.sleep(100_000_000).await;
        handle.enter(|world| {
            world.crash(0);
            world.lose_power(1);
            world.pause(2);
        });
        handle.sleep(50_000_000).await;
        handle.enter(|world| {
            world.start(0);
            world.start(1);
            world.resume(2);
            world.cut(0, 1);
        });
        handle.sleep(100_000_000).await;
        handle.enter(|world| world.mend(0, 1));
        handle.sleep(100_000_000).await;
        let ended = handle.enter(|world| {
            assert_eq!(world.violations(), []);
            assert!(world.counts()["net: message delivered"] > 100);
            assert!((0..3).all(|member| world.is_up(member)));
            (world.digest(), world.take_text().expect("it is traced"))
        });
        handle.end().await;
        ended
    };
    perform(seed, scenario).expect("the scenario does not panic")
}

#[test]
fn the_same_seed_gives_the_same_transcript() {
    let (digest, text) = run(5);
    let (again, same) = run(5);
    assert_eq!(text, same);
    assert_eq!(digest, again);
    let (other, different) = run(6);
    assert_ne!(text, different);
    assert_ne!(digest, other);
    for word in ["heard", "linked", "lost", "dies with its machine", "stands still", "goes on", "x m"] {
        assert!(text.contains(word), "no {word:?} in\n{text}");
    }
}

#[test]
fn a_dead_process_has_no_effects() {
    let grown = perform(1, || async {
        let handle = handle(1, Weather::FINE, Keep::Nothing);
        handle.enter(|world| {
            world.set_boot(Arc::new(|sim| Box::pin(chatter(sim))));
            world.start(0);
        });
        handle.sleep(50_000_000).await;
        let read = |handle: &WorldHandle| {
            handle.enter(|world| world.disk(0).cached("data").map(|(_, bytes)| bytes.len()).sum::<usize>())
        };
        handle.enter(|world| world.crash(0));
        let before = read(&handle);
        handle.sleep(50_000_000).await;
        let after = read(&handle);
        handle.end().await;
        (before, after)
    })
    .expect("no panic");
    assert!(grown.0 > 100);
    assert_eq!(grown.0, grown.1);
}

#[test]
fn synced_data_survives_power_loss() {
    for seed in 0..30 {
        perform(seed, move || async move {
            let handle = handle(seed, Weather::FINE, Keep::Nothing);
            handle.enter(|world| {
                world.set_boot(Arc::new(|sim| Box::pin(chatter(sim))));
                world.start(0);
            });
            handle.sleep(40_000_000 + seed * 777_777).await;
            let durable = |handle: &WorldHandle| {
                handle.enter(|world| world.disk(0).durable("data").map(|(_, b)| b.to_vec()).next())
            };
            let before = durable(&handle).expect("the name is durable");
            handle.enter(|world| world.lose_power(0));
            let after = durable(&handle).expect("the name is still durable");
            assert!(after.starts_with(&before), "seed {seed}");
            handle.end().await;
        })
        .expect("no panic");
    }
}

#[test]
fn a_failed_sync_halts_a_member_and_a_panic_is_a_violation() {
    let violations = perform(9, || async {
        let handle = handle(9, Weather::FINE, Keep::Nothing);
        handle.enter(|world| {
            world.set_boot(Arc::new(|sim| {
                Box::pin(async move {
                    if sim.member() == 1 {
                        sim.sleep_until(Moment(sim.now().0 + 20_000_000)).await;
                        panic!("on purpose");
                    }
                    chatter(sim).await
                })
            }));
            world.start(0);
            world.start(1);
        });
        handle.sleep(30_000_000).await;
        handle.enter(|world| {
            assert!(world.is_up(0) && !world.is_up(1));
            world.disk_mut(0).knobs.sync_fails_permille = 1000;
        });
        handle.sleep(30_000_000).await;
        let violations = handle.enter(|world| {
            assert!(!world.is_up(0));
            assert_eq!(world.counts()["member: halted"], 1);
            world.violations().to_vec()
        });
        handle.end().await;
        violations
    })
    .expect("the panic stays within its member");
    assert_eq!(violations.len(), 1);
    assert_eq!(
        (violations[0].checker.as_str(), violations[0].text.as_str()),
        ("panic", "m2 in boot: on purpose")
    );
    assert!(violations[0].event > 0, "an event stands before it");
}

#[test]
fn peers_answer_calls_unless_they_are_unreachable() {
    perform(2, || async {
        let handle = handle(2, Weather::FINE, Keep::Nothing);
        let (done, mut asked) = detcd_runtime_sim::oneshot();
        let done = std::sync::Mutex::new(Some(done));
        handle.enter(|world| {
            world.set_boot(Arc::new(move |sim| {
                let done = done.lock().expect("one thread").take_if(|_| sim.member() == 0);
                Box::pin(async move {
                    let Some(done) = done else { return chatter(sim).await };
                    sim.net().set_peers(&[peer(ids()[1])], &[]);
                    sim.sleep_until(Moment(sim.now().0 + 20_000_000)).await;
                    let first = sim.net().call(ids()[1], PeerCall::Version).await;
                    sim.handle().enter(|world| world.cut(1, 0));
                    let second = sim.net().call(ids()[1], PeerCall::Version).await;
                    let third = sim.net().call(MemberId(99), PeerCall::Version).await;
                    done.send([first, second, third]);
                    Ok(())
                })
            }));
            world.start(0);
            world.start(1);
        });
        let answers = asked.until(&handle, 30_000_000_000).await.expect("all calls end");
        assert!(matches!(&answers[0], Ok(PeerResponse::Version(v)) if v.server == "1"), "{answers:?}");
        assert_eq!(answers[1], Err(detcd_driver::CallFailed::Unreachable));
        assert_eq!(answers[2], Err(detcd_driver::CallFailed::Unreachable));
        handle.end().await;
    })
    .expect("no panic");
}

/// The world time, in milliseconds, that a member's 100 ms sleep takes while `course` changes the member's clock.
fn slept(course: impl AsyncFnOnce(&WorldHandle) + Send + 'static) -> u64 {
    perform(3, || async {
        let handle = handle(3, Weather::FINE, Keep::Nothing);
        let (done, mut asked) = detcd_runtime_sim::oneshot();
        let done = std::sync::Mutex::new(Some(done));
        handle.enter(|world| {
            world.set_boot(Arc::new(move |sim| {
                let done = done.lock().expect("one thread").take();
                Box::pin(async move {
                    let until = sim.now() + Span::millis(100);
                    sim.sleep_until(until).await;
                    assert!(sim.now() >= until);
                    if let Some(done) = done {
                        done.send(sim.handle().now());
                    }
                    Ok(())
                })
            }));
            world.start(0);
        });
        handle.sleep(10_000_000).await;
        course(&handle).await;
        let woke = asked.until(&handle, 10_000_000_000).await.expect("it wakes");
        handle.end().await;
        woke / 1_000_000
    })
    .expect("no panic")
}

#[test]
fn a_sleeping_task_follows_changes_of_its_clock() {
    assert_eq!(slept(async |_| {}), 100);
    let step = async |handle: &WorldHandle| {
        handle.enter(|world| world.set_clock(0, |clock, now| clock.step(now, 40_000_000)));
    };
    assert_eq!(slept(step), 60);
    let leap = async |handle: &WorldHandle| {
        handle.enter(|world| world.set_clock(0, |clock, now| clock.step(now, 5_000_000_000)));
    };
    assert_eq!(slept(leap), 10);
    let freeze = async |handle: &WorldHandle, catches_up: bool| {
        handle.enter(|world| world.set_clock(0, |clock, now| clock.freeze(now)));
        handle.sleep(300_000_000).await;
        handle.enter(|world| world.set_clock(0, move |clock, now| clock.thaw(now, catches_up)));
    };
    assert_eq!(slept(async move |handle| freeze(handle, false).await), 400);
    assert_eq!(slept(async move |handle| freeze(handle, true).await), 310);
    let others = async |handle: &WorldHandle| {
        handle.enter(|world| {
            world.set_clock(1, |clock, now| clock.step(now, 5_000_000_000));
            world.set_clock(0, |clock, _| clock.step_wall(-5_000_000_000));
        });
    };
    assert_eq!(slept(others), 100);
}

/// Runs `course` in a world with two members, and returns what it has counted.
fn heard(course: impl AsyncFnOnce(&WorldHandle, &mut Vec<u64>) + Send + 'static) -> Vec<u64> {
    perform(4, || async {
        let handle = handle(
            4,
            Weather { latency: detcd_runtime_sim::Latency::new(100, 0, 0, 0), ..Weather::FINE },
            Keep::Nothing,
        );
        handle.enter(|world| {
            world.set_boot(Arc::new(|sim| Box::pin(chatter(sim))));
            world.start(0);
            world.start(1);
        });
        handle.sleep(100_000_000).await;
        let mut counts = Vec::new();
        course(&handle, &mut counts).await;
        handle.end().await;
        counts
    })
    .expect("no panic")
}

fn delivered(handle: &WorldHandle) -> u64 {
    handle.enter(|world| world.counts()["net: message delivered"])
}

#[test]
fn a_clogged_link_delays_messages_and_loses_none() {
    let counts = heard(async |handle, counts| {
        counts.push(delivered(handle));
        handle.enter(|world| {
            world.clog(0, 1);
            world.clog(1, 0);
            world.clog(1, 0);
        });
        handle.sleep(50_000_000).await;
        counts.push(delivered(handle));
        handle.enter(|world| {
            world.unclog(0, 1);
            world.unclog(1, 0);
        });
        handle.sleep(1_000_000).await;
        counts.push(delivered(handle));
        handle.enter(|world| world.unclog(1, 0));
        handle.sleep(1_000_000).await;
        counts.push(delivered(handle));
    });
    // A member sends about every other millisecond.
    assert_eq!(counts[0], counts[1], "{counts:?}");
    assert!((15..=60).contains(&(counts[2] - counts[1])), "{counts:?}");
    assert!((15..=60).contains(&(counts[3] - counts[2])), "{counts:?}");
}

#[test]
fn overheard_messages_are_delivered_again_at_once() {
    let counts = heard(async |handle, counts| {
        handle.enter(|world| world.overhear(0, 1));
        handle.sleep(30_000_000).await;
        counts.push(delivered(handle));
        handle.enter(|world| world.repeat_overheard(0, 1));
        handle.sleep(100_000).await;
        counts.push(delivered(handle));
        handle.enter(|world| world.repeat_overheard(0, 1));
        handle.sleep(100_000).await;
        counts.push(delivered(handle));
    });
    assert!(counts[1] - counts[0] >= 12, "{counts:?}");
    assert!(counts[2] - counts[1] <= 1, "{counts:?}");
}

#[test]
fn a_full_window_fills_the_queue_of_the_transport_until_it_is_healed() {
    heard(async |handle, _| {
        handle.enter(|world| {
            world.link_settings.stream_queue = 4;
            world.crash(0);
            world.start(0);
            world.links.of_mut(0, 1).window = 1;
            world.links.of_mut(0, 1).slowness_ns = 50_000_000;
        });
        handle.sleep(7_000_000_000).await;
        handle.enter(|world| {
            let lost = world.counts()["net: buffer full"];
            assert!(lost >= 12, "a few come through: {lost}");
            world.cut_half_open(0, 1);
            assert_eq!(world.broken_link(), None, "a link that is cut needs no streams");
            world.heal_links();
        });
        handle.sleep(500_000_000).await;
        let full = handle.enter(|world| world.counts()["net: buffer full"]);
        handle.sleep(20_000_000).await;
        handle.enter(|world| {
            assert_eq!(world.counts()["net: buffer full"], full, "healed");
            assert_eq!((world.broken_link(), world.violations()), (None, &[][..]));
        });
    });
}

#[test]
fn a_fuse_kills_in_place_of_the_effect() {
    heard(async |handle, _| {
        let syncs = |handle: &WorldHandle| {
            handle.enter(|world| world.disk(0).durable("data").map(|(_, b)| b.len()).sum::<usize>())
        };
        let before = syncs(handle);
        // Each fsync covers two records. The fuse lets two more fsyncs pass, and another may already be in flight.
        handle.enter(|world| world.light_fuse(0, Effect::Sync, 2, false));
        handle.sleep(50_000_000).await;
        assert!(!handle.enter(|world| world.is_up(0)));
        assert!([2 * 16, 3 * 16].contains(&(syncs(handle) - before)));
        handle.enter(|world| {
            world.light_fuse(1, Effect::Send, 0, true);
            world.put_out_fuse(1);
        });
        handle.sleep(10_000_000).await;
        handle.enter(|world| {
            assert!(world.is_up(1));
            assert_eq!(world.counts()["process: died at an effect"], 1);
            world.fail_permanently(1);
            world.start(1);
        });
        handle.sleep(10_000_000).await;
        assert!(!handle.enter(|world| world.is_up(1)), "a permanent failure is permanent");
    });
}

/// Each observer's name with the events that it was shown.
#[derive(Clone, Default)]
struct Seen(Arc<Mutex<Vec<(&'static str, Kind)>>>);

impl Seen {
    fn add(&self, observer: &'static str, kind: Kind) {
        self.0.lock().expect("no observer panics").push((observer, kind));
    }
}

struct WithArms(Seen);

observer! {
    impl Observer for WithArms (&mut self, _) {
        Noted { line: "a line", .. } => { self.0.add("arms", Kind::Noted) }
        Compacted { member } if member == 0 => { self.0.add("arms", Kind::Compacted) }
    }
}

struct WithKinds(&'static str, &'static [Kind], Seen);

impl Observer for WithKinds {
    fn kinds(&self) -> &'static [Kind] {
        self.1
    }

    fn happened(&mut self, what: &WorldEvent<'_>, _: &mut World) {
        self.2.add(self.0, what.kind());
    }
}

#[test]
fn observers_see_the_kinds_that_they_name() {
    let seen = Seen::default();
    let arms = WithArms(seen.clone());
    assert_eq!(arms.kinds(), [Kind::Noted, Kind::Compacted]);
    let all = WithKinds("all", Kind::ALL, seen.clone());
    let some = WithKinds("some", &[Kind::Compacted, Kind::Truncated, Kind::Compacted], seen.clone());
    perform(1, move || async move {
        let handle = handle(1, Weather::FINE, Keep::Nothing);
        handle.enter(|world| {
            world.add_observer(all);
            world.add_observer(arms);
            world.add_observer(some);
            world.observe(&WorldEvent::Truncated { member: 0 });
            world.observe(&WorldEvent::Noted { member: 0, line: "a line" });
            world.observe(&WorldEvent::Booting { member: 0 });
            world.observe(&WorldEvent::Compacted { member: 0 });
        });
        handle.end().await;
    })
    .expect("no panic");
    let expected = [
        ("all", Kind::Truncated),
        ("some", Kind::Truncated),
        ("all", Kind::Noted),
        ("arms", Kind::Noted),
        ("all", Kind::Booting),
        ("all", Kind::Compacted),
        ("arms", Kind::Compacted),
        ("some", Kind::Compacted),
    ];
    assert_eq!(*seen.0.lock().expect("no observer panics"), expected);
}
