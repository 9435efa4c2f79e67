//! Recordings of members: they replay as they ran, survive damage, and stay readable for later versions.
mod checksums;
mod cluster;
mod codec;
mod damage;
mod file;
mod member;
mod old_layouts;
mod old_pacing;
mod redaction;
mod replay;
mod tape;
mod workload;

use detcd_testkit::property::Property;

pub const PROPERTIES: &[Property] = &[
    Property {
        name: "recordings",
        rule: "a recording replays as its member ran, hides redacted values, and reports damage and divergence",
        share: 24,
        expected: &[
            "recordings: a damaged snapshot",
            "recordings: a file waits for a large entry",
            "recordings: redacted",
        ],
        play: replay::play,
    },
    Property {
        name: "recorded-member",
        rule: "each life of a member is recorded, and a sink that fails stops only the recording",
        share: 40,
        expected: &["recorded-member: the sink fails"],
        play: member::play,
    },
    Property {
        name: "old-recordings",
        rule: "recordings of every earlier layout replay without divergence",
        share: 50,
        expected: &[],
        play: old_layouts::play,
    },
];

fn ensure(holds: bool, otherwise: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise.to_owned()) }
}
