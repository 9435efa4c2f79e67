mod corruption;
mod fixtures;
mod relocation;
mod round_trip;
