//! The spellings of subcommands and flags in version 0.1.0. They still work, and no help shows them.
use clap::{Arg, Command};

/// Adds the old spellings to a command and to all its subcommands.
pub fn accept(command: Command) -> Command {
    let flag = |flag: Arg| match flag.get_long() {
        Some("seeded-bug") => flag.alias("plant"),
        Some("description") => flag.alias("story"),
        _ => flag,
    };
    let command = if command.get_name() == "bugs" { command.alias("museum") } else { command };
    command.mut_args(flag).mut_subcommands(accept)
}
