//! The file `member/incarnations`: this data directory's incarnation, and the first incarnation seen of each peer.
use super::Incarnation;
use crate::{Disk, Fault, File, Level, Runtime, storage::wal_writer};
use bytes::{Buf as _, BufMut as _};
use detcd_core::{Line, MemberId, crc32c, wal};
use std::{collections::BTreeMap, io};

const DIR: &str = "member";
const FILE_NAME: &str = "incarnations";
const MAGIC: &[u8] = b"detcdinc\x01\0\0\0";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownIncarnations {
    pub own_incarnation: Incarnation,
    /// The first incarnation seen of each peer, keyed by the low 32 bits of its member ID.
    pub peers: BTreeMap<u32, Incarnation>,
}

impl KnownIncarnations {
    /// Loads or creates the incarnations at startup. `replayed_wal` is `None` if the member has no WAL yet. A new
    /// incarnation is durable before the WAL exists, so that no crash can turn it into [`Incarnation::INHERITED`].
    pub async fn open(
        rt: &impl Runtime,
        me: MemberId,
        replayed_wal: Option<&wal::ReplayedWal>,
    ) -> Result<KnownIncarnations, Fault> {
        let fault = |error| Fault(format!("{DIR}/{FILE_NAME}: {error}"));
        if let Some(replayed_wal) = replayed_wal {
            match read(rt.disk()).await.map_err(fault)?.map(|bytes| KnownIncarnations::decode(me, &bytes)) {
                Some(Some(known)) => return Ok(known),
                Some(None) => {
                    let line =
                        Line::new("ignoring a damaged file").with("path", format!("{DIR}/{FILE_NAME}"));
                    rt.log(Level::Warn, line);
                }
                None => {}
            }
            // A freshly restored directory starts a new history, so it gets a new incarnation. Any other existing WAL
            // is inherited.
            if replayed_wal.restored_snapshot.is_none() || replayed_wal.hard_state.term > wal::BOOTSTRAP_TERM
            {
                let known =
                    KnownIncarnations { own_incarnation: Incarnation::INHERITED, peers: BTreeMap::new() };
                // The file also tells later starts that this directory needs no import.
                // Not simulated: a full disk or another I/O error of this save.
                return match known.save(rt.disk(), me).await {
                    Err(error) if !wal_writer::is_disk_full(&error) => Err(fault(error)),
                    _ => Ok(known),
                };
            }
        }
        let known =
            KnownIncarnations { own_incarnation: Incarnation::random(rt.entropy()), peers: BTreeMap::new() };
        let mut is_logged = false;
        loop {
            match known.save(rt.disk(), me).await {
                Err(error) if wal_writer::is_disk_full(&error) => {
                    if !std::mem::replace(&mut is_logged, true) {
                        let line = "the start waits for space; free some, and the member goes on by itself";
                        rt.log(Level::Error, Line::new(line).with_text("error", error));
                    }
                    rt.sleep_until(rt.now() + wal_writer::DISK_FULL_RETRY_DELAY).await;
                }
                saved => return saved.map(|()| known).map_err(fault),
            }
        }
    }

    pub async fn save(&self, disk: &impl Disk, me: MemberId) -> io::Result<()> {
        let (name, temp_path) = (format!("{DIR}/{FILE_NAME}"), format!("{DIR}/{FILE_NAME}.tmp"));
        let mut file = disk.open(&temp_path).await?;
        file.truncate(0).await?;
        file.append(self.encode(me).into()).await?;
        file.sync().await?;
        drop(file);
        disk.rename(&temp_path, &name).await?;
        disk.sync_dir(DIR).await
    }

    fn encode(&self, me: MemberId) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.put_u64_le(me.0);
        bytes.put_u32_le(self.own_incarnation.0);
        for (peer, incarnation) in &self.peers {
            bytes.put_u32_le(*peer);
            bytes.put_u32_le(incarnation.0);
        }
        bytes.put_u32_le(crc32c::checksum(&bytes));
        bytes
    }

    /// `None` if the file is damaged or belongs to another member.
    fn decode(me: MemberId, bytes: &[u8]) -> Option<KnownIncarnations> {
        let (body, checksum) = bytes.split_last_chunk()?;
        let mut rest =
            body.strip_prefix(MAGIC).filter(|_| crc32c::checksum(body) == u32::from_le_bytes(*checksum))?;
        // Not simulated: a valid checksum on another member's file, or on a body that ends too early.
        rest.try_get_u64_le().ok().filter(|id| *id == me.0)?;
        let mut next = || rest.try_get_u32_le().ok();
        let own_incarnation = Incarnation(next()?);
        Some(KnownIncarnations {
            own_incarnation,
            peers: std::iter::from_fn(|| Some((next()?, Incarnation(next()?)))).collect(),
        })
    }
}

async fn read(disk: &impl Disk) -> io::Result<Option<bytes::Bytes>> {
    if !disk.list(DIR).await?.iter().any(|name| name == FILE_NAME) {
        return Ok(None);
    }
    disk.open(&format!("{DIR}/{FILE_NAME}")).await?.read_at(0, usize::MAX).await.map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_fixed_and_any_damage_is_noticed() {
        let (me, peers) = (MemberId(0x0102), [(7, Incarnation(0x30))].into());
        let known = KnownIncarnations { own_incarnation: Incarnation(0x20), peers };
        let bytes = known.encode(me);
        let body = b"detcdinc\x01\0\0\0\x02\x01\0\0\0\0\0\0\x20\0\0\0\x07\0\0\0\x30\0\0\0";
        assert_eq!(bytes, [&body[..], &crc32c::checksum(body).to_le_bytes()].concat());
        assert_eq!(KnownIncarnations::decode(me, &bytes), Some(known));
        assert_eq!(KnownIncarnations::decode(MemberId(3), &bytes), None);
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 4;
            assert_eq!(
                (KnownIncarnations::decode(me, &flipped), KnownIncarnations::decode(me, &bytes[..at])),
                (None, None)
            );
        }
    }
}
