//! Reads entries back from the WAL, for peers that lag behind the log in memory.
use crate::{
    Disk, File, Level, Runtime,
    storage::wal_writer::{WAL_DIR, segment_path},
    sync::mailbox::Mailbox,
};
use detcd_core::{
    Input, Line,
    raft::WalRead,
    wal::{Scan, ScanCursor, ScanStep, SegmentName, obsolete_segments},
};
use std::{collections::VecDeque, io};

// Not in `Limits`: simulated inputs fall on both sides.
/// A read of the file has the size of a message, but at least this.
const CHUNK_BYTES_MIN: usize = 16 << 10;
// Not in `Limits`: no decision depends on this size.
/// Enough for several peers to go back by a whole window after a lost message.
const BOOKMARKS_MAX: usize = 128;

/// The end of a read, which spares later reads the start of the segment.
#[derive(Clone, Copy)]
struct Bookmark {
    next_index: u64,
    segment: SegmentName,
    cursor: ScanCursor,
}

/// Starts the reader, which runs until the returned queue is closed.
pub fn spawn<R: Runtime>(rt: &R, inbox: Mailbox<Input>) -> Mailbox<WalRead> {
    let work = Mailbox::bounded(1);
    rt.spawn_pinned("log-reader", run(rt.clone(), work.clone(), inbox));
    work
}

async fn run<R: Runtime>(rt: R, work: Mailbox<WalRead>, inbox: Mailbox<Input>) {
    let (mut batch, mut bookmarks) = (Vec::new(), VecDeque::<Bookmark>::new());
    while work.recv_batch(&mut batch, 1).await {
        for read in batch.drain(..) {
            let bookmark = bookmarks
                .iter()
                .copied()
                .filter(|at| at.next_index <= read.first)
                .max_by_key(|at| at.next_index);
            if bookmark.is_none_or(|bookmark| bookmark.next_index < read.first) {
                let line = Line::new("sending entries from the WAL").with("remote-peer-id", read.peer);
                rt.log(Level::Debug, line.with("index", read.first));
            }
            let (mut scan, chunk_bytes) = (Scan::new(read), CHUNK_BYTES_MIN.max(read.bytes_max as usize));
            let entries = match feed(rt.disk(), &mut scan, bookmark, chunk_bytes).await {
                Ok(bookmark) => {
                    bookmarks.push_front(bookmark);
                    bookmarks.truncate(BOOKMARKS_MAX);
                    scan.into_entries()
                }
                // Not simulated: an I/O error, corruption or a missing entry while the WAL is read back.
                Err(error) => {
                    let line =
                        Line::new("cannot read entries from the WAL; the peer gets a snapshot instead");
                    let line = line.with("remote-peer-id", read.peer).with("index", scan.next_index());
                    rt.log(Level::Warn, line.with_text("error", error));
                    Vec::new()
                }
            };
            inbox.push_completion(Input::WalRead { entries });
        }
    }
}

/// No file stays open afterwards, because it would keep the space of a purged segment.
async fn feed(
    disk: &impl Disk,
    scan: &mut Scan,
    bookmark: Option<Bookmark>,
    chunk_bytes: usize,
) -> io::Result<Bookmark> {
    let segments =
        Vec::from_iter(disk.list(WAL_DIR).await?.iter().filter_map(|name| SegmentName::parse(name)));
    let first = obsolete_segments(&segments, scan.next_index()).len();
    for &segment in segments[first..].iter().filter(|name| bookmark.is_none_or(|at| at.segment <= **name)) {
        let mut cursor = bookmark.filter(|at| at.segment == segment).map(|at| at.cursor).unwrap_or_default();
        let (mut file, mut needed) = (disk.open_read_only(&segment_path(segment)).await?, 0);
        loop {
            let chunk = file.read_at(cursor.offset, chunk_bytes.max(needed)).await?;
            match if chunk.len() < needed { ScanStep::Corrupt } else { scan.feed(&mut cursor, &chunk) } {
                ScanStep::Needs(bytes) => needed = bytes,
                ScanStep::SegmentEnd => break,
                // Not simulated: a corrupt or truncated segment, I/O errors, and an entry that no segment has.
                ScanStep::Corrupt => {
                    return Err(io::Error::other(format!("{segment} is corrupt at byte {}", cursor.offset)));
                }
                ScanStep::Done => return Ok(Bookmark { next_index: scan.next_index(), segment, cursor }),
            }
        }
    }
    Err(io::Error::other("no segment has the entry"))
}
