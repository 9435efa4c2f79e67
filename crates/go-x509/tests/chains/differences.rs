//! Differences from Go that are meant.

use super::verdict::Difference;

pub struct Meant {
    pub name: &'static str,
    /// The beginning of the row that explains it in `docs/reference/differences.md`.
    pub row: &'static str,
    /// The second parameter is the case in words.
    pub covers: fn(&Difference, &str) -> bool,
}

const KEYS: &str = "certificate and CA keys: RSA below 2048 bits, ECDSA on P-224 |";

pub const MEANT: &[Meant] = &[
    Meant {
        name: "RSA keys below 2048 bits",
        row: KEYS,
        covers: |difference, words| {
            difference.ours.is_err()
                && ["kind Rsa(1024", "RSA key of 128 bytes"].iter().any(|key| words.contains(key))
        },
    },
    Meant {
        name: "keys on P-224",
        row: KEYS,
        covers: |difference, words| difference.ours.is_err() && words.contains("kind P224"),
    },
];

#[test]
fn each_difference_has_its_row() {
    let document = include_str!("../../../../docs/reference/differences.md");
    for meant in MEANT {
        assert!(
            document.contains(&format!("\n| {}", meant.row)),
            "docs/reference/differences.md does not explain {}",
            meant.name
        );
    }
}
