//! A full copy: a snapshot file in parts that are packed one by one, and a manifest that is written last.
//!
//! Each part is one request, so a failure repeats little, and no more than one is in memory.
use crate::{ChainName, Error, FORMAT, Link, Point, Scratch, Store, gzip, scratch};
use bytes::Bytes;
use detcd_core::{
    MemberId, SeededBugs, View,
    checkpoint::{Image, LoadedState, Loader, LogPosition},
    version,
};
use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::io::Write;

// Not in `Limits`: a scenario exceeds the real value.
/// Parts that are fetched at the same time.
const PARTS_AHEAD: usize = 4;
// Not in `Limits`: part of a format, or a unit.
const DIGEST_BYTES: u64 = 32;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub format: u32,
    pub cluster: String,
    pub member: String,
    pub server_version: String,
    pub index: u64,
    pub term: u64,
    pub revision: i64,
    pub time: u64,
    pub lease_ttl_min: i64,
    /// The link at `index`, in hex.
    pub link: String,
    pub parts: u64,
    /// Length and digest of the database. The parts hold the database and then this digest, as a snapshot does.
    pub bytes: u64,
    pub sha256: String,
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The SHA-256 of a state's database, as in a manifest.
pub fn digest_of(view: View, log_position: &LogPosition) -> String {
    let (mut image, mut digest, mut pages) = (Image::new(view, log_position), Sha256::new(), Vec::new());
    while image.write_next(1 << 20, &mut pages) {
        digest.update(&pages);
        pages.clear();
    }
    hex(&digest.finalize())
}

impl Manifest {
    pub fn point(&self) -> Point {
        Point { index: self.index, revision: self.revision, time: self.time }
    }

    pub(crate) fn link(&self) -> Link {
        let byte = |at: usize| u8::from_str_radix(self.link.get(at..at + 2)?, 16).ok();
        let bytes: Option<Vec<u8>> = (0..self.link.len()).step_by(2).map(byte).collect();
        bytes.and_then(|bytes| Link::from_bytes(&bytes)).unwrap_or_default()
    }

    pub async fn get(store: &dyn Store, chain: ChainName, copy: Point) -> Result<Manifest, Error> {
        #[derive(Deserialize)]
        struct Versioned {
            format: u32,
        }
        let name = chain.manifest(copy);
        let json = store.get(&name).await.map_err(|error| Error::of_get(&name, error))?;
        let damaged = |error: serde_json::Error| Error::damaged(&name, error);
        let Versioned { format } = serde_json::from_slice(&json).map_err(damaged)?;
        if format > FORMAT {
            return Err(Error::of_format(&name, format));
        }
        let manifest: Manifest = serde_json::from_slice(&json).map_err(damaged)?;
        if manifest.point() != copy || manifest.cluster != chain.cluster.to_string() {
            return Err(Error::damaged(&name, "it does not hold what its name says"));
        }
        Ok(manifest)
    }

    /// Writes the database to `out`, and checks its digest.
    pub(crate) async fn download(
        &self,
        store: &dyn Store,
        chain: ChainName,
        out: &mut (dyn Write + Send),
    ) -> Result<(), Error> {
        let copy = self.point();
        let get = |part| async move {
            let name = chain.part(copy, part);
            let packed = store.get(&name).await.map_err(|error| Error::of_get(&name, error))?;
            Ok((name, packed))
        };
        let mut parts = stream::iter(0..self.parts).map(get).buffered(PARTS_AHEAD);
        let (mut digest, mut left, mut end) = (Sha256::new(), self.bytes, Vec::new());
        while let Some(part) = parts.next().await {
            let (name, packed): (String, Bytes) = part?;
            let bytes = gzip::unpack(&packed).map_err(|why| Error::damaged(&name, why))?;
            let (pages, rest) = bytes.split_at(bytes.len().min(usize::try_from(left).unwrap_or(usize::MAX)));
            digest.update(pages);
            out.write_all(pages).map_err(scratch::failed)?;
            left -= pages.len() as u64;
            end.extend(rest.iter().take(DIGEST_BYTES as usize + 1));
        }
        if hex(&digest.finalize()) != self.sha256 || hex(&end) != self.sha256 {
            return Err(Error::damaged(&chain.manifest(copy), "its parts have another SHA-256"));
        }
        Ok(())
    }

