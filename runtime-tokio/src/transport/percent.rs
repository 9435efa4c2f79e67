//! Percent-encoding in URLs. Go rejects an invalid escape, while the crate `percent_encoding` passes it through.
use percent_encoding::percent_decode_str;
use std::borrow::Cow;

/// Decodes percent-escapes. Returns the text unchanged if an escape is invalid or the result is not UTF-8.
pub fn decode(text: &str) -> Cow<'_, str> {
    if find_invalid_escape(text.as_bytes()).is_some() {
        return Cow::Borrowed(text);
    }
    percent_decode_str(text).decode_utf8().unwrap_or(Cow::Borrowed(text))
}

/// The first percent sign that lacks its two hexadecimal digits, with up to two bytes after it.
pub fn find_invalid_escape(text: &[u8]) -> Option<&[u8]> {
    (0..text.len())
        .filter_map(|at| text.get(at..text.len().min(at + 3)).filter(|rest| rest.starts_with(b"%")))
        .find(
            |escape| !matches!(escape, [_, high, low] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit()),
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_decoded_completely_or_not_at_all() {
        assert_eq!(decode("a%2F%c3%a9+%25"), "a/é+%");
        for (text, escape) in
            [("%41%", Some("%")), ("%41%4", Some("%4")), ("%%41", Some("%%4")), ("%41%ff", None)]
        {
            assert_eq!(
                (&*decode(text), find_invalid_escape(text.as_bytes())),
                (text, escape.map(str::as_bytes))
            );
        }
    }
}
