//! Blocks of PEM, found as Go's `encoding/pem` finds them.
use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};

/// Go ignores the unused bits of the last letter, and requires the padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::RequireCanonical),
);

const BEGIN: &[u8] = b"-----BEGIN ";
const END: &[u8] = b"\n-----END ";
const DASHES: &[u8] = b"-----";

pub struct Block {
    /// The label, such as `CERTIFICATE`.
    pub label: String,
    pub content: Vec<u8>,
}

/// The blocks that are whole. Text between them and damaged blocks are ignored.
pub fn blocks(text: &[u8]) -> Vec<Block> {
    let mut found = Vec::new();
    let mut rest = text;
    while let Some((block, behind)) = first(rest) {
        found.push(block);
        rest = behind;
    }
    found
}

/// The first block, and the text behind it.
fn first(text: &[u8]) -> Option<(Block, &[u8])> {
    let mut from = 0;
    loop {
        let end = from + text[from..].windows(END.len()).position(|window| window == END)?;
        let begin = text[from..end].windows(BEGIN.len()).rposition(|window| window == BEGIN);
        let behind = end + END.len();
        match begin.map(|begin| from + begin) {
            Some(begin) if begin == from || text[begin - 1] == b'\n' => match between(text, begin, end)? {
                Some(block) => return Some((block, line(&text[behind..]).1)),
                None => from = behind,
            },
            _ => from = behind,
        }
    }
}

/// The block that begins and ends at these places, or `None` if it is damaged. The outer `None`: nothing follows.
fn between(text: &[u8], begin: usize, end: usize) -> Option<Option<Block>> {
    let (label, mut content) = line(&text[begin + BEGIN.len()..]);
    let Some(label) = label.strip_suffix(DASHES) else { return Some(None) };
    let behind = &text[end + END.len()..];
    // Lines with a colon are headers.
    let mut has_headers = false;
    loop {
        let (header, rest) = line((!content.is_empty()).then_some(content)?);
        if !header.contains(&b':') {
            break;
        }
        (content, has_headers) = (rest, true);
    }
    if content.len() < behind.len() {
        return None;
    }
    let length = (content.len() + end).checked_sub(text.len());
    let is_whole = behind.strip_prefix(label).and_then(|rest| rest.strip_prefix(DASHES));
    if has_headers && length.is_none() || is_whole.is_none_or(|rest| !line(rest).0.is_empty()) {
        return Some(None);
    }
    let mut letters = content[..length.unwrap_or(0)].to_vec();
    letters.retain(|letter| !b" \t\r\n".contains(letter));
    let content = BASE64.decode(letters).ok();
    Some(content.map(|content| Block { label: String::from_utf8_lossy(label).into_owned(), content }))
}

/// The first line without white space at its end, and the text behind it.
fn line(text: &[u8]) -> (&[u8], &[u8]) {
    let (line, rest) = match text.iter().position(|byte| *byte == b'\n') {
        Some(end) => (text[..end].strip_suffix(b"\r").unwrap_or(&text[..end]), &text[end + 1..]),
        None => (text, &text[text.len()..]),
    };
    let spaces = line.iter().rev().take_while(|byte| b" \t".contains(byte)).count();
    (&line[..line.len() - spaces], rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_have_headers_and_text_around_them() {
        let text = "text\n-----BEGIN A-----\nProc-Type: 4\n\nAAEC\n AwQ=\r\n-----END A-----  \r\n\
                    -----BEGIN B-----\nAA==\n-----END C-----\n\
                    -----BEGIN D-----\n-----BEGIN E-----\nBQ==\n-----END E-----\n\
                    -----BEGIN F-----\n?\n-----END F-----";
        let found = blocks(text.as_bytes());
        let found: Vec<_> = found.iter().map(|block| (block.label.as_str(), &block.content[..])).collect();
        assert_eq!(found, [("A", &[0, 1, 2, 3, 4][..]), ("E", &[5])]);
    }
}
