//! Predicates on how a request uses a key, shared by the rules.

use crate::record::{Call, Edit, Request};

impl Call {
    /// The intended changes, whether or not they took effect.
    pub(super) fn edits(&self) -> &[Edit] {
        match &self.request {
            Request::Write(write) => &write.edits,
            _ => &[],
        }
    }

    pub(super) fn puts(&self, key: &[u8]) -> bool {
        self.edits().iter().any(|edit| edit.put.is_some() && edit.span.key == key)
    }

    pub(super) fn deletes(&self, key: &[u8]) -> bool {
        self.edits().iter().any(|edit| edit.put.is_none() && edit.span.contains(key))
    }

    pub(super) fn reads(&self, key: &[u8]) -> bool {
        matches!(&self.request, Request::Read { span, .. } if span.contains(key))
    }

    /// Whether an unfiltered read of the latest revision came back without the key.
    pub(super) fn misses(&self, key: &[u8]) -> bool {
        matches!(self.request, Request::Read { is_complete: true, revision: 0, .. })
            && self.reads(key)
            && self.received().is_some_and(|(_, answer)| answer.found.iter().all(|pair| pair.key != key))
    }
}
