//! Quoted text as Go's `%q` prints it.
use std::fmt::Write as _;

/// Quotes a text. Invalid UTF-8 becomes `\xNN`.
pub fn quote(text: impl AsRef<[u8]>) -> String {
    let mut out = String::from("\"");
    for chunk in text.as_ref().utf8_chunks() {
        chunk.valid().chars().for_each(|letter| push(&mut out, letter));
        chunk.invalid().iter().for_each(|byte| push_code(&mut out, format_args!("x{byte:02x}")));
    }
    out.push('"');
    out
}

fn push(out: &mut String, letter: char) {
    let code = u32::from(letter);
    match letter {
        '"' | '\\' => out.extend(['\\', letter]),
        '\x07'..='\r' => out.extend(['\\', char::from(b"abtnvfr"[code as usize - 7])]),
        _ if is_printable(letter) => out.push(letter),
        '\0'..='\x7f' => push_code(out, format_args!("x{code:02x}")),
        '\u{80}'..='\u{ffff}' => push_code(out, format_args!("u{code:04x}")),
        _ => push_code(out, format_args!("U{code:08x}")),
    }
}

fn push_code(out: &mut String, code: std::fmt::Arguments<'_>) {
    write!(out, "\\{code}").expect("a string takes any text");
}

/// Whether Go prints a character as it is. Rust escapes the same characters, and combining ones at the beginning.
fn is_printable(letter: char) -> bool {
    letter == '\'' || String::from_iter(['a', letter]).escape_debug().eq(['a', letter])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unprintable_letters_are_escaped() {
        for (text, quoted) in [
            (&b"ann's"[..], r#""ann's""#),
            (b"a\"b\\c", r#""a\"b\\c""#),
            (b"\x07\x08\t\n\x0b\x0c\r", r#""\a\b\t\n\v\f\r""#),
            (b"\0\x1b\x7f\xff", r#""\x00\x1b\x7f\xff""#),
            (
                "ä\u{301}\u{85}\u{feff}\u{1f600}\u{e0001}".as_bytes(),
                "\"ä\u{301}\\u0085\\ufeff\u{1f600}\\U000e0001\"",
            ),
        ] {
            assert_eq!(quote(text), quoted);
        }
    }
}
