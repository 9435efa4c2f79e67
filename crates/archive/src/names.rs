//! The names of objects. They say enough to choose a chain and a full copy without reading any.
//!
//! ```text
//! full/<cluster>/<chain>/<index>-r<revision>-t<time>.json          the manifest of a full copy
//! full/<cluster>/<chain>/<index>-r<revision>-t<time>.<part>.gz     its parts
//! full/<cluster>/<chain>/<index>-r<revision>-t<time>.<marker>      a marker
//! log/<cluster>/<chain>/<index>-r<revision>-t<time>.<count>.gz     so many entries up to the index
//! ```
use crate::{Listing, Marker};
use detcd_core::ClusterId;
use std::{fmt, str::FromStr};

pub const FULL: &str = "full";
pub const LOG: &str = "log";

/// The state after an entry, and a time by which it existed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Point {
    pub index: u64,
    pub revision: i64,
    pub time: u64,
}

/// The time at which a chain began, and a random number for chains that begin together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChainId {
    pub time: u64,
    pub salt: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChainName {
    pub cluster: ClusterId,
    pub id: ChainId,
}

/// A file with the entries `first..=last.index`. Files sort by their ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileName {
    pub last: Point,
    pub first: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Name {
    Manifest(Point),
    Part(Point),
    File(FileName),
    Marker(Point, Marker),
}

impl FileName {
    pub(crate) fn contains(self, index: u64) -> bool {
        (self.first..=self.last.index).contains(&index)
    }
}

impl fmt::Display for ChainId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:013}-{:08x}", self.time, self.salt)
    }
}

impl FromStr for ChainId {
    type Err = String;

    fn from_str(text: &str) -> Result<ChainId, String> {
        let parse = |(time, salt): (&str, &str)| {
            Some(ChainId { time: time.parse().ok()?, salt: u32::from_str_radix(salt, 16).ok()? })
        };
        text.split_once('-').and_then(parse).ok_or_else(|| "a chain looks like 1798247660123-3fa9c1d2".into())
    }
}

/// The objects under [`FULL`] or [`LOG`], of one cluster or of all.
pub fn directory(top: &str, cluster: Option<ClusterId>) -> Listing {
    Listing::all(cluster.map_or_else(|| top.to_owned(), |cluster| format!("{top}/{cluster}")))
}

/// A name that sorts after all entry files of this object's chain; the name itself for a foreign object.
pub fn skip_chain(name: &str) -> String {
    // Not simulated: any call; it takes a listing of entry files that fills a page.
    parse(name)
        .map_or_else(|| name.to_owned(), |(chain, _)| format!("{LOG}/{}/{}/z", chain.cluster, chain.id))
}

impl ChainName {
    fn object(self, top: &str, Point { index, revision, time }: Point, ending: fmt::Arguments<'_>) -> String {
        format!("{top}/{}/{}/{index:016x}-r{revision}-t{time}.{ending}", self.cluster, self.id)
    }

    pub fn manifest(self, copy: Point) -> String {
        self.object(FULL, copy, format_args!("json"))
    }

    pub fn part(self, copy: Point, part: u64) -> String {
        self.object(FULL, copy, format_args!("{part:06}.gz"))
    }

    pub fn file(self, file: FileName) -> String {
        self.object(LOG, file.last, format_args!("{}.gz", file.last.index + 1 - file.first))
    }

    pub fn marker(self, point: Point, marker: Marker) -> String {
        self.object(FULL, point, format_args!("{marker}"))
    }

    /// The full copies and markers from this index on, and those of the cluster's later chains.
    pub(crate) fn copies_from(self, index: u64) -> Listing {
        let all = directory(FULL, Some(self.cluster));
        Listing { after: Some(format!("{}/{}/{index:016x}", all.folder, self.id)), ..all }
    }

    /// The entry files that end at `from` or later, and before `before`.
    pub(crate) fn files(self, from: u64, before: Option<u64>) -> Listing {
        let folder = format!("{LOG}/{}/{}", self.cluster, self.id);
        let bound = |index: u64| format!("{folder}/{index:016x}");
        Listing { after: Some(bound(from)), before: before.map(bound), limit: None, folder }
    }
}

