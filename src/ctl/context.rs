//! The part of a command line that all commands share.

use std::ffi::OsString;

use super::globals;
use super::globals::{GlobalArgs, Options};
use super::print::Printer;
use crate::cli::{Exit, write_out};
use crate::client::{Client, Timeout};
use clap::Args;

/// The global part of a command line.
pub struct Context {
    pub globals: GlobalArgs,
    /// The arguments as typed, without the program's name.
    pub words: Vec<OsString>,
    /// The top-level command.
    pub command: String,
    /// The definition of all commands, for their help.
    pub line: clap::Command,
}

impl Context {
    /// Combines the global flags with the environment. Commands call this after they have parsed their own arguments, whose
    /// errors come first.
    pub fn options(&self) -> Result<Options, Exit> {
        self.options_with(&self.globals)
    }

    /// Like [`Context::options`], with other flags.
    pub fn options_with(&self, globals: &GlobalArgs) -> Result<Options, Exit> {
        let options = globals.resolve(&|name| std::env::var_os(name))?;
        globals::warn_unknown_variables(std::env::vars_os().map(|(name, _)| name), &self.command);
        Ok(options)
    }

    /// Opens a client as the global flags say. Returns it with the printer for its responses.
    pub async fn connect(&self, timeout: Timeout) -> Result<(Client, Printer), Exit> {
        let Options { settings, printer, .. } = self.options()?;
        Ok((Client::open(&settings, timeout).await?, printer))
    }

    /// Prints a command's help, as etcdctl does for an unknown subcommand.
    pub fn show_help(&self, command: &str) -> Result<(), Exit> {
        let mut root = self.line.clone();
        root.build();
        match root.find_subcommand_mut(command) {
            Some(command) => write_out(command.render_long_help().to_string().as_bytes()),
            None => Ok(()),
        }
    }
}

// The arguments of a command without flags. The command checks their number, or ignores them.
// Not a documentation comment, which clap would print as help.
#[derive(Args, Debug)]
pub struct Words {
    #[arg(hide = true)]
    pub words: Vec<OsString>,
}
