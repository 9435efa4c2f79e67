//! The keys that a command works on: prefixes, patterns and Kubernetes namespaces.
use crate::kubernetes::Path;
use bytes::Bytes;
use detcd_core::KeyRange;

#[derive(Clone, Debug, Default)]
pub struct Selection {
    pub patterns: Vec<Pattern>,
    pub namespaces: Vec<String>,
    pub excluded: Vec<Pattern>,
    /// The API server's `--etcd-prefix`, with a trailing slash.
    pub kubernetes_prefix: Vec<u8>,
}

/// A glob over a whole key. Keys are bytes, not paths or UTF-8.
#[derive(Clone, Debug)]
pub struct Pattern {
    literal: Vec<u8>,
    /// Begins with the first wildcard.
    rest: Vec<Token>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token {
    Byte(u8),
    AnyByte,
    Star,
    DoubleStar,
}

impl Pattern {
    pub fn prefix(prefix: &[u8]) -> Pattern {
        Pattern { literal: prefix.to_vec(), rest: vec![Token::DoubleStar] }
    }

    /// `?` is a byte and `*` any bytes, except `/`. `**` is any bytes. `\` escapes the next byte.
    pub fn glob(text: &[u8]) -> Pattern {
        let (mut literal, mut rest, mut bytes) = (Vec::new(), Vec::new(), text.iter().copied().peekable());
        while let Some(byte) = bytes.next() {
            let token = match byte {
                b'*' if bytes.next_if_eq(&b'*').is_some() => Token::DoubleStar,
                b'*' => Token::Star,
                b'?' => Token::AnyByte,
                b'\\' => Token::Byte(bytes.next().unwrap_or(byte)),
                _ => Token::Byte(byte),
            };
            match token {
                Token::Byte(byte) if rest.is_empty() => literal.push(byte),
                _ => rest.push(token),
            }
        }
        Pattern { literal, rest }
    }

    pub fn matches(&self, key: &[u8]) -> bool {
        let Some(key) = key.strip_prefix(&self.literal[..]) else { return false };
        if self.rest == [Token::DoubleStar] {
            return true;
        }
        // `matched[n]`: the tokens so far match `n` bytes. Backtracking would take exponential time.
        let mut matched = vec![false; key.len() + 1];
        matched[0] = true;
        for &token in &self.rest {
            let accepts = |byte| match token {
                Token::Byte(expected) => byte == expected,
                Token::AnyByte | Token::Star => byte != b'/',
                Token::DoubleStar => true,
            };
            if matches!(token, Token::Star | Token::DoubleStar) {
                (0..key.len()).for_each(|at| matched[at + 1] |= matched[at] && accepts(key[at]));
            } else {
                (0..key.len()).rev().for_each(|at| matched[at + 1] = matched[at] && accepts(key[at]));
                matched[0] = false;
            }
        }
        matched[key.len()]
    }
}

impl Selection {
    pub fn contains(&self, key: &[u8]) -> bool {
        let matches = |patterns: &[Pattern]| patterns.iter().any(|pattern| pattern.matches(key));
        let is_in =
            |name: &String| self.path(key).is_some_and(|path| path.namespace == Some(name.as_bytes()));
        (matches(&self.patterns) || self.namespaces.iter().any(is_in)) && !matches(&self.excluded)
    }

    pub fn path<'a>(&self, key: &'a [u8]) -> Option<Path<'a>> {
        Path::parse(key.strip_prefix(&self.kubernetes_prefix[..])?)
    }

    /// Disjoint, ascending ranges that cover the selection. They are tight, because a role may allow nothing more.
    pub fn ranges(&self) -> Vec<KeyRange> {
        let mut starts: Vec<(&[u8], bool)> =
            self.patterns.iter().map(|pattern| (&pattern.literal[..], pattern.rest.is_empty())).collect();
        starts.extend(self.namespaces.first().map(|_| (&self.kubernetes_prefix[..], false)));
        starts.retain(|(start, is_exact)| !(*is_exact && start.is_empty()));
        starts.sort_unstable();
        starts.dedup_by(|next, kept| next == kept || !kept.1 && next.0.starts_with(kept.0));
        let range = |(start, is_exact)| {
            if is_exact { KeyRange::single(Bytes::copy_from_slice(start)) } else { prefix_range(start) }
        };
        starts.into_iter().map(range).collect()
    }
}

pub(crate) fn prefix_range(prefix: &[u8]) -> KeyRange {
    let last = prefix.iter().rposition(|byte| *byte != 0xff);
    let end = last.map_or(vec![0], |last| [&prefix[..last], &[prefix[last] + 1]].concat());
    KeyRange::new(Bytes::copy_from_slice(prefix.max(&[0])), end.into())
}
