//! The driver's `Disk` port. Every operation takes simulated time; a dead member's operations never complete.
use super::Inode;
use crate::{
    event::{Event, WorldEvent},
    oneshot::oneshot,
    transcript::StableHasher,
    world::{Life, World, WorldHandle},
};
use bytes::Bytes;
use detcd_driver::{DirUsage, Disk, File};
use std::{future::pending, io, sync::Arc};

#[derive(Clone)]
pub struct SimDisk {
    pub(crate) handle: WorldHandle,
    pub(crate) life: Arc<Life>,
}

pub struct SimFile {
    disk: SimDisk,
    inode: Inode,
    holder: Arc<()>,
}

struct Mapped {
    bytes: Bytes,
    _life: Arc<()>,
    _holder: Arc<()>,
}

impl AsRef<[u8]> for Mapped {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl SimDisk {
    fn intercept(&self, method: &'static str, path: &str) -> io::Result<()> {
        let SimDisk { handle, life } = self;
        handle.enter(
            |world| if world.is_alive(life) { world.intercept(life.member, method, path) } else { Ok(()) },
        )
    }

    /// Applies an operation to the disk immediately, and returns after its simulated latency.
    async fn operate<T>(&self, begin: impl FnOnce(&mut World, usize) -> Option<(T, u64)>) -> T {
        let begun = self.handle.enter(|world| {
            if !world.is_alive(&self.life) {
                return None;
            }
            begin(world, self.life.member)
        });
        match begun {
            Some((result, until)) => {
                self.handle.sleep_until(until).await;
                result
            }
            None => pending().await,
        }
    }

    async fn open_or_create(&self, method: &'static str, name: &str) -> io::Result<SimFile> {
        self.intercept(method, name)?;
        let inode =
            self.name_operation("open", name, |world, member| world.disk_mut(member).open(name)).await;
        let holder = self.handle.enter(|world| world.disk_mut(self.life.member).hold(inode, name));
        Ok(SimFile { disk: self.clone(), inode, holder })
    }

    async fn name_operation<T>(
        &self,
        what: &'static str,
        name: &str,
        change: impl FnOnce(&mut World, usize) -> T,
    ) -> T {
        self.operate(|world, member| {
            world.record(&Event::Disk { member, what, name });
            let until = world.disk_ends(member);
            Some((change(world, member), until))
        })
        .await
    }
}

impl Disk for SimDisk {
    type File = SimFile;

    async fn open(&self, name: &str) -> io::Result<SimFile> {
        self.open_or_create("open", name).await
    }

    async fn open_for_update(&self, name: &str) -> io::Result<SimFile> {
        self.open_or_create("open_for_update", name).await
    }

    fn is_at(&self, file: &SimFile, name: &str) -> io::Result<bool> {
        self.intercept("is_at", name)?;
        Ok(self.handle.enter(|world| world.disk(self.life.member).name_of(file.inode) == Some(name)))
    }

    async fn open_read_only(&self, name: &str) -> io::Result<SimFile> {
        self.intercept("open_read_only", name)?;
        let opened = self.name_operation("open", name, |world, member| {
            let disk = world.disk_mut(member);
            let inode = disk.exists(name).then(|| disk.open(name))?;
            Some((inode, disk.hold(inode, name)))
        });
        let (inode, holder) = opened.await.ok_or_else(|| not_found(name))?;
        Ok(SimFile { disk: self.clone(), inode, holder })
    }

    async fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        self.intercept("list", folder)?;
        Ok(self.name_operation("list", folder, |world, member| world.disk_mut(member).list(folder)).await)
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.intercept("rename", from)?;
        let found = self
            .name_operation("rename", to, |world, member| {
                let found = world.disk_mut(member).rename(from, to);
                world.observe(&WorldEvent::Renamed { member, name: to });
                found
            })
            .await;
        if found { Ok(()) } else { Err(not_found(from)) }
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        self.intercept("remove", name)?;
        let found = self
            .name_operation("remove", name, |world, member| {
                let found = world.disk_mut(member).remove(name);
                world.observe(&WorldEvent::Removed { member, name });
                found
            })
            .await;
        if found { Ok(()) } else { Err(not_found(name)) }
    }

    fn usage(&self, folder: &str) -> io::Result<DirUsage> {
        self.intercept("usage", folder)?;
        self.handle
            .enter(|world| world.disk(self.life.member).usage(folder))
            .ok_or(io::ErrorKind::Unsupported.into())
    }

    async fn sync_dir(&self, folder: &str) -> io::Result<()> {
        self.intercept("sync_dir", folder)?;
        let (sender, mut done) = oneshot();
        self.operate(|world, member| {
            let (safe, told) = world.sync_ends(member);
            let (life, folder) = (self.life.clone(), folder.to_owned());
            world.at(safe, move |world| {
                if !world.is_alive(&life) {
                    return;
                }
                if world.disk(member).has_folder(&folder) {
                    world.record(&Event::Disk { member, what: "sync-dir", name: &folder });
                    if world.disk(member).knobs.sync_lies {
                        world.count("disk: sync lied");
                        world.disk_mut(member).lie_about_names(&folder);
                    } else {
                        world.disk_mut(member).sync_dir(&folder);
                    }
                    world.observe(&WorldEvent::FolderSynced { member, folder: &folder });
                    sender.send(Ok(()));
                } else {
                    sender.send(Err(not_found(&folder)));
                }
            });
            Some(((), told))
        })
        .await;
        match done.until(&self.handle, u64::MAX).await {
            Some(result) => result,
            None => pending().await,
        }
    }
}

