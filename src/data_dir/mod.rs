//! The files of a stopped member and snapshot files, for the offline tool.

pub mod files;
mod pages;
