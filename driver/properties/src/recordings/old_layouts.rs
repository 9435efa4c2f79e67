//! Replays the recordings that earlier versions wrote.
use super::{
    codec,
    file::{File, replay},
    old_pacing,
};
use detcd_core::saved::LAYOUT_VERSION;
use detcd_testkit::property::{Context, same};

macro_rules! fixtures {
    ($($name:literal),*) => {
        [$(include_bytes!(concat!("../../../../runtime-sim/tests/members/", $name, ".recording"))),*]
    };
}

/// A new layout does not compile without its fixture.
const FIXTURES: [&[u8]; LAYOUT_VERSION as usize] = fixtures!(
    "format-1",
    "layout-2",
    "layout-3",
    "layout-4",
    "layout-5",
    "layout-6",
    "layout-7",
    "layout-8",
    "layout-9",
    "layout-10",
    "layout-11"
);

pub fn play(context: &mut Context) -> Result<(), String> {
    for (layout, bytes) in (1..).zip(FIXTURES) {
        let file = File::parse(bytes);
        same(format!("the replay of layout {layout}"), replay(bytes), Ok(file.clean_replay()))?;
        codec::check_state(&file, &mut context.rng)?;
    }
    (0..6).try_for_each(|_| old_pacing::check_burst(&mut context.rng))?;
    if context.rng.below(4) == 0 {
        old_pacing::check_spill_files(&mut context.rng)?;
    }
    old_pacing::check()
}
