//! Formats of Go's standard library that etcdctl prints and parses, as scripts depend on them.

mod duration;
mod number;
mod process;
mod quote;
mod words;

#[cfg(test)]
mod tests;

pub use duration::{format_duration, parse_duration};
pub use number::{parse_bool, parse_flag_int, parse_int, parse_uint};
pub use process::signal;
pub use quote::{quote, unquote};
pub use words::split_words;
