//! Padded base64 (RFC 4648 §4). Password hashes are base64-encoded in log entries, because etcd's protobuf field for
//! the hash is a string.
use alloc::{string::String, vec::Vec};
use base64::{
    Engine as _,
    alphabet::STANDARD,
    engine::{GeneralPurpose, general_purpose::PAD},
};

/// Allows non-zero trailing bits in the last symbol, as Go's decoder does.
const ENGINE: GeneralPurpose = GeneralPurpose::new(&STANDARD, PAD.with_decode_allow_trailing_bits(true));

pub fn encode(bytes: &[u8]) -> String {
    ENGINE.encode(bytes)
}

/// Returns `None` if `text` is not valid base64. Skips CR and LF, as Go's decoder does.
pub fn decode(text: &str) -> Option<Vec<u8>> {
    ENGINE.decode(text.replace(['\r', '\n'], "")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encode_and_decode_round_trip() {
        for (bytes, text) in [
            (&b""[..], ""),
            (b"f", "Zg=="),
            (b"fo", "Zm8="),
            (b"foo", "Zm9v"),
            (b"\xff\xfe\xfb\xf0", "//778A=="),
        ] {
            assert_eq!(encode(bytes), text);
            assert_eq!(decode(text).as_deref(), Some(bytes));
        }
        assert_eq!(decode("Zm9v\nZm8=\r\n").as_deref(), Some(&b"foofo"[..]));
        assert_eq!(decode("Zh==").as_deref(), Some(&b"f"[..]));
    }

    #[test]
    fn invalid_text_is_rejected() {
        for text in ["Z", "Zg", "Zg=", "Z===", "====", "Zg==Zg==", "Z=9v", "Zm9-", "Zm9 "] {
            assert_eq!(decode(text), None, "{text}");
        }
    }
}
