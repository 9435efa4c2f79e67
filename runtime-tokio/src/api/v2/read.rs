//! GET of `/v2/keys`. A directory listing is streamed in chunks from one immutable view, so a large tree is never
//! buffered. Workers encode the chunks; the first chunk is encoded inline unless its values may miss the page cache.
use super::{
    Api, Session, error::Error, event::IndexHeaders, form::Parameters, node::Node, path::Path, tree,
};
use crate::{api::gateway::json::escape_markup, process::workers};
use bytes::Bytes;
use detcd_core::{KeyRange, store::Keyspace};
use futures_util::{StreamExt as _, stream};
use http::Response;
use http_body_util::StreamBody;
use hyper::body::Frame;
use std::convert::Infallible;
use tonic::body::Body;

/// A listing chunk ends after `CHUNK_BYTES` bytes or `CHUNK_RECORDS` visited records.
const PIECE_BYTES: usize = 64 * 1024;
const PIECE_RECORDS: usize = 4096;

impl Api {
    /// Serves a GET without `wait`. The user of `session` must be permitted to read the v2 tree.
    pub async fn read(
        &self,
        caller: &Session,
        path: Path,
        given: &Parameters,
    ) -> Result<Response<Body>, Error> {
        let (keyspace, is_recursive) = (caller.latest().view.keyspace.clone(), given.recursive);
        let (indexes, is_cached) =
            (IndexHeaders::of(caller, keyspace.revision()), caller.trusts_page_cache(&keyspace));
        let begun = async move {
            let node = tree::find(&keyspace, &path)?;
            let mut listing = Listing::new(keyspace, node, is_recursive);
            Ok::<_, Error>((listing.next_piece().unwrap_or_default(), listing))
        };
        let begun = if is_cached { begun.await } else { workers::run(begun).await };
        self.counts.read(begun.is_ok());
        let (first, listing) = begun?;
        if listing.levels.is_empty() {
            return Ok(indexes.answer(first));
        }
        let rest = stream::unfold(listing, |mut listing| {
            workers::run(async move { listing.next_piece().map(|piece| (piece, listing)) })
        });
        let frames = stream::iter([first]).chain(rest).map(|piece| Ok::<_, Infallible>(Frame::data(piece)));
        Ok(indexes.stream(Body::new(StreamBody::new(frames))))
    }
}

/// Encodes a node and its descendants as JSON, sorted by name. Skips hidden nodes and the orphans of expired
/// directories.
struct Listing {
    keyspace: Keyspace,
    is_recursive: bool,
    /// The stack of directories being listed, innermost last.
    levels: Vec<Level>,
    json: String,
}

struct Level {
    /// The key prefix of this directory's children.
    prefix: Bytes,
    rest: KeyRange,
    has_children: bool,
    /// The JSON after the list of children.
    tail: String,
}

impl Level {
    fn new(directory: &Node) -> Level {
        let (prefix, _) = directory.path.below();
        Level { prefix, rest: directory.path.range_below(), has_children: false, tail: directory.tail() }
    }

    /// Continues the listing with the first child at or after this key.
    fn continue_at(&mut self, key: Vec<u8>) {
        self.rest.start = key.into();
    }
}

impl Listing {
    fn new(keyspace: Keyspace, node: Node, is_recursive: bool) -> Listing {
        let mut json = format!("{{\"action\":\"get\",\"node\":{{{}", node.head());
        let mut levels = Vec::new();
        if node.is_dir() {
            levels.push(Level::new(&node));
        } else {
            json += &node.tail();
            json += "}}\n";
        }
        Listing { keyspace, is_recursive, levels, json }
    }

    /// Returns the next chunk of JSON, or `None` once the listing is complete.
    fn next_piece(&mut self) -> Option<Bytes> {
        let mut visited = 0;
        while self.json.len() < PIECE_BYTES && visited < PIECE_RECORDS && !self.levels.is_empty() {
            visited += self.list();
        }
        let json = std::mem::take(&mut self.json);
        (!json.is_empty() || !self.levels.is_empty()).then(|| escape_markup(json.into_bytes()).into())
    }

    /// Appends children of the innermost directory until it ends, a subtree must be entered or skipped, or the chunk is
    /// full. Returns the number of records visited.
    fn list(&mut self) -> usize {
        let Some(level) = self.levels.last_mut() else { return 0 };
        let mut visited = 0;
        for record in self.keyspace.range(&level.rest.clone(), 0) {
            visited += 1;
            let key = record.key();
            let name = key.get(level.prefix.len()..).unwrap_or_default();
            if let Some(slash) = name.iter().position(|byte| *byte == b'/') {
                // The key lies below a child that is already listed or has expired. Skip all keys below that child.
                let child = key.get(..level.prefix.len() + slash).unwrap_or_default();
                level.continue_at([child, b"0"].concat());
                return visited;
            }
            if !name.starts_with(b"_")
                && let Some(path) = Path::of_key(key)
            {
                let node = Node::of_record(path, record);
                self.json += if level.has_children { ",{" } else { ",\"nodes\":[{" };
                level.has_children = true;
                self.json += &node.head();
                if self.is_recursive && node.is_dir() {
                    level.continue_at([key, &[0]].concat());
                    self.levels.push(Level::new(&node));
                    return visited;
                }
                self.json += &node.tail();
                self.json.push('}');
            }
            if self.json.len() >= PIECE_BYTES || visited >= PIECE_RECORDS {
                level.continue_at([key, &[0]].concat());
                return visited;
            }
        }
        if level.has_children {
            self.json.push(']');
        }
        self.json += &level.tail;
        self.levels.pop();
        self.json += if self.levels.is_empty() { "}}\n" } else { "}" };
        visited
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::v2::node::Action;
    use detcd_core::store::Store;
    use serde_json::Value;

    #[test]
    fn a_large_tree_comes_in_pieces_without_what_is_hidden_or_expired() {
        let mut store = Store::default();
        let mut write = store.begin();
        let mut put = |path: &str, value: Option<&str>| {
            let record = Node::record(value.map(str::as_bytes), Action::Set, 0, 0);
            write.put(&Path::clean(path.as_bytes()).key(), &record, 0);
        };
        for name in ["a", "a-b", "_hidden"] {
            put(name, None);
            (0..1000).for_each(|number| put(&format!("{name}/{number:04}"), Some(&"v".repeat(100))));
        }
        (0..5000).for_each(|number| put(&format!("expired/{number}"), Some("")));
        write.finish();
        let list = |is_recursive| {
            let mut listing = Listing::new(store.keyspace().clone(), Node::root(), is_recursive);
            let pieces: Vec<Bytes> = std::iter::from_fn(|| listing.next_piece()).collect();
            assert!(pieces.iter().all(|piece| piece.len() < 2 * PIECE_BYTES));
            let json: Value = serde_json::from_slice(&pieces.concat()).unwrap();
            (pieces.len(), json["node"]["nodes"].as_array().unwrap().clone())
        };
        let (pieces, nodes) = list(true);
        assert!(pieces > 2);
        let names: Vec<&Value> = nodes.iter().map(|node| &node["key"]).collect();
        assert_eq!(names, ["/a", "/a-b"]);
        assert!(nodes.iter().all(|node| node["nodes"].as_array().unwrap().len() == 1000));
        assert_eq!(nodes[0]["nodes"][999]["key"], "/a/0999");
        let (_, nodes) = list(false);
        assert!(nodes.len() == 2 && nodes[0]["nodes"].is_null());
    }
}
