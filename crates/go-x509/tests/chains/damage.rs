//! Changes one element of a structure in DER, whatever it is, and corrects the lengths around it.

use super::der;
use super::draw::Draw;

#[derive(Clone, Debug)]
pub enum Change {
    Drop,
    Repeat,
    Empty,
    Tag(u8),
    /// A length of so many bytes with zeros before.
    LongLength(u8),
    IndefiniteLength,
    /// The length says so many bytes more.
    WrongLength(i8),
    /// Bytes behind the last part.
    Append(Vec<u8>),
    Prepend(Vec<u8>),
    CutOff(usize),
    /// One byte of the contents becomes another.
    Byte(usize, u8),
    Contents(Vec<u8>),
}

#[derive(Clone, Debug)]
pub struct Damage {
    /// The element, counted from the outermost.
    pub at: usize,
    pub change: Change,
}

impl Damage {
    pub fn draw(draw: &mut Draw) -> Damage {
        let at = draw.number() as u32 as usize;
        let change = match draw.below(16) {
            0 => Change::Drop,
            1 => Change::Repeat,
            2 => Change::Empty,
            3 | 4 => Change::Tag(draw.pick(&[
                der::INTEGER,
                der::BIT_STRING,
                der::OCTET_STRING,
                der::NULL,
                der::UTF8,
                der::SEQUENCE,
                der::SET,
                der::PRINTABLE,
                der::context(0),
                der::context_of_parts(1),
                // A tag of several bytes.
                0x1f,
            ])),
            5 => Change::LongLength(draw.pick(&[1, 2, 3, 4, 5])),
            6 => Change::IndefiniteLength,
            7 => Change::WrongLength(draw.pick(&[-1, 1, 2, 100])),
            8 | 9 => Change::Append(draw.pick(&[vec![0], vec![5, 0], vec![0x30, 0], vec![1, 1, 0xff]])),
            10 => Change::Prepend(draw.pick(&[vec![0], vec![0xff], vec![5, 0], vec![0x80]])),
            11 => Change::CutOff(draw.pick(&[1, 1, 2, 5])),
            12..=14 => {
                let byte = draw.number() as u8;
                Change::Byte(draw.below(4096), draw.pick(&[0, 1, 0x2e, 0x41, 0x7f, 0x80, 0xff, byte]))
            }
            _ => {
                let length = draw.below(12);
                Change::Contents(draw.bytes(length))
            }
        };
        Damage { at, change }
    }

    pub fn apply(&self, der: &[u8]) -> Vec<u8> {
        let count = walk(der, &mut |_, _| None).0;
        let at = self.at % count.max(1);
        walk(der, &mut |number, element| (number == at).then(|| self.change.apply(element))).1
    }
}

impl Change {
    fn apply(&self, element: Element) -> Vec<u8> {
        let Element { tag, contents, whole } = element;
        let with = |contents: &[u8]| der::element(tag, contents);
        let with_length = |length: Vec<u8>| [vec![tag], length, contents.to_vec()].concat();
        match self {
            Change::Drop => Vec::new(),
            Change::Repeat => [whole, whole].concat(),
            Change::Empty => with(&[]),
            Change::Tag(tag) => der::element(*tag, contents),
            Change::LongLength(bytes) => {
                let length = &(contents.len() as u64).to_be_bytes()[8 - usize::from(*bytes)..];
                with_length([&[0x80 | bytes], length].concat())
            }
            Change::IndefiniteLength => [vec![tag, 0x80], contents.to_vec(), vec![0, 0]].concat(),
            Change::WrongLength(by) => {
                with_length(der::length(contents.len().saturating_add_signed(isize::from(*by))))
            }
            Change::Append(more) => with(&[contents, more].concat()),
            Change::Prepend(more) => with(&[more, contents].concat()),
            Change::CutOff(bytes) => with(&contents[..contents.len().saturating_sub(*bytes)]),
            Change::Byte(at, value) => {
                let mut contents = contents.to_vec();
                let at = at % contents.len().max(1);
                if let Some(byte) = contents.get_mut(at) {
                    *byte = *value;
                }
                with(&contents)
            }
            Change::Contents(contents) => with(contents),
        }
    }
}

#[derive(Clone, Copy)]
struct Element<'a> {
    tag: u8,
    contents: &'a [u8],
    whole: &'a [u8],
}

/// Visits the elements from the outermost, also those inside strings. Returns their number, and the structure with the
/// replacements that `replace` returned.
fn walk(der: &[u8], replace: &mut dyn FnMut(usize, Element) -> Option<Vec<u8>>) -> (usize, Vec<u8>) {
    fn visit(
        mut der: &[u8],
        count: &mut usize,
        replace: &mut dyn FnMut(usize, Element) -> Option<Vec<u8>>,
    ) -> Vec<u8> {
        let mut out = Vec::new();
        while let Some((element, rest)) = read(der) {
            der = rest;
            let number = *count;
            *count += 1;
            if let Some(replaced) = replace(number, element) {
                out.extend(replaced);
                continue;
            }
            let skipped = usize::from(element.tag == der::BIT_STRING && element.contents.first() == Some(&0));
            let inner = &element.contents[skipped..];
            let has_parts = element.tag & 0x20 != 0
                || matches!(element.tag, der::OCTET_STRING | der::BIT_STRING) && is_structure(inner);
            let visited = if has_parts { visit(inner, count, replace) } else { inner.to_vec() };
            if visited == inner {
                out.extend(element.whole);
            } else {
                out.extend(der::element(element.tag, &[&element.contents[..skipped], &visited].concat()));
            }
        }
        out.extend(der);
        out
    }
    let mut count = 0;
    let out = visit(der, &mut count, replace);
    (count, out)
}

/// Whether a string holds exactly one structure.
fn is_structure(der: &[u8]) -> bool {
    read(der).is_some_and(|(element, rest)| rest.is_empty() && matches!(element.tag, 1..=6 | 0x30 | 0x31))
}

fn read(der: &[u8]) -> Option<(Element<'_>, &[u8])> {
    let (tag, first) = (*der.first()?, *der.get(1)?);
    let bytes = if first < 0x80 { 0 } else { usize::from(first & 0x7f) };
    if bytes > 4 || first == 0x80 {
        return None;
    }
    let long = der.get(2..2 + bytes)?.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte));
    let length = if bytes == 0 { usize::from(first) } else { long };
    let start = 2 + bytes;
    let contents = der.get(start..start + length)?;
    Some((Element { tag, contents, whole: &der[..start + length] }, &der[start + length..]))
}
