//! The chain of an earlier cluster that was restored with the same URLs. It has the IDs, indexes and terms with which
//! the cluster of the run begins, and other keys.
use crate::world::cluster::Cluster;
use detcd_archive::{ChainId, ChainName, EntryFile, Link, Memory, Packing, Timed};
use detcd_core::{
    checkpoint::{LoadedState, Replay},
    state::bootstrap_entries,
};
use detcd_proto::{
    Message as _,
    etcdserverpb::{InternalRaftRequest, Metadata, PutRequest},
    raftpb::Entry,
};

/// Before any run, in milliseconds since 1970.
const TIME: u64 = 1_767_225_000_000;
/// The term of the first leader.
const TERM: u64 = 2;

fn put(index: u64) -> Entry {
    let put = PutRequest { key: "earlier".into(), value: index.to_string().into(), ..PutRequest::default() };
    let request = InternalRaftRequest { id: index, put: Some(put), ..InternalRaftRequest::default() };
    Entry { index, term: TERM, data: Some(request.encode_to_vec().into()), ..Entry::default() }
}

/// Writes a full copy at the first leader's empty entry, followed by `puts` puts.
pub fn write(store: &Memory, cluster: &Cluster, puts: u64) -> ChainName {
    let (config, founding) = (cluster.config(0), bootstrap_entries(&cluster.settings().founders()));
    let chain = ChainName { cluster: config.cluster_id, id: ChainId { time: TIME, salt: 0 } };
    let (index, mut replay) =
        (founding.len() as u64 + 1, Replay::new(LoadedState::empty(&Metadata::default())));
    // This put stands for the restored data. A full copy does not show what its last entry was.
    for entry in founding.iter().chain([&put(index)]) {
        replay.apply(entry, &mut Vec::new()).expect("entries of our own");
    }
    let (state, by) = ((replay.view(), replay.log_position()), (config.me.id, 0));
    store.objects().extend(Packing::new(chain, state, TIME, Link::default(), by, usize::MAX));
    if puts > 0 {
        let timed = |index| Timed { entry: put(index), time: TIME + 1, is_late: false };
        let file = EntryFile {
            member: config.me.id,
            before: Link::default(),
            entries: (index + 1..=index + puts).map(timed).collect(),
            revision: replay.revision() + puts as i64,
            lease_ttl_min: 0,
            learner_limits: Vec::new(),
            bytes_since_copy: 0,
        };
        store.objects().insert(chain.file(file.name()), file.encode(chain));
    }
    chain
}
