//! A chain, as the names of its objects show it.
use crate::{ChainName, Claim, FileName, Marker, Object, Owner, Point, Writer};

// Not in `Limits`: the default of a setting.
/// The retention period that is assumed for a chain without claims: the default of `--archive-keep`.
const UNCLAIMED_KEEP_MS: u64 = 30 * 24 * 3_600_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    pub name: ChainName,
    /// The full copies that have a manifest, ascending.
    pub copies: Vec<Point>,
    /// The files that have been listed, ascending.
    pub files: Vec<FileName>,
    /// Ascending.
    pub markers: Vec<(Point, Marker)>,
    /// The size of the listed objects.
    pub bytes: u64,
    /// All parts, also of copies without a manifest.
    pub(crate) parts: Vec<(Point, Object)>,
}

/// A full copy and the entries that follow it without a gap: every moment between its ends can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stretch {
    pub first: Point,
    pub last: Point,
}

impl Chain {
    pub(crate) fn new(name: ChainName) -> Chain {
        let (copies, files, markers, parts) = Default::default();
        Chain { name, copies, files, markers, bytes: 0, parts }
    }

    /// The highest index, revision and time of the listed files and full copies.
    pub fn end(&self) -> Point {
        let points = self.copies.iter().chain(self.files.iter().map(|file| &file.last));
        points.fold(Point::default(), |end, point| end.or_later(*point))
    }

    /// The highest index, revision and time that the chain's cluster is known to have reached.
    pub fn reached(&self) -> Point {
        self.reached_with(|marker| matches!(marker, Marker::Claim(_) | Marker::Complete | Marker::Alive))
    }

    /// The point for a [`Marker::CopyRequest`]. The full copy inherits its time, so it ignores the requester's clock, and
    /// [`Marker::Alive`], which may have the time of a clone.
    pub fn next_copy_request(&self) -> Point {
        let own = self.reached_with(|marker| matches!(marker, Marker::Claim(_) | Marker::Complete));
        Point { time: own.time + 1, ..self.reached() }
    }

    fn reached_with(&self, is_state: fn(&Marker) -> bool) -> Point {
        let marked = self.markers.iter().filter(|(_, marker)| is_state(marker)).map(|(point, _)| *point);
        marked.chain(self.parts.iter().map(|(copy, _)| *copy)).fold(self.end(), Point::or_later)
    }

    /// The time of the last entry or full copy, or the later time at which the writer saw another chain.
    pub fn alive_until(&self) -> u64 {
        self.marked(Marker::Alive).map(|point| point.time).fold(self.end().time, u64::max)
    }

    /// The points that have this marker, ascending.
    pub fn marked(&self, wanted: Marker) -> impl Iterator<Item = Point> {
        self.markers.iter().filter(move |(_, marker)| *marker == wanted).map(|(point, _)| *point)
    }

    pub fn has(&self, marker: Marker) -> bool {
        self.marked(marker).next().is_some()
    }

    pub fn claims(&self) -> impl Iterator<Item = Claim> {
        self.markers.iter().filter_map(|(_, marker)| match marker {
            Marker::Claim(claim) => Some(*claim),
            _ => None,
        })
    }

    /// `None` for a chain of format 1.
    pub fn owner(&self) -> Option<Owner> {
        self.claims().next().map(|claim| claim.owner)
    }

    /// Whether this member has claimed the chain from another data directory: one of the two directories is a copy.
    pub fn excludes(&self, me: Writer) -> bool {
        self.claims().any(|claim| claim.writer.member == me.member && claim.writer != me)
    }

    /// The longest retention period that a writer has claimed.
    pub fn keep(&self) -> u64 {
        self.claims().map(|claim| claim.keep).max().unwrap_or(UNCLAIMED_KEEP_MS)
    }

    /// Objects before this point are remnants that retention could not delete.
    pub fn expired_before(&self) -> Option<Point> {
        self.marked(Marker::Expired).last()
    }

    /// The unexpired full copies that were complete and have no manifest now.
    pub fn lost_copies(&self) -> impl Iterator<Item = Point> {
        let first = self.expired_before().unwrap_or_default();
        self.marked(Marker::Complete)
            .filter(move |copy| *copy >= first && self.copies.binary_search(copy).is_err())
    }

    /// Whether the markers prove that the chain's first full copy was never finished.
    pub fn is_unfinished(&self) -> bool {
        self.copies.is_empty() && self.owner().is_some() && !self.has(Marker::Complete)
    }

    /// The last of the files that follow this index without a gap.
    pub(crate) fn last_file_from(&self, mut index: u64) -> Option<FileName> {
        let mut last = None;
        for file in self.files_behind(index) {
            if file.first <= index + 1 {
                (index, last) = (file.last.index, Some(*file));
            }
        }
        last
    }

    /// The files with entries behind this index.
    pub(crate) fn files_behind(&self, index: u64) -> &[FileName] {
        &self.files[self.files.partition_point(|file| file.last.index <= index)..]
    }

    /// Ascending. There is one unless objects are missing.
    pub fn stretches(&self) -> Vec<Stretch> {
        let mut stretches: Vec<Stretch> = Vec::new();
        for &copy in &self.copies {
            match stretches.last_mut().filter(|stretch| copy.index <= stretch.last.index) {
                Some(stretch) => stretch.last = stretch.last.or_later(copy),
                None => {
                    let last = self.last_file_from(copy.index).map_or(copy, |file| copy.or_later(file.last));
                    stretches.push(Stretch { first: copy, last });
                }
            }
        }
        stretches
    }
}

impl Point {
    fn or_later(self, other: Point) -> Point {
        let (index, revision) = (self.index.max(other.index), self.revision.max(other.revision));
        Point { index, revision, time: self.time.max(other.time) }
    }
}
