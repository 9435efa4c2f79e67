//! The answers of a verifier to a case, and how those of two differ.

use super::plan::Case;
use detcd_go_x509::{Certificate, Error, Purpose, Roots, revoked_serials, verify};

/// Errors are texts.
#[derive(Clone, Debug, PartialEq)]
pub struct Verdict {
    pub file: Result<(), String>,
    /// The fields of the certificate.
    pub leaf: Result<String, String>,
    /// The serial numbers in the revocation list.
    pub revoked: Result<String, String>,
    /// The certificate as that of a client and of a server; both are accepted if the file is not.
    pub client: Result<(), String>,
    pub server: Result<(), String>,
    pub allowed: Vec<Result<(), String>>,
}

#[derive(Clone, Debug)]
pub struct Difference {
    pub place: &'static str,
    pub go: Result<String, String>,
    pub ours: Result<String, String>,
}

/// The fields that other crates use.
fn content(leaf: &Certificate) -> String {
    let addresses: Vec<String> =
        leaf.addresses.iter().map(|address| address.to_canonical().to_string()).collect();
    let serial = hex(std::slice::from_ref(&leaf.serial));
    let (names, addresses) = (leaf.dns_names.join(" "), addresses.join(" "));
    format!("{}|{serial}|{names}|{addresses}|{}|{}", leaf.common_name, leaf.not_before, leaf.not_after)
}

fn hex(numbers: &[Vec<u8>]) -> String {
    let hex = |number: &Vec<u8>| number.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    numbers.iter().map(hex).collect::<Vec<_>>().join(" ")
}

impl Verdict {
    /// The verdict of the crate.
    pub fn of(case: &Case) -> Verdict {
        let text = |Error(text)| text;
        let leaf = Certificate::parse(&case.shown[0]).map_err(text);
        let allowed =
            |name: &String| leaf.as_ref().map_or(Ok(()), |leaf| leaf.verify_hostname(name).map_err(text));
        let roots = Roots::from_pem(&case.file).map_err(text);
        let shown: Vec<&[u8]> = case.shown.iter().map(Vec::as_slice).collect();
        let verify = |purpose, name| match &roots {
            Ok(roots) => verify(&shown, roots, purpose, name, case.now).map(drop).map_err(text),
            Err(_) => Ok(()),
        };
        let dialled = Some(case.dialled.as_str()).filter(|name| !name.is_empty());
        Verdict {
            client: verify(Purpose::Client, None),
            server: verify(Purpose::Server, dialled),
            allowed: case.allowed.iter().map(allowed).collect(),
            leaf: leaf.map(|leaf| content(&leaf)),
            revoked: revoked_serials(&case.revocations).map(|serials| hex(&serials)).map_err(text),
            file: roots.map(drop),
        }
    }

    /// Every point on which this crate's verdict, `ours`, differs from this one of Go.
    pub fn differences(&self, ours: &Verdict) -> Vec<Difference> {
        let accepted = |result: &Result<(), String>| result.clone().map(|()| "accepted".to_owned());
        let mut pairs = vec![
            ("trusted file", accepted(&self.file), accepted(&ours.file)),
            ("certificate", self.leaf.clone(), ours.leaf.clone()),
            ("revocation list", self.revoked.clone(), ours.revoked.clone()),
            ("client", accepted(&self.client), accepted(&ours.client)),
            ("server", accepted(&self.server), accepted(&ours.server)),
        ];
        // If only one of them can read a certificate, that is the difference.
        if self.leaf.is_ok() == ours.leaf.is_ok() {
            let both = self.allowed.iter().zip(&ours.allowed);
            pairs.extend(both.map(|(go, ours)| ("allowed name", accepted(go), accepted(ours))));
        }
        if self.file.is_ok() != ours.file.is_ok() {
            pairs.retain(|(place, ..)| !matches!(*place, "client" | "server"));
        }
        let different = pairs.into_iter().filter(|(_, go, ours)| match (go, ours) {
            (Err(go), Err(ours)) => without_uri(go) != without_uri(ours),
            _ => go != ours,
        });
        different.map(|(place, go, ours)| Difference { place, go, ours }).collect()
    }
}

impl Difference {
    /// Whether both refuse, with different texts.
    pub fn is_of_texts(&self) -> bool {
        self.go.is_err() && self.ours.is_err()
    }
}

/// An error without the URI in it. Go writes it anew, and has many words for an invalid address.
fn without_uri(text: &str) -> &str {
    text.find("URI ").map_or(text, |at| &text[..at])
}

/// A text without what depends on the case: quoted parts, names, numbers and dates.
pub fn kind(text: &str) -> String {
    let text = ["is valid for ", "wanted to match ", "certificate for "]
        .iter()
        .find_map(|start| text.find(start).map(|at| &text[..at + start.len()]))
        .unwrap_or(text);
    let mut out = String::new();
    let mut is_quoted = false;
    for part in text.split_inclusive('"') {
        // Errors within errors are quoted, too.
        let is_kept = !is_quoted || part.starts_with("x509: ") || part.starts_with("crypto/");
        out.push_str(if is_kept { part } else { "…\"" });
        is_quoted = !is_quoted;
    }
    let mut kind = String::new();
    for c in out.chars() {
        match c.is_ascii_digit() && !kind.ends_with(char::is_alphanumeric) {
            true if kind.ends_with('#') => {}
            true => kind.push('#'),
            false => kind.push(c),
        }
    }
    kind.chars().take(200).collect()
}
