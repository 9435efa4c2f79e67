//! Corruption checks find a member with different data, and no other.
use detcd_simtests::run::{self, Options, Verdict};

#[test]
fn no_fault_raises_a_corruption_alarm() {
    let options = Options::default();
    let plans = (0..).map(|seed| (seed, run::plan(seed, options)));
    for (seed, plan) in plans.filter(|(_, plan)| plan.settings.corrupt_check_ms > 0).take(4) {
        assert_eq!(run::run_plan(plan, options).verdict, Verdict::Clean, "seed {seed:#x}");
    }
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn a_corrupt_member_is_named_by_the_alarm() {
    use detcd_core::{SeededBug, SeededBugs};
    use detcd_proto::etcdserverpb as pb;
    use detcd_runtime_sim::{Keep, clock::Clock, links::Weather, perform_queued};
    use detcd_simtests::{plan::settings::Settings, world::cluster::Cluster};

    let plans = (0..).map(|seed| run::plan(seed, Options::default()));
    let plan =
        plans.into_iter().find(|plan| (plan.settings.members, plan.settings.spares) == (3, 0)).unwrap();
    let settings = Settings {
        corrupt_check_ms: 50,
        bugs: SeededBugs::only(SeededBug::PutsAnotherValue),
        ..plan.settings
    };
    let named = perform_queued(1, move || async move {
        let cluster =
            Cluster::new(1, settings, vec![Clock::TRUE; 3], Weather::FINE, Keep::Nothing, 5_000_000);
        let handle = cluster.handle().clone();
        handle.enter(|world| (0..3).for_each(|slot| world.start(slot)));
        let mut named = Vec::new();
        for number in 0..500 {
            handle.sleep(20_000_000).await;
            let Some((node, _)) = cluster.node(0) else { continue };
            let put =
                pb::PutRequest { key: "k".into(), value: number.to_string().into(), ..Default::default() };
            node.put(put).await.ok();
            let view = node.latest().view.clone();
            let last = view.members.last().map_or(0, |member| member.id.0);
            named = view.alarms.iter().map(|alarm| (alarm.member_id, alarm.alarm, last)).collect();
            if !named.is_empty() {
                break;
            }
        }
        cluster.end().await;
        named
    })
    .unwrap();
    let corrupt = i32::from(pb::AlarmType::Corrupt);
    assert!(matches!(named[..], [(id, alarm, last)] if id == last && alarm == corrupt), "{named:?}");
}
