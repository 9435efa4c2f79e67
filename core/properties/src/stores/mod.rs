//! The store and its queries without a world: their work, their memory and their files.
mod apply_slices;
mod fixture;
mod layout;
mod read_slices;
mod relocation;
mod trees;

use crate::state;
use detcd_testkit::property::Property;

pub const PROPERTIES: &[Property] = &[
    Property {
        name: "work-slices",
        rule: "a read or an entry pauses when its budget is spent or a value may need the disk, and only then",
        share: 50,
        expected: &[],
        play: |context| {
            let data = read_slices::Data::draw(context)?;
            read_slices::check(&data, &mut context.rng)?;
            apply_slices::check(&data, &mut context.rng)
        },
    },
    Property {
        name: "relocation",
        rule: "values move to files in bounded steps, old files are released, and memory estimates match the allocations",
        share: 32,
        expected: &[],
        play: relocation::play,
    },
    Property {
        name: "record-layout",
        rule: "records of any size are read through the right mapping, and are neither copied nor pinned needlessly",
        share: 128,
        expected: &[],
        play: layout::play,
    },
    Property {
        name: "trees",
        rule: "a B+tree equals a sorted list, and its nodes stay balanced and dense",
        share: 128,
        expected: &[],
        play: trees::play,
    },
];
