//! Paths of the v2 tree and the keys that store them.
use bytes::Bytes;
use detcd_core::KeyRange;

/// Everything that this API stores is below this prefix.
pub const RESERVED_PREFIX: &[u8] = b"/_v2/";
/// A node's key is this prefix followed by the node's path.
const NODE_KEY_PREFIX: &[u8] = b"/_v2/keys";
/// The key that records the last deletion; see `docs/reference/formats/v2.md`.
pub const LAST_DELETION_KEY: Bytes = Bytes::from_static(b"/_v2/deleted");
/// Written together with each in-order key (POST), so that no two keys are named after the same revision.
pub const IN_ORDER_GUARD_KEY: Bytes = Bytes::from_static(b"/_v2/ordered");

/// A normalized v2 path: empty for the root, otherwise like `/a/b`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Path(Vec<u8>);

/// The key and range end that cover all v2 keys.
pub fn reserved_range() -> (Bytes, Bytes) {
    (Bytes::from_static(RESERVED_PREFIX), Bytes::from_static(b"/_v20"))
}

impl Path {
    /// Normalizes a path: removes empty segments, and resolves `.` and `..`.
    pub fn clean(raw: &[u8]) -> Path {
        let mut elements: Vec<&[u8]> = Vec::new();
        for element in raw.split(|byte| *byte == b'/') {
            match element {
                b"" | b"." => {}
                b".." => {
                    elements.pop();
                }
                element => elements.push(element),
            }
        }
        Path(elements.iter().flat_map(|element| [&b"/"[..], element]).flatten().copied().collect())
    }

    /// The path of a node's key. `None` for any other key.
    pub fn from_key(key: &[u8]) -> Option<Path> {
        let path = key.strip_prefix(NODE_KEY_PREFIX)?;
        path.starts_with(b"/").then(|| Path(path.to_vec()))
    }

    pub fn key(&self) -> Bytes {
        [NODE_KEY_PREFIX, &self.0].concat().into()
    }

    /// The key and range end that cover all descendants of this path.
    pub fn descendant_bounds(&self) -> (Bytes, Bytes) {
        let end = [NODE_KEY_PREFIX, &self.0, b"0"].concat();
        ([NODE_KEY_PREFIX, &self.0, b"/"].concat().into(), end.into())
    }

    pub fn descendant_range(&self) -> KeyRange {
        let (start, end) = self.descendant_bounds();
        KeyRange::new(start, end)
    }

    pub fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    pub fn child(&self, name: &str) -> Path {
        Path([&self.0[..], b"/", name.as_bytes()].concat())
    }

    /// The path's ancestor directories, outermost first, excluding the root.
    pub fn ancestors(&self) -> impl Iterator<Item = Path> + '_ {
        let slashes = self.0.iter().enumerate().skip(1).filter(|(_, byte)| **byte == b'/');
        slashes.map(|(at, _)| Path(self.0.get(..at).unwrap_or_default().to_vec()))
    }

    /// Whether this path is `other` or below it.
    pub fn is_within(&self, other: &Path) -> bool {
        self.0.strip_prefix(&other.0[..]).is_some_and(|rest| rest.is_empty() || rest.starts_with(b"/"))
    }

    /// Whether a path segment below `ancestor` starts with `_`, which hides this path from `ancestor`.
    pub fn is_hidden_from(&self, ancestor: &Path) -> bool {
        let rest = self.0.strip_prefix(&ancestor.0[..]).unwrap_or_default();
        rest.windows(2).any(|pair| pair == b"/_")
    }

    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// The path as text; empty for the root.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.0).into_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(text: &str) -> Path {
        Path::clean(text.as_bytes())
    }

    #[test]
    fn paths_are_cleaned_as_by_go() {
        for (raw, clean) in [("", ""), ("/", ""), ("/a//b/", "/a/b"), ("/a/./../b", "/b"), ("/../a", "/a")] {
            assert_eq!(path(raw).text(), clean, "{raw}");
        }
        assert_eq!(Path::from_key(&path("/a/b").key()), Some(path("/a/b")));
        assert_eq!(Path::from_key(b"/_v2/deleted"), None);
    }

    #[test]
    fn ancestors_and_hidden_paths_are_recognized() {
        assert_eq!(path("/a/b/c").ancestors().collect::<Vec<_>>(), [path("/a"), path("/a/b")]);
        assert_eq!(path("/a").ancestors().count(), 0);
        assert!(path("/a/b").is_within(&path("/a")) && path("/a").is_within(&path("/")));
        assert!(!path("/ab").is_within(&path("/a")));
        assert!(path("/a/_b/c").is_hidden_from(&path("/a")) && path("/_a").is_hidden_from(&path("/")));
        assert!(!path("/_a/b").is_hidden_from(&path("/_a")));
    }
}
