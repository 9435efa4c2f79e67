//! `txn`: a transaction, read from standard input.

mod compare;
mod script;

#[cfg(test)]
mod tests;

use std::ffi::OsString;

use clap::Args;

use super::context::Context;
use super::print::Reply;
use crate::cli::Exit;
use crate::client::Timeout;

const AFTER_HELP: &str = "\
Reads three blocks of lines from standard input, each ended by an empty line: comparisons, requests if all comparisons \
hold, requests otherwise. With -i, prompts for each block.

A comparison has a target, a key and a quoted value:
  mod(\"key\") > \"0\"        last modification; also m
  create(\"key\") = \"0\"     creation, 0 if the key does not exist; also c
  version(\"key\") = \"1\"    number of writes since creation; also ver
  value(\"key\") = \"bar\"    value; also val
  lease(\"key\") != \"0\"     lease ID in hexadecimal
and one of =, !=, < or >. Requests are put, get and del with their command line syntax.

Example: create a key unless it exists
  etcdctl txn <<'END'
  create(\"key\") = \"0\"

  put key \"created\"

  get key

  END";

/// Compares keys and runs one of two lists of requests, atomically
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct TxnArgs {
    /// Prompt for each block
    #[arg(short, long)]
    interactive: bool,
    #[arg(hide = true)]
    words: Vec<OsString>,
}

impl TxnArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        if !self.words.is_empty() {
            return Err(Exit::bad_args("txn command does not accept argument"));
        }
        let (mut client, printer) = context.connect(Timeout::None).await?;
        let request = script::read(&mut std::io::stdin().lock(), self.interactive).await?;
        let response = client.txn(request).await?;
        printer.print(Reply::Txn(&response))
    }
}
