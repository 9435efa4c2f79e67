//! A bit flips in one member's WAL while a second member lags and the third is down. The two running members must not
//! elect a leader that lacks acknowledged writes.
use crate::{
    cluster::{configs, simulate},
    files::{Files, entries},
};
use detcd_core::Span;

const KEYS: usize = 12;

fn key(write: usize) -> String {
    format!("k{write}")
}

#[test]
fn a_damaged_and_a_lagging_member_serve_everything_or_nothing() {
    let (damaged, lagging) = simulate(async |cluster| {
        let configs = configs(3);
        let nodes = cluster.all_ready(&configs).await;
        cluster.put(&nodes[0], &key(0), "v").await.unwrap();
        cluster.sleep(Span::secs(1)).await;
        let ids = [0, 1, 2].map(|slot| configs[slot].me.id);
        cluster.isolate(ids[2]);
        for write in 1..KEYS {
            while cluster.put(&nodes[write % 2], &key(write), "v").await.is_err() {}
        }
        // Wait until both connected members have every write in their WAL.
        cluster.sleep(Span::secs(1)).await;
        ids.iter().for_each(|id| cluster.kill(*id));
        (Files(cluster.files(ids[1])), Files(cluster.files(ids[2])))
    });

    // Every bit of the length, the type and the checksum of a record in the middle and of the last entry.
    let mut disk = damaged.clone();
    let (mut bits, mut end) = (Vec::new(), 0);
    disk.log(|log, frames| {
        let entries = entries(frames);
        for frame in [entries[entries.len() / 2], entries[entries.len() - 1]] {
            bits.extend(frame.at.start * 8..(frame.at.start + 14) * 8);
        }
        end = log.len();
    });
    let (mut refused, mut served) = (0, 0);
    for bit in bits {
        let (mut disk, lagging) = (damaged.clone(), lagging.0.clone());
        disk.log(|log, _| {
            log.resize(end + 4096, 0);
            log[bit / 8] ^= 1 << (bit % 8);
        });
        let held = simulate(async move |cluster| {
            let configs = configs(3);
            cluster.replace_files(configs[1].me.id, disk.0);
            cluster.replace_files(configs[2].me.id, lagging);
            let other = cluster.start(&configs[2]).await.unwrap();
            let Ok(node) = cluster.start(&configs[1]).await else {
                cluster.sleep(Span::secs(5)).await;
                assert!(cluster.get(&other, &key(0)).await.is_err(), "one member of three has no quorum");
                return None;
            };
            node.ready().await;
            let mut held = 0;
            for write in 0..KEYS {
                held += usize::from(cluster.get(&other, &key(write)).await.unwrap().is_some());
            }
            Some(held)
        });
        match held {
            None => refused += 1,
            Some(held) => {
                assert_eq!(held, KEYS, "byte {}, bit {}", bit / 8, bit % 8);
                served += 1;
            }
        }
    }
    // Only flips in the stamp, four bits of each record's length field, are harmless in a complete WAL.
    assert_eq!((refused, served), (2 * 14 * 8 - 8, 8));
}