impl SimFile {
    fn intercept(&self, method: &'static str) -> io::Result<()> {
        let SimDisk { handle, life } = &self.disk;
        handle.enter(|world| {
            if world.is_alive(life) { world.intercept_file(life.member, method, self.inode) } else { Ok(()) }
        })
    }

    async fn read(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        let inode = self.inode;
        let bytes = self.disk.operate(|world, member| {
            let disk = world.disk(member);
            let bytes = if disk.knobs.read_fails {
                world.record(&Event::Disk { member, what: "read-failed", name: "" });
                world.count("disk: read failed");
                Err(io::Error::other("input/output error"))
            } else {
                Ok(disk.read_at(inode, offset, len))
            };
            Some((bytes, world.disk_ends(member)))
        });
        bytes.await
    }

    async fn map(&self, method: &'static str) -> io::Result<Bytes> {
        // Some file systems lack mmap, so every fourth life runs without it. Machines with a fixed disk size or a
        // memory limit always have it: the limit relies on mmap.
        let SimDisk { handle, life } = &self.disk;
        let is_supported = handle.enter(|world| {
            let disk = world.disk(life.member);
            let by_default = method == "mmap"
                && (!life.number.is_multiple_of(4) || disk.space.size.is_some() || disk.space.always_maps);
            disk.injector.as_ref().map_or(by_default, |injector| injector.has_mmap)
        });
        if !is_supported {
            return Err(io::ErrorKind::Unsupported.into());
        }
        self.intercept(method)?;
        let bytes = self.read(0, usize::MAX).await?;
        let bytes = self.disk.handle.enter(|world| {
            let bytes = world.map(life.member, self.inode, bytes);
            if let Some(injector) = world.disk_mut(life.member).injector.as_mut().filter(|_| method != "mmap")
            {
                injector.random_mappings.push(bytes.clone());
            }
            bytes
        });
        Ok(Bytes::from_owner(Mapped {
            bytes,
            _life: self.disk.life.mapped.clone(),
            _holder: self.holder.clone(),
        }))
    }
}

impl File for SimFile {
    async fn len(&mut self) -> io::Result<u64> {
        self.intercept("len")?;
        let inode = self.inode;
        Ok(self.disk.operate(|world, member| Some((world.disk_mut(member).len(inode), world.now()))).await)
    }

    async fn read_at(&mut self, offset: u64, len: usize) -> io::Result<Bytes> {
        self.intercept("read_at")?;
        self.read(offset, len).await
    }

    async fn mmap(&mut self) -> io::Result<Bytes> {
        self.map("mmap").await
    }

    async fn mmap_for_random_reads(&mut self) -> io::Result<Bytes> {
        self.map("mmap_for_random_reads").await
    }

    async fn append(&mut self, bytes: Bytes) -> io::Result<()> {
        let (inode, life) = (self.inode, self.disk.life.clone());
        let result = self.disk.operate(|world, member| {
            let name = world.disk_mut(member).written_name(inode);
            world.observe(&WorldEvent::Appending { member, name: &name, bytes: &bytes });
            if !world.is_alive(&life) {
                return None;
            }
            world.record(&Event::Append {
                member,
                file: inode,
                bytes: bytes.len() as u64,
                sum: StableHasher::of(&bytes),
            });
            let until = world.disk_ends(member);
            Some((world.write_file(member, inode, None, bytes), until))
        });
        let result = result.await;
        self.disk.handle.enter(|world| world.disk_mut(self.disk.life.member).appended(inode));
        result
    }

    async fn write_at(&mut self, offset: u64, bytes: Bytes) -> io::Result<()> {
        let (inode, life) = (self.inode, self.disk.life.clone());
        self.disk
            .operate(|world, member| {
                let sum = offset << 32 | u64::from(detcd_core::crc32c::checksum(&bytes));
                world.record(&Event::Append { member, file: inode, bytes: bytes.len() as u64, sum });
                let (result, name) = (
                    world.write_file(member, inode, Some(offset), bytes),
                    world.disk_mut(member).written_name(inode),
                );
                world.observe(&WorldEvent::PagesWritten { member, name: &name, offset });
                world.is_alive(&life).then(|| (result, world.disk_ends(member)))
            })
            .await
    }

    async fn truncate(&mut self, len: u64) -> io::Result<()> {
        self.intercept("truncate")?;
        let (inode, life) = (self.inode, self.disk.life.clone());
        self.disk
            .operate(|world, member| {
                world.record(&Event::Disk { member, what: "truncate", name: "" });
                let shortens = len < world.disk(member).len(inode);
                world.disk_mut(member).truncate(inode, len);
                if shortens && !world.disk_mut(member).written_name(inode).ends_with("db") {
                    world.observe(&WorldEvent::Truncated { member });
                }
                world.is_alive(&life).then(|| ((), world.disk_ends(member)))
            })
            .await;
        Ok(())
    }

    async fn sync(&mut self) -> io::Result<()> {
        let (inode, life) = (self.inode, self.disk.life.clone());
        let (sender, mut done) = oneshot();
        self.disk
            .operate(|world, member| {
                world.observe(&WorldEvent::SyncIssued { member });
                if !world.is_alive(&life) {
                    return None;
                }
                let (safe, told) = world.sync_ends(member);
                let life = life.clone();
                world.at(safe, move |world| {
                    if world.is_alive(&life) {
                        sender.send(world.sync(member, inode));
                    }
                });
                Some(((), told))
            })
            .await;
        match done.until(&self.disk.handle, u64::MAX).await {
            Some(result) => result,
            None => pending().await,
        }
    }
}

fn not_found(name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{name}: no such file or folder"))
}