    pub(crate) async fn load(
        &self,
        store: &dyn Store,
        chain: ChainName,
        mut scratch: &mut dyn Scratch,
    ) -> Result<LoadedState, Error> {
        let downloaded = self.download(store, chain, &mut scratch).await;
        // Also after a failure, so that the next file begins empty.
        let image = scratch.seal().map_err(scratch::failed)?;
        downloaded?;
        let (name, memory) = (chain.manifest(self.point()), scratch.memory());
        let loader = Loader::new(image.len() as u64, SeededBugs::NONE).with_image(image.clone().into(), true);
        let mut loader = loader.with_memory_limit(memory.map(|budget| budget.loading_bytes_max()));
        loader.feed_all(&image).map_err(|why| Error::damaged(&name, why))?;
        let (excess, loaded) =
            (loader.heap_if_over_limit(), loader.finish().map_err(|why| Error::damaged(&name, why))?);
        if let Some((heap, budget)) = excess.zip(memory) {
            return Err(Error::Io(budget.over_limit_message(heap)));
        }
        if (loaded.log_position.index, loaded.view.keyspace.revision()) != (self.index, self.revision) {
            return Err(Error::damaged(&name, "its parts hold another state than its name says"));
        }
        Ok(loaded)
    }
}

/// The objects of a full copy, with their names. The manifest is the last.
pub struct Packing {
    chain: ChainName,
    manifest: Manifest,
    /// None once all parts are made.
    image: Option<Image>,
    left: u64,
    digest: Sha256,
    part_bytes: usize,
    is_done: bool,
}

impl Packing {
    /// Visits every key. `link` is that at the state's index, `by` the member and its shortest lease.
    pub fn new(
        chain: ChainName,
        (view, log_position): (View, &LogPosition),
        time: u64,
        link: Link,
        (member, lease_ttl_min): (MemberId, i64),
        part_bytes: usize,
    ) -> Packing {
        let revision = view.keyspace.revision();
        let image = Image::new(view, log_position);
        let manifest = Manifest {
            format: FORMAT,
            cluster: chain.cluster.to_string(),
            member: member.to_string(),
            server_version: version::SERVER_VERSION.to_string(),
            index: log_position.index,
            term: log_position.term,
            revision,
            time,
            lease_ttl_min,
            link: hex(link.bytes()),
            parts: 0,
            bytes: image.len(),
            sha256: String::new(),
        };
        let (left, digest) = (image.len(), Sha256::new());
        Packing { chain, manifest, image: Some(image), left, digest, part_bytes, is_done: false }
    }

    pub fn point(&self) -> Point {
        self.manifest.point()
    }

    /// The names of the parts that have been returned.
    pub fn part_names(&self) -> Vec<String> {
        (0..self.manifest.parts).map(|part| self.chain.part(self.point(), part)).collect()
    }

    /// Whether the manifest has been returned.
    pub fn is_done(&self) -> bool {
        self.is_done
    }
}

impl Iterator for Packing {
    type Item = (String, Bytes);

    fn next(&mut self) -> Option<(String, Bytes)> {
        let Some(image) = &mut self.image else {
            if std::mem::replace(&mut self.is_done, true) {
                return None;
            }
            let json =
                serde_json::to_string_pretty(&self.manifest).expect("a manifest has only plain fields");
            return Some((self.chain.manifest(self.point()), (json + "\n").into()));
        };
        let mut pages = Vec::new();
        image.write_next(self.part_bytes, &mut pages);
        self.digest.update(&pages);
        self.left -= pages.len() as u64;
        if self.left == 0 {
            let digest = self.digest.finalize_reset();
            pages.extend_from_slice(&digest);
            (self.image, self.manifest.sha256) = (None, hex(&digest));
        }
        self.manifest.parts += 1;
        Some((self.chain.part(self.point(), self.manifest.parts - 1), gzip::pack(&pages)))
    }
}
