//! The files of a stopped etcd member, for an import in place.
use super::{conf_state, image};
use crate::origin::plan::Past;
use bytes::Bytes;
use detcd_core::{
    Config, Member, View,
    checkpoint::{LogPosition, snap},
    wal::Writer,
};
use detcd_proto::{etcdserverpb::Metadata, raftpb::HardState, walpb};
use detcd_runtime_sim::Rng;
use std::collections::BTreeMap;

pub struct StoppedEtcd {
    /// By their names below the data directory.
    pub files: BTreeMap<String, Bytes>,
    /// The state after all entries of its WAL.
    pub view: View,
    pub position: LogPosition,
}

impl StoppedEtcd {
    /// The first founder. Its WAL has up to three segments, of which the first may be purged. Like etcd 3.8, it may have no
    /// `.snap` file.
    pub fn draw(past: Past, founders: &[Member], config: &Config, rng: &mut Rng) -> StoppedEtcd {
        let log = past.draw_log(founders, config);
        let position =
            |index| LogPosition { index, term: log.term_at(index), conf_state: conf_state(founders) };
        let view = |index| log.state_at(index, config).view();
        // By this index every founder has published itself.
        let (first, last) = (founders.len() as u64 * 2 + 1, log.last_index());
        let marked = rng.between(first, last - 2);
        let applied = rng.between(marked + 1, last - 1);
        let commit = rng.between(applied, last);

        let metadata = Metadata { node_id: config.me.id.0, cluster_id: config.cluster_id.0 };
        let mut writer = Writer::create(&metadata, if rng.coin() { 1 } else { u64::MAX });
        let (mut wal, mut from) = (BTreeMap::<String, Vec<u8>>::new(), 0);
        for to in [marked, applied, last] {
            let state = HardState { term: log.term_at(to), vote: config.me.id.0, commit: commit.min(to) };
            writer.save(&log.entries[from as usize..to as usize], Some(&state));
            if to == applied {
                let LogPosition { index, term, conf_state } = position(marked);
                writer.mark_checkpoint(&walpb::Snapshot { index, term, conf_state: Some(conf_state) });
            }
            let (segment, bytes) = writer.take_write().expect("something was written");
            wal.entry(format!("member/wal/{}", segment.file_name())).or_default().extend(bytes);
            from = to;
        }
        if wal.len() > 1 && rng.coin() {
            wal.pop_first();
        }
        let mut files = wal;
        files.insert(
            format!("{}/{}", snap::SNAP_DIR, snap::BACKEND_FILE),
            image(view(applied), &position(applied)),
        );
        if rng.coin() {
            let name = format!("{}/{}", snap::SNAP_DIR, snap::file_name(log.term_at(marked), marked));
            files.insert(name, snap::encode(&snap::message(&view(marked), &position(marked))));
        }
        let files = files.into_iter().map(|(name, bytes)| (name, bytes.into())).collect();
        StoppedEtcd { files, view: view(last), position: position(last) }
    }
}
