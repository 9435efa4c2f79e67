//! Objects are gzip files, whose checksum and length show damage.
use bytes::Bytes;
use flate2::{Compression, bufread::GzDecoder, write::GzEncoder};
use std::io::{self, Read as _, Write};

// Not in `Limits`: larger values are invalid.
/// No object is this long when it is unpacked; a longer one is damaged and must not fill the memory.
const UNPACKED_BYTES_MAX: u64 = 2 << 30;

pub fn pack(bytes: &[u8]) -> Bytes {
    // The member that compresses also leads.
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).and_then(|()| encoder.finish()).expect("a Vec grows as needed").into()
}

pub fn unpack(packed: &[u8]) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    unpack_into(packed, &mut bytes).map(|()| bytes)
}

/// Verifies the checksum without keeping the content.
pub fn check(packed: &[u8]) -> Result<(), String> {
    unpack_into(packed, &mut io::sink())
}

fn unpack_into(packed: &[u8], out: &mut impl Write) -> Result<(), String> {
    let mut decoder = GzDecoder::new(packed).take(UNPACKED_BYTES_MAX);
    io::copy(&mut decoder, out).map_err(|error| error.to_string())?;
    if decoder.limit() == 0 {
        // Not simulated: an object that decompresses to 2 GiB or more.
        return Err("it is too long".to_owned());
    }
    Ok(())
}
