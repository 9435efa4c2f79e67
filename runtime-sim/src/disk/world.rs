//! Disk operations of members: how long they take, and whether they fail.
use super::Inode;
use crate::{
    chance::Choice,
    event::{Event, WorldEvent},
    slot::Slot,
    world::World,
};
use bytes::Bytes;
use std::io;

impl World {
    pub(crate) fn disk_ends(&mut self, member: Slot) -> u64 {
        let now = self.now();
        self.members[member].disk.knobs.append_ends(now, self.generators.machine(Choice::AppendTime, member))
    }

    pub(crate) fn sync_ends(&mut self, member: Slot) -> (u64, u64) {
        let now = self.now();
        self.members[member].disk.knobs.sync_ends(now, self.generators.machine(Choice::SyncTime, member))
    }

    pub(crate) fn append(&mut self, member: Slot, file: Inode, bytes: Bytes) -> io::Result<()> {
        if let Err(error) = self.intercept_file(member, "append", file) {
            self.members[member].disk.fail_append(
                file,
                bytes,
                self.generators.machine(Choice::AppendFault, member),
            );
            return Err(error);
        }
        let (disk, disk_rng) =
            (&mut self.members[member].disk, self.generators.machine(Choice::AppendFault, member));
        let full = disk.knobs.full || disk.is_in_full_folder(file) || disk.overflows(file, bytes.len());
        if full || disk_rng.permille(disk.knobs.append_fails_permille) {
            disk.fail_append(file, bytes, disk_rng);
            self.count(if full { "disk: full" } else { "disk: write failed" });
            let kind = if full { io::ErrorKind::StorageFull } else { io::ErrorKind::Other };
            let text = if full { "no space left on device" } else { "input/output error" };
            return Err(io::Error::new(kind, text));
        }
        disk.append(file, bytes);
        Ok(())
    }

    pub(crate) fn sync(&mut self, member: Slot, file: Inode) -> io::Result<()> {
        if let Err(error) = self.intercept_file(member, "sync", file) {
            self.members[member].disk.fail_sync(file, self.generators.machine(Choice::SyncFault, member));
            return Err(error);
        }
        let (disk, disk_rng) =
            (&mut self.members[member].disk, self.generators.machine(Choice::SyncFault, member));
        if disk.knobs.sync_lies {
            disk.lie(file);
            let name = disk.written_name(file);
            self.record(&Event::Sync { member, file, ok: true });
            self.count("disk: sync lied");
            self.observe(&WorldEvent::Synced { member, name: &name });
            return Ok(());
        }
        if std::mem::take(&mut disk.knobs.next_sync_fails)
            || disk_rng.permille(disk.knobs.sync_fails_permille)
        {
            disk.fail_sync(file, disk_rng);
            self.record(&Event::Sync { member, file, ok: false });
            self.count("disk: sync failed");
            if self.members[member].disk.has_dropped_pages(file) {
                self.count("disk: dropped pages stay readable");
            }
            self.observe(&WorldEvent::SyncFailed { member });
            return Err(io::Error::other("input/output error"));
        }
        disk.sync(file);
        let name = disk.written_name(file);
        self.record(&Event::Sync { member, file, ok: true });
        self.observe(&WorldEvent::Synced { member, name: &name });
        Ok(())
    }
}
