//! All links lose, repeat and delay more messages for a while.
use super::{FaultKind, Injector};
use detcd_runtime_sim::{Latency, Rng, Slot, World, links::Weather};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Burst {
    weather: Weather,
}

impl fmt::Display for Burst {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.weather.fmt(f)
    }
}

pub fn burst(rng: &mut Rng, _: usize) -> FaultKind {
    let weather = Weather {
        latency: *rng.pick(&[
            Latency::new(100, 1_000, 100, 50_000),
            Latency::new(5_000, 30_000, 100, 200_000),
            Latency::new(100, 300, 300, 500_000),
        ]),
        loss_permille: *rng.pick(&[0, 50, 200, 500]),
        repeat_permille: *rng.pick(&[0, 100, 400]),
        in_order: rng.permille(300),
    };
    FaultKind::Weather(Burst { weather })
}

impl Injector for Burst {
    fn name(&self) -> &'static str {
        "bad weather"
    }
    fn members(&self) -> Vec<Slot> {
        Vec::new()
    }
    fn begin(&self, world: &mut World, _: u64) {
        world.links.set_weather(self.weather);
    }
    fn end(&self, world: &mut World) {
        let fine = world.links.fine();
        world.links.set_weather(fine);
    }
}
