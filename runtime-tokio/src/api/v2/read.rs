//! GET of `/v2/keys`. A directory listing is streamed in chunks from one immutable view, so a large tree is never
//! buffered. Workers encode the chunks; the first chunk is encoded inline unless its values may miss the page cache.
use super::{
    Api, Session, error::Error, event::IndexHeaders, form::Parameters, node::Node, path::Path, tree,
};
use crate::{
    api::{account::charged, gateway::json::escape_markup, grpc::status},
    process::workers,
};
use bytes::Bytes;
use detcd_core::{KeyRange, store::Keyspace};
use detcd_driver::load::Call;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::Response;
use http_body_util::StreamBody;
use hyper::body::Frame;
use tonic::body::Body;

/// A listing chunk ends after `CHUNK_BYTES` bytes or `CHUNK_RECORDS` visited records.
const CHUNK_BYTES: usize = 64 * 1024;
const CHUNK_RECORDS: usize = 4096;

impl Api {
    /// Serves a GET without `wait`. The user of `session` must be permitted to read the v2 tree.
    pub async fn read(
        &self,
        session: &Session,
        call: Call,
        path: Path,
        params: &Parameters,
    ) -> Result<Response<Body>, Error> {
        let (keyspace, is_recursive) = (session.latest().view.keyspace.clone(), params.recursive);
        let (indexes, is_cached) =
            (IndexHeaders::new(session, keyspace.revision()), session.trusts_page_cache(&keyspace));
        let listing_start = async move {
            let node = tree::find(&keyspace, &path)?;
            let mut listing = Listing::new(keyspace, node, is_recursive);
            Ok::<_, Error>((charged(Some(&call), || listing.next_chunk()).unwrap_or_default(), listing))
        };
        let listing_start = if is_cached { listing_start.await } else { workers::run(listing_start).await };
        self.operation_counts.count_read(listing_start.is_ok());
        let (first, listing) = listing_start?;
        if listing.dir_stack.is_empty() {
            return Ok(indexes.json_response(first));
        }
        let rest = stream::try_unfold((session.clone(), listing), |(session, mut listing)| async move {
            let next =
                session.offload(async move { listing.next_chunk().map(|chunk| (chunk, listing)) }).await;
            next.map(|next| next.map(|(chunk, listing)| (chunk, (session, listing)))).map_err(status)
        });
        let frames = stream::iter([Ok(first)]).chain(rest).map_ok(Frame::data);
        Ok(indexes.streaming_response(Body::new(StreamBody::new(frames))))
    }
}

/// Encodes a node and its descendants as JSON, sorted by name. Skips hidden nodes and the orphans of expired
/// directories.
struct Listing {
    keyspace: Keyspace,
    is_recursive: bool,
    /// The stack of directories being listed, innermost last.
    dir_stack: Vec<DirCursor>,
    json: String,
}

struct DirCursor {
    /// The key prefix of this directory's children.
    prefix: Bytes,
    remaining_range: KeyRange,
    has_children: bool,
    /// The JSON after the list of children.
    json_suffix: String,
}

impl DirCursor {
    fn new(directory: &Node) -> DirCursor {
        let (prefix, _) = directory.path.descendant_bounds();
        DirCursor {
            prefix,
            remaining_range: directory.path.descendant_range(),
            has_children: false,
            json_suffix: directory.json_suffix(),
        }
    }

    /// Continues the listing with the first child at or after this key.
    fn continue_at(&mut self, key: Vec<u8>) {
        self.remaining_range.start = key.into();
    }
}

impl Listing {
    fn new(keyspace: Keyspace, node: Node, is_recursive: bool) -> Listing {
        let mut json = format!("{{\"action\":\"get\",\"node\":{{{}", node.json_prefix());
        let mut dir_stack = Vec::new();
        if node.is_dir() {
            dir_stack.push(DirCursor::new(&node));
        } else {
            json += &node.json_suffix();
            json += "}}\n";
        }
        Listing { keyspace, is_recursive, dir_stack, json }
    }

    /// Returns the next chunk of JSON, or `None` once the listing is complete.
    fn next_chunk(&mut self) -> Option<Bytes> {
        let mut visited = 0;
        while self.json.len() < CHUNK_BYTES && visited < CHUNK_RECORDS && !self.dir_stack.is_empty() {
            visited += self.append_children();
        }
        let json = std::mem::take(&mut self.json);
        (!json.is_empty() || !self.dir_stack.is_empty()).then(|| escape_markup(json.into_bytes()).into())
    }

    /// Appends children of the innermost directory until it ends, a subtree must be entered or skipped, or the chunk is
    /// full. Returns the number of records visited.
    fn append_children(&mut self) -> usize {
        let Some(cursor) = self.dir_stack.last_mut() else { return 0 };
        let mut visited = 0;
        for record in self.keyspace.range(&cursor.remaining_range.clone(), 0) {
            visited += 1;
            let key = record.key();
            let name = key.get(cursor.prefix.len()..).unwrap_or_default();
            if let Some(slash) = name.iter().position(|byte| *byte == b'/') {
                // The key lies below a child that is already listed or has expired. Skip all keys below that child.
                let child = key.get(..cursor.prefix.len() + slash).unwrap_or_default();
                cursor.continue_at([child, b"0"].concat());
                return visited;
            }
            if !name.starts_with(b"_")
                && let Some(path) = Path::from_key(key)
            {
                let node = Node::from_record(path, &record);
                self.json += if cursor.has_children { ",{" } else { ",\"nodes\":[{" };
                cursor.has_children = true;
                self.json += &node.json_prefix();
                if self.is_recursive && node.is_dir() {
                    cursor.continue_at([key, &[0]].concat());
                    self.dir_stack.push(DirCursor::new(&node));
                    return visited;
                }
                self.json += &node.json_suffix();
                self.json.push('}');
            }
            if self.json.len() >= CHUNK_BYTES || visited >= CHUNK_RECORDS {
                cursor.continue_at([key, &[0]].concat());
                return visited;
            }
        }
        if cursor.has_children {
            self.json.push(']');
        }
        self.json += &cursor.json_suffix;
        self.dir_stack.pop();
        self.json += if self.dir_stack.is_empty() { "}}\n" } else { "}" };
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
    fn a_large_listing_is_chunked_and_skips_hidden_and_expired_nodes() {
        let mut store = Store::default();
        let mut write = store.begin();
        let mut put = |path: &str, value: Option<&str>| {
            let record = Node::encode_record(value.map(str::as_bytes), Action::Set, 0, 0);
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
            let chunks: Vec<Bytes> = std::iter::from_fn(|| listing.next_chunk()).collect();
            assert!(chunks.iter().all(|chunk| chunk.len() < 2 * CHUNK_BYTES));
            let json: Value = serde_json::from_slice(&chunks.concat()).unwrap();
            (chunks.len(), json["node"]["nodes"].as_array().unwrap().clone())
        };
        let (chunks, nodes) = list(true);
        assert!(chunks > 2);
        let names: Vec<&Value> = nodes.iter().map(|node| &node["key"]).collect();
        assert_eq!(names, ["/a", "/a-b"]);
        assert!(nodes.iter().all(|node| node["nodes"].as_array().unwrap().len() == 1000));
        assert_eq!(nodes[0]["nodes"][999]["key"], "/a/0999");
        let (_, nodes) = list(false);
        assert!(nodes.len() == 2 && nodes[0]["nodes"].is_null());
    }
}
