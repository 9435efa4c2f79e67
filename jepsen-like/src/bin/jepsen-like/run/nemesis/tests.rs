use super::damage::Damage;
use super::{Mount, Nemesis, Shape, plan};
use crate::run::links::{Endpoint, Link};
use clap::ValueEnum as _;

/// The stalled links as (from, to), where member 1 leads.
fn stalled(shape: Shape, members: usize) -> Vec<(usize, usize)> {
    let links = shape.links(members, 1, Link::Stalled);
    let pairs = (0..members).flat_map(|from| (0..members).map(move |to| (from, to)));
    pairs
        .filter(|(from, to)| links.between(Endpoint::Member(*from), Endpoint::Member(*to)) == Link::Stalled)
        .collect()
}

#[test]
fn partitions_stall_the_right_links() {
    let alone = [(0, 1), (1, 0), (1, 2), (2, 1)];
    assert_eq!(stalled(Shape::Alone, 3), alone);
    assert_eq!(stalled(Shape::Halves, 3), alone, "of three one is the minority");
    assert_eq!(stalled(Shape::Halves, 5).len(), 2 * 2 * 3);
    assert_eq!(stalled(Shape::LeaderMuted, 3), [(1, 0), (1, 2)]);
    assert_eq!(stalled(Shape::LeaderDeaf, 3), [(0, 1), (2, 1)]);
    assert_eq!(stalled(Shape::Ring, 3), [(0, 1), (1, 0)], "both hear the third");
    assert_eq!(stalled(Shape::Ring, 5).len(), 5 * 2, "each hears two of four");
}

#[test]
fn a_seed_determines_a_plan_with_every_fault() {
    let kinds = Nemesis::value_variants();
    let texts = |seed| -> Vec<String> {
        plan(seed, kinds, 3).take(kinds.len()).map(|step| step.fault.to_string()).collect()
    };
    assert_eq!(texts(5), texts(5));
    assert_ne!(texts(5), texts(6));
    assert!(texts(5).iter().any(|text| text.starts_with("partition")));
    assert_eq!(plan(5, &[], 3).count(), 0);
}

#[test]
fn damage_affects_only_written_records() {
    let folder = std::env::temp_dir().join(format!("jepsen-like-damage-{}", std::process::id()));
    let wal = folder.join("member/wal");
    std::fs::create_dir_all(&wal).unwrap();
    std::fs::write(wal.join("0.wal"), [7; 10]).unwrap();
    // Preallocated, as etcd's segments are.
    std::fs::write(wal.join("1.wal"), [[7; 10], [0; 10]].concat()).unwrap();
    Damage::Flip { permille: 999 }.apply(&folder).unwrap();
    assert_eq!(std::fs::read(wal.join("1.wal")).unwrap()[9], 3);
    Damage::Cut { bytes: 4 }.apply(&folder).unwrap();
    assert_eq!(std::fs::read(wal.join("1.wal")).unwrap(), [7; 6]);
    assert_eq!(std::fs::read(wal.join("0.wal")).unwrap(), [7; 10]);
    std::fs::remove_dir_all(&folder).unwrap();
}

#[test]
fn a_small_disk_leaves_only_saved_files() {
    let folder = std::env::temp_dir().join(format!("jepsen-like-disk-{}", std::process::id()));
    let small = folder.join("small");
    // Without the privilege to mount, `Mount::new` must leave no directory behind.
    if let Ok(mount) = Mount::new(small.clone()) {
        std::fs::create_dir_all(small.join("m1.etcd/member")).unwrap();
        std::fs::write(small.join("m1.etcd/member/log"), "1").unwrap();
        mount.save(&folder).unwrap();
        drop(mount);
        assert_eq!(std::fs::read(folder.join("m1.etcd/member/log")).unwrap(), b"1");
    }
    assert!(!small.exists());
    std::fs::remove_dir_all(&folder).unwrap();
}
