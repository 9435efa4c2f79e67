//! Parses the PEM files of JWT keys, and extracts keys from certificates and PKCS#8.
use base64::{Engine as _, engine::general_purpose::STANDARD};
use detcd_go_x509::der::{OCTET_STRING, Reader, SEQUENCE, constructed};

/// One PEM block, decoded to DER.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    pub is_certificate: bool,
    pub der: Vec<u8>,
}

/// Parses a file's PEM blocks in order, skipping invalid blocks. Unlike the parser in `detcd_go_x509`, it does not
/// require line breaks.
pub fn blocks(text: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    for rest in text.split("-----BEGIN ").skip(1) {
        let Some((label, rest)) = rest.split_once("-----") else { continue };
        let Some((body, _)) = rest.split_once(&format!("-----END {label}-----")) else { continue };
        let encoded: String = body.chars().filter(|letter| !letter.is_whitespace()).collect();
        if let Ok(der) = STANDARD.decode(encoded) {
            blocks.push(Block { is_certificate: label == "CERTIFICATE", der });
        }
    }
    blocks
}

/// Extracts `subjectPublicKeyInfo` (RFC 5280, section 4.1). Like etcd, checks neither signature nor validity, because
/// the operator supplies the file.
pub fn certificate_public_key(certificate: &[u8]) -> Option<Vec<u8>> {
    let mut fields = Reader(certificate).read(SEQUENCE)?.read(SEQUENCE)?;
    fields.optional(constructed(0))?;
    // Skip the serial number, algorithm, issuer, validity and subject.
    for _ in 0..5 {
        fields.any()?;
    }
    Some(fields.element(SEQUENCE)?.whole.to_vec())
}

/// Extracts the private key from PKCS#8 (RFC 5208). `None` if the input is not PKCS#8.
pub fn unwrap_pkcs8(private: &[u8]) -> Option<&[u8]> {
    let mut fields = Reader(private).read(SEQUENCE)?;
    // Skip the version and the algorithm.
    fields.any()?;
    fields.any()?;
    fields.read(OCTET_STRING).map(|key| key.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_found_between_other_text() {
        let block = |is_certificate, der: &[u8]| Block { is_certificate, der: der.to_vec() };
        let text = "subject=x\r\n-----BEGIN CERTIFICATE-----\r\nAQ\r\nID\r\n-----END CERTIFICATE-----\r\n\
                    issuer=y\n-----BEGIN PUBLIC KEY-----BAUG-----END PUBLIC KEY-----\n-----BEGIN X-----\nAQID";
        assert_eq!(blocks(text), [block(true, &[1, 2, 3]), block(false, &[4, 5, 6])]);
        assert_eq!(blocks("nonsense"), []);
    }

    #[test]
    fn an_invalid_certificate_has_no_key() {
        for der in [&[][..], &[0x30, 0], &[0x30, 2, 0x30, 0], &[0x30, 4, 0x30, 2, 2, 0], &[0xff; 40]] {
            assert_eq!(certificate_public_key(der), None, "{der:?}");
        }
    }
}
