//! Formats of Go that etcd and its tools print and parse. Scripts depend on them.

mod duration;
mod number;
mod process;
mod quote;
mod time;
mod words;

#[cfg(test)]
mod tests;

pub use detcd_driver::startup::text::{format_path_error, human_size};
pub use duration::{format_duration, parse_duration};
pub use number::{parse_bool, parse_flag_int, parse_int, parse_uint};
pub use process::signal;
pub use quote::{quote, unquote};
pub use time::format_time;
pub use words::split_words;
