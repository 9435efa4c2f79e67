//! A reader of DER that accepts exactly what Go's `cryptobyte` does.

pub const BOOLEAN: u8 = 0x01;
pub const INTEGER: u8 = 0x02;
pub const BIT_STRING: u8 = 0x03;
pub const OCTET_STRING: u8 = 0x04;
pub const NULL: [u8; 2] = [5, 0];
pub const OBJECT_IDENTIFIER: u8 = 0x06;
pub const UTC_TIME: u8 = 0x17;
pub const GENERALIZED_TIME: u8 = 0x18;
pub const SEQUENCE: u8 = 0x30;
pub const SET: u8 = 0x31;

/// A context-specific tag of a primitive value.
pub const fn context(number: u8) -> u8 {
    0x80 | number
}

/// A context-specific tag of a constructed value.
pub const fn constructed(number: u8) -> u8 {
    0xa0 | number
}

/// The unread rest of a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reader<'a>(pub &'a [u8]);

pub struct Element<'a> {
    pub tag: u8,
    /// The element with its tag and length.
    pub whole: &'a [u8],
    pub content: Reader<'a>,
}

impl<'a> Reader<'a> {
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    pub fn next_is(self, tag: u8) -> bool {
        self.0.first() == Some(&tag)
    }

    /// Reads a tag below 31, and a length in its shortest form.
    pub fn header(&mut self) -> Option<(u8, usize)> {
        let (&tag, rest) = self.0.split_first()?;
        let (&first, rest) = rest.split_first()?;
        if tag & 0x1f == 0x1f {
            return None;
        }
        let count = if first < 0x80 { 0 } else { usize::from(first & 0x7f) };
        let (bytes, rest) = rest.split_at_checked(count)?;
        self.0 = rest;
        if first < 0x80 {
            return Some((tag, usize::from(first)));
        }
        let length = bytes.iter().take(4).fold(0, |length, byte| length << 8 | usize::from(*byte));
        let is_shortest = count <= 4 && bytes.first() != Some(&0) && length >= 0x80;
        is_shortest.then_some((tag, length))
    }

    /// Reads an element with any tag.
    pub fn any(&mut self) -> Option<Element<'a>> {
        let mut rest = *self;
        let (tag, length) = rest.header()?;
        let header = self.0.len() - rest.0.len();
        let (whole, rest) = self.0.split_at_checked(header + length)?;
        self.0 = rest;
        Some(Element { tag, whole, content: Reader(&whole[header..]) })
    }

    pub fn element(&mut self, tag: u8) -> Option<Element<'a>> {
        self.any().filter(|element| element.tag == tag)
    }

    /// The content of the next element.
    pub fn read(&mut self, tag: u8) -> Option<Reader<'a>> {
        self.element(tag).map(|element| element.content)
    }

    /// The content of the next element if it has this tag. The outer `None` is an error.
    pub fn optional(&mut self, tag: u8) -> Option<Option<Reader<'a>>> {
        match self.next_is(tag) {
            true => self.read(tag).map(Some),
            false => Some(None),
        }
    }

    pub fn boolean(&mut self) -> Option<bool> {
        match self.read(BOOLEAN)?.0 {
            [0] => Some(false),
            [0xff] => Some(true),
            _ => None,
        }
    }

    /// The bytes of an integer in its shortest form, as two's complement.
    pub fn integer(&mut self, tag: u8) -> Option<&'a [u8]> {
        match self.read(tag)?.0 {
            [] | [0, 0..0x80, ..] | [0xff, 0x80..=0xff, ..] => None,
            bytes => Some(bytes),
        }
    }

    pub fn number(&mut self, tag: u8) -> Option<i64> {
        let bytes = self.integer(tag).filter(|bytes| bytes.len() <= 8)?;
        let sign = if bytes[0] < 0x80 { 0 } else { -1 };
        Some(bytes.iter().fold(sign, |number, byte| number << 8 | i64::from(*byte)))
    }

    /// The encoded arcs of an object identifier. Each is below 2³¹.
    pub fn object_identifier(&mut self) -> Option<&'a [u8]> {
        let bytes = self.read(OBJECT_IDENTIFIER)?.0;
        let is_valid = |part: &[u8]| {
            let value = part.iter().fold(0u64, |value, byte| value << 7 | u64::from(byte & 0x7f));
            part[0] != 0x80 && part.len() <= 5 && value < 1 << 31
        };
        let mut parts = bytes.split_inclusive(|byte| *byte < 0x80);
        (bytes.last()? < &0x80 && parts.all(is_valid)).then_some(bytes)
    }

    /// The bytes of a bit string, and how many bits of the last one are unused. Those must be 0.
    pub fn bits(&mut self) -> Option<(&'a [u8], u8)> {
        let (&unused, bytes) = self.read(BIT_STRING)?.0.split_first()?;
        let is_valid = match bytes.last() {
            None => unused == 0,
            Some(last) => unused < 8 && last & ((1 << unused) - 1) == 0,
        };
        is_valid.then_some((bytes, unused))
    }
}

/// An encoded object identifier as text, such as `1.2.840.113549`.
pub fn dotted(identifier: &[u8]) -> String {
    let parts = identifier.split_inclusive(|byte| *byte < 0x80);
    let mut parts =
        parts.map(|part| part.iter().fold(0u64, |value, byte| value << 7 | u64::from(byte & 0x7f)));
    let first = parts.next().unwrap_or_default();
    let begin = first.min(80) / 40;
    let rest: String = parts.map(|part| format!(".{part}")).collect();
    format!("{begin}.{}{rest}", first - begin * 40)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_shortest_form_is_accepted() {
        for (bytes, length) in [
            (&[4, 1, 7][..], Some(1)),
            (&[4, 0x81, 1, 7], None),
            (&[4, 0x80, 7, 0, 0], None),
            (&[4, 2, 7], None),
            (&[0x1f, 1, 7], None),
        ] {
            assert_eq!(Reader(bytes).any().map(|element| element.content.0.len()), length, "{bytes:?}");
        }
        for (bytes, number) in [
            (&[2, 1, 0xff][..], Some(-1)),
            (&[2, 2, 0, 0xff], Some(255)),
            (&[2, 2, 0, 0x7f], None),
            (&[2, 2, 0xff, 0x80], None),
            (&[2, 0], None),
        ] {
            assert_eq!(Reader(bytes).number(INTEGER), number, "{bytes:?}");
        }
    }

    #[test]
    fn object_identifiers_have_dots() {
        assert_eq!(dotted(&[0x55, 0x1d, 0x11]), "2.5.29.17");
        assert_eq!(dotted(&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d]), "1.2.840.113549");
    }
}
