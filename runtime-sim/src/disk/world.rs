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

    /// Writes at `offset`, or appends if it is `None`.
    pub(crate) fn write_file(
        &mut self,
        member: Slot,
        file: Inode,
        offset: Option<u64>,
        bytes: Bytes,
    ) -> io::Result<()> {
        let mut result =
            self.intercept_file(member, if offset.is_some() { "write_at" } else { "append" }, file);
        let (disk, rng) =
            (&mut self.members[member].disk, self.generators.machine(Choice::AppendFault, member));
        let growth = offset.map_or(bytes.len(), |offset| {
            (offset as usize + bytes.len()).saturating_sub(disk.len(file) as usize)
        });
        let mut counted = None;
        if result.is_ok() && (disk.knobs.full || disk.is_in_full_folder(file) || disk.overflows(file, growth))
        {
            (result, counted) = (
                Err(io::Error::new(io::ErrorKind::StorageFull, "no space left on device")),
                Some("disk: full"),
            );
        } else if result.is_ok() && rng.permille(disk.knobs.append_fails_permille) {
            (result, counted) = (Err(io::Error::other("input/output error")), Some("disk: write failed"));
        }
        match (offset, &result) {
            (None, Ok(())) => disk.append(file, bytes),
            (None, Err(_)) => disk.fail_append(file, bytes, rng),
            (Some(offset), Ok(())) => disk.write_at(file, offset, bytes),
            (Some(offset), Err(_)) => disk.write_at(
                file,
                offset,
                bytes.slice(..rng.index(bytes.len() + 1) / super::SECTOR * super::SECTOR),
            ),
        }
        counted.into_iter().for_each(|what| self.count(what));
        result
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
