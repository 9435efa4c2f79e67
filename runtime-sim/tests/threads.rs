//! Work keeps a member's thread busy, on every engine.
use detcd_core::{MemberId, Span, meter};
use detcd_driver::Runtime;
use detcd_runtime_sim::{
    Keep, Setup, Sim, WorldHandle, clock::Clock, links::Weather, observer, perform, perform_queued,
    perform_tasks,
};
use std::sync::{Arc, Mutex};

const MS: u64 = 1_000_000;

/// Names of steps, with the millisecond in which each ran.
#[derive(Clone, Default)]
struct Steps(Arc<Mutex<Vec<(&'static str, u64)>>>);

impl Steps {
    fn note(&self, name: &'static str, sim: &Sim) {
        self.0.lock().expect("no step panics").push((name, sim.handle().now() / MS));
    }

    /// A task that wakes after `ms`, and visits the given number of records.
    fn task(
        &self,
        sim: &Sim,
        name: &'static str,
        ms: u64,
        records: usize,
    ) -> impl Future<Output = ()> + use<> {
        let (steps, sim) = (self.clone(), sim.clone());
        async move {
            sim.sleep_until(sim.now() + Span::millis(ms)).await;
            steps.note(name, &sim);
            meter::records(records);
        }
    }
}

observer! {
    impl Observer for Steps (&mut self, world) {
        Worked { task, is_orphan: true, .. } => { self.0.lock().expect("no step panics").push((task.name, world.now() / MS)) }
    }
}

/// Runs one member and checks its steps. Until `waived_ms`, each visited record costs one millisecond.
fn assert_steps(boot: fn(&Sim, &Steps), waived_ms: u64, expected: &[(&str, u64)]) {
    let scenario = move || async move {
        let (members, clocks) = (vec![MemberId(1)], vec![Clock::TRUE]);
        let setup =
            Setup { seed: 1, members, clocks, weather: Weather::FINE, keep: Keep::Nothing, budget: 1_000 };
        let (handle, steps) = (WorldHandle::new(setup), Steps::default());
        let booted = steps.clone();
        handle.enter(|world| {
            world.add_observer(steps.clone());
            world.set_work_cost(0, MS);
            world.set_boot(Arc::new(move |sim| {
                boot(&sim, &booted);
                Box::pin(async { Ok(()) })
            }));
            world.start(0);
            world.after(waived_ms * MS, |world| world.waive_work_cost(0));
        });
        handle.sleep(1_000 * MS).await;
        handle.end().await;
        steps.0.lock().expect("no step panics").clone()
    };
    for steps in [perform(1, scenario), perform_tasks(1, scenario), perform_queued(1, scenario)] {
        assert_eq!(steps.expect("the scenario ends"), expected);
    }
}

fn busy_serving_thread(sim: &Sim, steps: &Steps) {
    sim.spawn("task", steps.task(sim, "heavy", 1, 100));
    sim.spawn("task", steps.task(sim, "first", 2, 10));
    sim.spawn("task", steps.task(sim, "second", 3, 0));
    sim.spawn("task", steps.task(sim, "third", 4, 0));
    sim.spawn_consensus("task", steps.task(sim, "consensus", 5, 100));
    sim.spawn_worker("task", steps.task(sim, "worker", 6, 0));
    sim.spawn_pinned("task", steps.task(sim, "dedicated", 7, 100));
    sim.spawn_pinned("task", steps.task(sim, "another", 8, 0));
}

const UNDELAYED: [(&str, u64); 5] =
    [("heavy", 1), ("consensus", 5), ("worker", 6), ("dedicated", 7), ("another", 8)];

#[test]
fn work_delays_the_tasks_of_its_thread_in_order_and_no_others() {
    let delayed = [("first", 101), ("second", 111), ("third", 111)];
    assert_steps(busy_serving_thread, 900, &[&UNDELAYED[..], &delayed].concat());
}

#[test]
fn waiving_the_cost_frees_busy_threads() {
    let delayed = [("first", 50), ("second", 50), ("third", 50)];
    assert_steps(busy_serving_thread, 50, &[&UNDELAYED[..], &delayed].concat());
}

#[test]
fn bytes_cost_time_and_work_inside_the_world_does_not() {
    let boot = |sim: &Sim, steps: &Steps| {
        let (task_sim, steps) = (sim.clone(), steps.clone());
        sim.spawn("task", async move {
            meter::bytes(20 << 10);
            task_sim.handle().enter(|_| meter::records(100));
            task_sim.yield_now().await;
            steps.note("resumed", &task_sim);
        });
    };
    assert_steps(boot, 900, &[("resumed", 20)]);
}

#[test]
fn a_job_is_an_orphan_once_the_task_that_spawned_it_has_ended() {
    let boot = |sim: &Sim, steps: &Steps| {
        let (caller, steps) = (sim.clone(), steps.clone());
        sim.spawn("caller", async move {
            caller.spawn_worker("early orphan", steps.task(&caller, "early", 1, 1));
            caller.spawn_worker("late orphan", steps.task(&caller, "late", 9, 1));
            caller.sleep_until(caller.now() + Span::millis(5)).await;
        });
    };
    assert_steps(boot, 900, &[("early", 1), ("late", 9), ("late orphan", 9)]);
}