/// None for anything that an uploader would not write: such objects are never read or removed.
pub fn parse(text: &str) -> Option<(ChainName, Name)> {
    let [top, cluster, chain, base] = text.split('/').collect::<Vec<_>>()[..] else { return None };
    let cluster = ClusterId(u64::from_str_radix(cluster, 16).ok()?);
    let chain = ChainName { cluster, id: chain.parse().ok()? };
    let (point, ending) = base.split_once('.')?;
    let (index, rest) = point.split_once("-r")?;
    let (revision, time) = rest.split_once("-t")?;
    // Adding to an index or a time must not overflow.
    let bounded = |number: u64| (number < 1 << 62).then_some(number);
    let (index, time) = (bounded(u64::from_str_radix(index, 16).ok()?)?, bounded(time.parse().ok()?)?);
    let point = Point { index, revision: revision.parse().ok()?, time };
    let number = ending.strip_suffix(".gz").and_then(|number| number.parse::<u64>().ok());
    let (name, written) = match (top, number) {
        (FULL, None) if ending == "json" => (Name::Manifest(point), chain.manifest(point)),
        (FULL, None) => {
            let marker = Marker::parse(ending)?;
            (Name::Marker(point, marker), chain.marker(point, marker))
        }
        (FULL, Some(part)) => (Name::Part(point), chain.part(point, part)),
        (LOG, Some(count)) if (1..=index).contains(&count) => {
            let file = FileName { last: point, first: index + 1 - count };
            (Name::File(file), chain.file(file))
        }
        _ => return None,
    };
    (written == text).then_some((chain, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHAIN: ChainName = ChainName { cluster: ClusterId(0xc1), id: ChainId { time: 5, salt: 0xab } };
    const POINT: Point = Point { index: 300, revision: 20, time: 7 };

    #[test]
    fn names_are_read_back() {
        let file = FileName { last: POINT, first: 291 };
        assert_eq!(CHAIN.file(file), "log/c1/0000000000005-000000ab/000000000000012c-r20-t7.10.gz");
        assert_eq!(parse(&CHAIN.file(file)), Some((CHAIN, Name::File(file))));
        assert_eq!(parse(&CHAIN.manifest(POINT)), Some((CHAIN, Name::Manifest(POINT))));
        assert_eq!(parse(&CHAIN.part(POINT, 3)), Some((CHAIN, Name::Part(POINT))));
    }

    #[test]
    fn markers_have_their_documented_names() {
        let writer = crate::Writer { member: detcd_core::MemberId(0xe), directory: 0xd };
        let claim = crate::Claim { owner: crate::Owner(0xab), writer, keep: u64::MAX, audit_period: 60_000 };
        for (marker, ending) in [
            (Marker::Claim(claim), "000000ab-e-0000000d-ffffffffffffffff-ea60.claim"),
            (Marker::Complete, "complete"),
            (Marker::Alive, "alive"),
            (Marker::Expired, "expired"),
            (Marker::CopyRequest, "request"),
            (Marker::Forked, "forked"),
        ] {
            let named = |ending: &str| CHAIN.manifest(POINT).replace("json", ending);
            assert_eq!(parse(&named(ending)), Some((CHAIN, Name::Marker(POINT, marker))));
            for other in [&ending[1..], &format!("1{ending}"), &format!("1-{ending}"), &ending.to_uppercase()]
            {
                assert_eq!(parse(&named(other)), None);
            }
        }
        let forked = CHAIN.marker(Marker::FORKED_AT, Marker::Forked);
        assert!(parse(&forked).is_some() && CHAIN.copies_from(1 << 61).contains(&forked));
    }

    #[test]
    fn other_objects_are_not_ours() {
        let (file, manifest) = (CHAIN.file(FileName { last: POINT, first: 291 }), CHAIN.manifest(POINT));
        let others = [
            format!("{manifest}.bak"),
            format!("old/{manifest}"),
            file.replace(".10.", ".0."),
            file.replace(".10.", ".301."),
            file.replace("12c", "12C"),
        ];
        assert_eq!(others.iter().find(|other| parse(other).is_some()), None);
    }

    #[test]
    fn a_listing_has_the_files_that_end_between_its_bounds() {
        let name = CHAIN.file(FileName { last: POINT, first: 1 });
        assert!(CHAIN.files(300, Some(301)).contains(&name));
        assert!(!CHAIN.files(301, None).contains(&name) && !CHAIN.files(0, Some(300)).contains(&name));
    }
}
