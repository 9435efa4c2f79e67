//! Redaction keeps the length and the equality of values, and nothing else of them.
use super::{
    ensure,
    workload::{self, SECRETS},
};
use detcd_core::saved::{Reader, Redactor, ValueMode, Writer};
use detcd_driver::recorder::NamedFile;
use detcd_proto::{
    Message as _,
    etcdserverpb::{InternalRaftRequest, PutRequest},
};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::same;
use std::collections::BTreeSet;

/// Field 15, which no request has, in each wire type.
const UNKNOWN_FIELDS: [&[u8]; 4] = [b"\x78\x81\x01", b"\x79\0\0\0\0\0\0\0\0", b"\x7a\x01\0", b"\x7d\0\0\0\0"];
/// Cut in a tag, a varint, a length and a payload; field 0 before a put; an invalid wire type.
const MALFORMED_FIELDS: [&[u8]; 6] =
    [b"\x80", b"\x78", b"\x22", b"\x22\x05\x12\x02ab", b"\0\0\x22\x04\x12\x02ab", b"\x7f"];

pub fn check_no_secret(files: &[NamedFile]) -> Result<(), String> {
    files.iter().try_for_each(|(name, bytes)| {
        let text = String::from_utf8_lossy(bytes);
        ensure(!SECRETS.iter().any(|secret| text.contains(secret)), &format!("{name} holds a secret"))
    })
}

fn redacted(redactor: &Redactor, value: &[u8]) -> Vec<u8> {
    let mut value = value.to_vec();
    redactor.redact_value(&mut value);
    value
}

pub fn check_redactor(rng: &mut Rng) -> Result<(), String> {
    let key = rng.u64() as u8;
    let (redactor, other) = (Redactor::new([key; 32]), Redactor::new([!key; 32]));
    same("a logged redactor", format!("{redactor:?}"), format!("{other:?}"))?;
    for len in [1, 2 + rng.index(18), 20, 21 + rng.index(30)] {
        let at = rng.index(len);
        let values =
            Vec::from_iter((0..16).map(|byte| [vec![0; at], vec![byte], vec![0; len - at - 1]].concat()));
        let [ours, theirs] =
            [&redactor, &other].map(|by| Vec::from_iter(values.iter().map(|it| redacted(by, it))));
        same("distinct redacted values", BTreeSet::from_iter(&ours).len(), values.len())?;
        for byte in 0..len {
            let is_keyed = ours.iter().zip(&theirs).any(|(ours, theirs)| ours[byte] != theirs[byte]);
            let is_mixed = ours.iter().any(|value| value[byte] != ours[0][byte]);
            ensure(is_keyed && is_mixed, "a redacted byte does not depend on the key and the whole value")?;
        }
    }
    // With equal round functions, a Feistel network inverts itself on swapped halves: a client could have values revealed.
    let secret = rng.u64().to_le_bytes();
    let mut probe = secret;
    for _ in 0..2 {
        redactor.redact_value(&mut probe);
        probe.rotate_left(secret.len() / 2);
    }
    ensure(probe != secret, "a second redaction reveals a value")?;
    let put = workload::put(rng);
    let expected = PutRequest { value: redacted(&redactor, &put.value).into(), ..put.clone() };
    let (before, after) = (*rng.pick(&UNKNOWN_FIELDS), *rng.pick(&MALFORMED_FIELDS));
    let encode = |put| {
        [before, &InternalRaftRequest { put: Some(put), ..Default::default() }.encode_to_vec(), after]
            .concat()
    };
    let mut writer = Writer::new(ValueMode::Redact(&redactor));
    writer.write_request(&encode(put));
    same("a redacted request", Reader::new(&writer.finish()).read_bytes(), Ok(&encode(expected)[..]))
}
