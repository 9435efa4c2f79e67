//! Lists a bucket with as few pages as its ordering allows.
use super::{errors::failure, transport::Expected};
use detcd_archive::{Listing, Object};
use object_store::{
    list::{PaginatedListOptions, PaginatedListStore},
    path::Path,
};
use std::collections::{BTreeMap, BTreeSet};

/// Enough names to notice an unsorted listing, however low the limit.
const PAGE_NAMES_MIN: usize = 100;
const PAGE_NAMES_MAX: usize = 1000;

/// Prior knowledge about a server's listings.
#[derive(Clone, Copy, PartialEq)]
pub enum Order {
    Sorted,
    /// Azurite.
    SortedWithoutOffset,
    /// S3 Express, which has no offsets either.
    Unsorted,
}

pub async fn list(
    store: &dyn PaginatedListStore,
    order: Order,
    prefix: &str,
    listing: &Listing,
) -> object_store::Result<Vec<Object>> {
    let (directory, limit) = (format!("{prefix}{}/", listing.folder), listing.limit.unwrap_or(usize::MAX));
    let mut is_sorted = order != Order::Unsorted;
    let mut options = PaginatedListOptions {
        offset: listing
            .after
            .as_ref()
            .filter(|_| order == Order::Sorted)
            .map(|after| format!("{prefix}{after}")),
        max_keys: (is_sorted && limit < PAGE_NAMES_MAX).then(|| limit.max(PAGE_NAMES_MIN)),
        ..PaginatedListOptions::default()
    };
    options.extensions.insert(Expected::Listing);
    let (mut found, mut tokens, mut last) = (BTreeMap::new(), BTreeSet::new(), String::new());
    loop {
        let page = store.list_paginated(Some(&directory), options.clone()).await?;
        for object in page.result.objects {
            let Some(name) = object.location.as_ref().strip_prefix(prefix) else { continue };
            is_sorted &= name >= last.as_str();
            name.clone_into(&mut last);
            if listing.contains(name) {
                found.insert(name.to_owned(), object.size);
            }
            if found.len() > limit {
                found.pop_last();
            }
        }
        let is_complete = is_sorted
            && (found.len() == limit || listing.before.as_ref().is_some_and(|before| last >= *before));
        let Some(token) = page.page_token.filter(|token| !token.is_empty() && !is_complete) else {
            return Ok(found.into_iter().map(|(name, bytes)| Object { name, bytes }).collect());
        };
        if !tokens.insert(token.clone()) {
            return Err(failure("the server repeats a page of the listing"));
        }
        (options.page_token, options.max_keys) = (Some(token), None);
    }
}

/// Whether object_store would return the XML-escaped name unchanged.
fn is_representable(escaped: &str) -> bool {
    quick_xml::escape::unescape(escaped).is_ok_and(|name| {
        name.trim_end() == name && Path::parse(&name).is_ok_and(|path| path.as_ref() == name)
    })
}

/// Removes names such as `a//b`, for which object_store would reject the whole page. Refuses responses that object_store
/// would mistake for an empty or complete listing.
pub fn clean_page(xml: &str) -> Result<String, &'static str> {
    let (start, end, name_tag) = if xml.contains("<EnumerationResults") {
        ("<Blob>", "</Blob>", "<Name>")
    } else if ["ListBucket", "ListObjects", "IsTruncated>", "<Contents>"].iter().any(|tag| xml.contains(tag))
    {
        ("<Contents>", "</Contents>", "<Key>")
    } else {
        return Err("the response is not a bucket listing");
    };
    if xml.contains("<IsTruncated>true") && !xml.contains("<NextContinuationToken>") {
        return Err("the listing is truncated: the server does not support ListObjectsV2");
    }
    let pieces = xml.split_inclusive(end).map(|piece| {
        let Some((before, element)) = piece.split_once(start) else { return piece };
        let name = element.split_once(name_tag).and_then(|(_, rest)| rest.split_once("</"));
        if name.is_none_or(|(name, _)| is_representable(name)) { piece } else { before }
    });
    Ok(pieces.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::block_on;
    use object_store::{ListResult, ObjectMeta, list::PaginatedListResult};
    use std::sync::atomic::{AtomicUsize, Ordering};

    struct Server {
        /// 1 sorts the names; another number coprime to their count shuffles them.
        stride: usize,
        has_offsets: bool,
        pages: AtomicUsize,
    }

    #[async_trait::async_trait]
    impl PaginatedListStore for Server {
        async fn list_paginated(
            &self,
            _: Option<&str>,
            options: PaginatedListOptions,
        ) -> object_store::Result<PaginatedListResult> {
            self.pages.fetch_add(1, Ordering::Relaxed);
            let offset = options.offset.filter(|_| self.has_offsets).unwrap_or_default();
            let start = options.page_token.map_or(0, |token| token.parse().unwrap());
            let names = (0..5000).map(|n| format!("p/log/{:04}", n * self.stride % 5000));
            let mut rest = names.filter(|name| *name > offset).skip(start).map(|name| ObjectMeta {
                location: name.into(),
                last_modified: Default::default(),
                size: 0,
                e_tag: None,
                version: None,
            });
            let objects: Vec<_> = rest.by_ref().take(options.max_keys.unwrap_or(1000)).collect();
            Ok(PaginatedListResult {
                page_token: rest.next().map(|_| (start + objects.len()).to_string()),
                result: ListResult { objects, common_prefixes: Vec::new(), extensions: Default::default() },
            })
        }
    }

    #[test]
    fn limits_and_bounds_hold_in_any_order_and_save_pages() {
        for (stride, has_offsets, pages_max) in
            [(1, true, 1), (1, false, 3), (1237, true, 5), (4999, false, 6)]
        {
            for (limit, before) in [(Some(2), None), (None, Some("log/1503".to_owned()))] {
                let server = Server { stride, has_offsets, pages: AtomicUsize::new(0) };
                let listing =
                    Listing { after: Some("log/1500".into()), before, limit, ..Listing::all("log") };
                let listed = block_on(list(&server, Order::Sorted, "p/", &listing)).unwrap();
                assert!(listed.iter().map(|object| &object.name).eq(["log/1501", "log/1502"]), "{listed:?}");
                assert!(server.pages.into_inner() <= pages_max);
            }
        }
    }

    #[test]
    fn foreign_names_are_removed_from_a_page() {
        for (root, item, tag) in
            [("ListBucketResult", "Contents", "Key"), ("EnumerationResults", "Blob", "Name")]
        {
            let page = |names: &[&str]| {
                let items: Vec<_> =
                    names.iter().map(|name| format!("<{item}><{tag}>{name}</{tag}></{item}>")).collect();
                format!("<{root}>{}</{root}>", items.concat())
            };
            let names = ["a//b", "a/../b", "r&amp;d/é", "a/", "a ", "a&#x0;", "a&#10;b", "a\tb", "a&b"];
            assert_eq!(clean_page(&page(&names)), Ok(page(&["r&amp;d/é"])));
        }
    }
}
