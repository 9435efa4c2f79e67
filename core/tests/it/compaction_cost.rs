//! A compaction skips unchanged records, and gets the results of a full scan.
use detcd_core::{ClusterId, Config, Member, MemberId, Rng, store::Store};

fn skipping_store(compaction_slice: usize) -> Store {
    let me = Member {
        id: MemberId(1),
        name: String::new(),
        peer_urls: vec![],
        client_urls: vec![],
        is_learner: false,
    };
    let mut config = Config::new(me, ClusterId(1), Vec::new());
    config.limits.store.compaction_slice = compaction_slice;
    Store::default().with_limits_of(&config)
}

/// Compacts everything, and returns the number of visits.
fn compact(store: &mut Store) -> usize {
    store.compact(store.keyspace().revision()).unwrap();
    usize::MAX - store.compact_merged(usize::MAX, 1)
}

#[test]
fn the_cost_follows_the_writes() {
    const KEYS: u64 = 20_000;
    let (mut store, mut rng) = (skipping_store(32), Rng::from_seed(1));
    for key in 0..KEYS {
        store.begin().put(&key.to_be_bytes(), b"old", 0);
    }
    assert_eq!(compact(&mut store), KEYS as usize);
    // Enough rounds to show if the runs wear down to single records.
    for round in 0..2000 {
        for _ in 0..5 {
            store.begin().put(&rng.below(KEYS).to_be_bytes(), b"new", 0);
        }
        let visits = compact(&mut store);
        assert!(visits < KEYS as usize / 10, "{visits} visits in round {round}");
        assert_eq!(store.keyspace().record_count(), KEYS as usize);
    }
}

#[test]
fn writes_between_slices_leave_the_hashes_of_a_full_scan() {
    for seed in 0..100 {
        let mut rng = Rng::from_seed(seed);
        let mut stores = [skipping_store(1 + rng.below(8) as usize), Store::default()];
        let (keys, merged_max) = (5 + rng.below(200), 1 + rng.below(3) as usize);
        for _ in 0..20 {
            for _ in 0..40 {
                let writes = Vec::from_iter((0..rng.below(4)).map(|_| (rng.below(keys), rng.below(5))));
                let (compacts, lag) = (rng.below(8) == 0, rng.below(6) as i64);
                for store in &mut stores {
                    let mut txn = store.begin();
                    for (key, value) in &writes {
                        match value {
                            0 => txn.delete(&key.to_be_bytes()),
                            _ => txn.put(&key.to_be_bytes(), &value.to_be_bytes(), 0),
                        };
                    }
                    let revision = txn.revision() - lag;
                    if compacts && revision > store.keyspace().compact_revision() {
                        store.compact(revision).unwrap();
                    }
                }
                stores[0].compact_merged(rng.below(30) as usize, merged_max);
                stores[1].compact_step(usize::MAX);
                let [hash, expected] = stores
                    .each_ref()
                    .map(|store| store.keyspace().hash_kv(store.keyspace().compact_revision()));
                assert_eq!(hash, expected, "seed {seed}");
            }
            while !stores[0].compact_step(7) {}
            let [result, expected] = stores
                .each_ref()
                .map(|store| (store.keyspace().compaction_hashes(), store.keyspace().record_count()));
            assert_eq!(result, expected, "seed {seed}");
        }
    }
}
