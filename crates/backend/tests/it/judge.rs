//! Reads a file as bbolt does, without the links.
use crate::disk::Disk;
use bytes::Bytes;
use detcd_backend::Backend;
use detcd_core::checkpoint::{
    PageWalker, RowSink,
    page::{Element, Elements, Meta, PAGE_BYTES, u64_at},
};
use std::{collections::BTreeMap, io};

pub type Rows = BTreeMap<Bytes, Bytes>;

#[derive(Clone, Default, PartialEq, Eq)]
pub struct Buckets(pub BTreeMap<Vec<u8>, Rows>);

impl RowSink for Buckets {
    fn enter_bucket(&mut self, bucket: &[u8]) -> bool {
        self.0.insert(bucket.to_vec(), Rows::new()).is_none()
    }

    fn visit_row(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str> {
        let rows = self.0.values_mut().next_back().ok_or("no bucket")?;
        rows.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        Ok(())
    }
}

/// The rows that the backend finds in a copy of the file.
pub fn load(file: &[u8]) -> io::Result<Buckets> {
    let mut buckets = Buckets::default();
    crate::now(Backend::open(Box::new(Disk::with(file)), None, &mut buckets, detcd_core::SeededBugs::NONE))
        .map(|_| buckets)
}

pub fn read(file: &[u8]) -> Buckets {
    let mut walker = PageWalker::with_sink(file.len() as u64, Buckets::default());
    walker.feed_all(file).expect("the file is valid");
    check_shape(file, newest_meta(file).1.root);
    walker.into_sink().expect("it was read")
}

/// The offset and the fields of the newest meta page.
pub fn newest_meta(file: &[u8]) -> (usize, Meta) {
    let metas = [PAGE_BYTES, 0].into_iter().filter_map(|at| Some((at, Meta::read(&file[at..])?)));
    metas.max_by_key(|(_, meta)| meta.transaction_id).expect("a meta page is valid")
}

/// Asserts what bbolt's rebalancing assumes. Returns the subtree's depth and first key.
fn check_shape(file: &[u8], page: u64) -> (usize, Option<&[u8]>) {
    let elements = Elements::parse(&file[page as usize * PAGE_BYTES..]).expect("a node");
    assert!(!elements.is_branch() || elements.len() > 1, "branch {page} has one child");
    let shapes = (0..elements.len()).map(|at| match elements.get(at).expect("an element") {
        Element::Child { key, page } => {
            let (depth, first_key) = check_shape(file, page);
            assert_eq!(first_key, Some(key));
            (depth + 1, first_key)
        }
        Element::Bucket { key, value } => {
            if let Some(root @ 1..) = u64_at(value, 0) {
                check_shape(file, root);
            }
            (0, Some(key))
        }
        Element::Pair { key, .. } => (0, Some(key)),
    });
    let shapes = Vec::from_iter(shapes);
    assert!(shapes.iter().all(|shape| shape.0 == shapes[0].0), "the leaves below {page} differ in depth");
    shapes.first().copied().unwrap_or_default()
}
