//! Email addresses, read as in Go: the syntax of RFC 2821 with the deviations that certificates have.
use crate::constraints::is_domain;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mailbox {
    /// The part before the `@`, without quotes.
    local: Vec<u8>,
    /// The part after the `@`, in lower case.
    pub domain: String,
}

impl Mailbox {
    pub fn new(text: &str) -> Option<Mailbox> {
        let (local, rest) = match text.strip_prefix('"') {
            Some(quoted) => quoted_part(quoted.as_bytes())?,
            None => atoms(text.as_bytes())?,
        };
        let domain = str::from_utf8(rest.strip_prefix(b"@")?).ok()?;
        // Unlike a constraint, an empty label at the beginning is an error.
        let is_valid = is_domain(domain) && !domain.starts_with('.');
        is_valid.then(|| Mailbox { local, domain: domain.to_ascii_lowercase() })
    }

    /// The address as error texts show it.
    pub fn text(&self) -> Vec<u8> {
        [&self.local, &b"@"[..], self.domain.as_bytes()].concat()
    }
}

/// The text in quotes, and the rest behind them.
fn quoted_part(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut local = Vec::new();
    let mut rest = text.iter();
    loop {
        match rest.next()? {
            b'"' => return Some((local, rest.as_slice())),
            b'\\' => local.push(*rest.next().filter(|byte| matches!(byte, 1..=9 | 11 | 12 | 14..=127))?),
            byte @ (1..=8 | 11 | 12 | 14..=127) => local.push(*byte),
            _ => return None,
        }
    }
}

/// Words with dots between them, and the rest.
fn atoms(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let is_letter = |byte: &u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-/=?^_`{|}~.".contains(byte);
    let (mut local, mut rest) = (Vec::new(), text);
    loop {
        rest = match rest {
            [b'\\', letter, after @ ..] => {
                local.push(*letter);
                after
            }
            [b'\\'] => return None,
            [letter, after @ ..] if is_letter(letter) => {
                local.push(*letter);
                after
            }
            _ => break,
        };
    }
    let is_valid = !local.is_empty()
        && local.first() != Some(&b'.')
        && local.last() != Some(&b'.')
        && !local.windows(2).any(|pair| pair == b"..");
    is_valid.then_some((local, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_in_go() {
        for (text, local) in [
            ("ann@a.example", Some("ann")),
            ("ann.b+c@A", Some("ann.b+c")),
            (r#""ann b"@a"#, Some("ann b")),
            (r"ann\ b@a", Some("ann b")),
            (".ann@a", None),
            ("ann..b@a", None),
            ("ann", None),
            ("@a", None),
            ("ann@a.", None),
            ("ann@.a", None),
        ] {
            let found = Mailbox::new(text).map(|mailbox| mailbox.local);
            assert_eq!(found.as_deref(), local.map(str::as_bytes), "{text}");
        }
    }
}
