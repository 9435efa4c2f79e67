//! A commit overwrites or truncates no row that a view refers to. A simulated mmap is a copy and would hide that.

use detcd_core::{KeyRange, checkpoint::page::PAGE_BYTES, meter::unmetered, store::Keyspace};
use detcd_runtime_sim::{Nodes, Slot, World, observer};
use detcd_testkit::wal::backend;
use std::collections::BTreeMap;

/// Replaced pages are free after two commits, unless a reader keeps them.
const COMMITS_PER_READ: u32 = 5;

/// Acts as a slow reader of each member.
pub struct PinnedRows {
    nodes: Nodes,
    views: BTreeMap<Slot, (Keyspace, u32)>,
}

fn is_readable(view: &Keyspace, file: &[u8]) -> bool {
    unmetered(|| {
        view.stored_changes_from((0, 0))
            .chain(view.range(&KeyRange::all(), 0))
            .all(|record| record.is_readable_in(file))
    })
}

impl PinnedRows {
    pub fn new(nodes: Nodes) -> PinnedRows {
        PinnedRows { nodes, views: BTreeMap::new() }
    }

    fn committing(&mut self, member: Slot, world: &mut World) {
        let (disk, file) = (world.disk(member), backend(world, member));
        match self.views.remove(&member) {
            // Hold no view on a fixed-size disk: the member could not cancel this reader to free space.
            _ if disk.space.size.is_some() || disk.was_damaged() || disk.broke_a_promise() => {}
            Some((view, commits)) if commits < COMMITS_PER_READ => {
                drop(self.views.insert(member, (view, commits + 1)))
            }
            Some((view, _)) => {
                if !is_readable(&view, file) {
                    world.report_violation(
                        "forgets-safely",
                        format!(
                            "m{} reuses pages that a view of revision {} reads",
                            member + 1,
                            view.revision()
                        ),
                    );
                }
            }
            None => {
                // Just after a leader's snapshot, the view can refer to another file.
                let view = self.nodes.running(world, member).map(|node| node.latest().view.keyspace.clone());
                self.views
                    .extend(view.filter(|view| is_readable(view, file)).map(|view| (member, (view, 1))));
            }
        }
    }
}

observer! {
    impl Observer for PinnedRows (&mut self, world) {
        PagesWritten { member, name, offset } if offset <= PAGE_BYTES as u64 && name.ends_with("/db") && !world.is_calm => {
            self.committing(member, world)
        }
        Synced { .. } if world.is_calm => { self.views.clear() }
        Renamed { member, name } if name.ends_with("/db") => { self.views.remove(&member); }
        Booting { member } => { self.views.remove(&member); }
        Died { member, .. } => { self.views.remove(&member); }
    }
}
