//! `keys`: reads and compares the keys of snapshot files and archives. Not in etcdutl.
mod source;

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};
use detcd_archive::restore::Target;
use detcd_core::store::Record;
use detcd_proto::etcdserverpb::{RangeResponse, ResponseHeader};
use detcd_undo::State;
use serde_json::json;

pub use source::{Loaded, Source, SourceArgs, target};

use super::archive::{block_on, history::parse_time};
use crate::cli::{Exit, error_line, write_out};
use crate::ctl::print::{Format, Printer, Reply};
use crate::go::quote;

const AFTER_HELP: &str = "\
Without --prefix, --pattern or --namespace, all keys are selected. Without --time or --revision, the latest state is read.

Examples:
  etcdutl keys get saved.db --prefix /app/
  etcdutl keys get s3://backups/prod --time 02:30 --pattern /app/config --print-value-only
  etcdutl keys diff monday.db tuesday.db
  etcdutl keys diff s3://backups/prod --time '1h ago' --namespace shop";

/// Reads and compares the keys of snapshot files and archives, without a server
#[derive(Debug, Subcommand)]
#[command(after_help = AFTER_HELP)]
pub enum KeysCommand {
    Get(GetArgs),
    Diff(DiffArgs),
}

/// Prints keys and values, as `etcdctl get` does
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct GetArgs {
    #[command(flatten)]
    from: SourceArgs,
    /// Print only the keys
    #[arg(long, conflicts_with = "print_value_only")]
    keys_only: bool,
    /// Print only the values, in the simple format
    #[arg(long)]
    print_value_only: bool,
    /// Print keys and values in hexadecimal
    #[arg(long)]
    hex: bool,
}

/// Lists the keys that were deleted (-), added (+) or changed (~) between two states
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct DiffArgs {
    #[command(flatten)]
    from: SourceArgs,
    /// The snapshot file or archive of the second state [default: SOURCE]
    #[arg(value_name = "TO")]
    to: Option<PathBuf>,
    /// The time of the second state
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "to_revision")]
    to_time: Option<u64>,
    /// The revision of the second state
    #[arg(long, value_name = "N")]
    to_revision: Option<i64>,
    /// Print the values too
    #[arg(long)]
    values: bool,
}

impl KeysCommand {
    pub fn run(self, format: Format) -> Result<(), Exit> {
        match self {
            KeysCommand::Get(args) => block_on(args.run(format)),
            KeysCommand::Diff(args) => block_on(args.run(is_json(format)?)),
        }
    }
}

pub fn is_json(format: Format) -> Result<bool, Exit> {
    match format {
        Format::Fields | Format::Protobuf => {
            Err(Exit::bad_feature("this command prints the formats simple and json"))
        }
        _ => Ok(format == Format::Json),
    }
}

async fn load(source: Source, target: Target) -> Result<State, Exit> {
    let loaded = source.load(target).await?;
    loaded.warnings.iter().for_each(|warning| error_line!("Warning: {warning}"));
    Ok(loaded.state)
}

impl GetArgs {
    async fn run(self, format: Format) -> Result<(), Exit> {
        let (from, selection) = (&self.from, self.from.keys.selection());
        let state =
            load(Source::open(&from.source, &from.archive)?, target(from.time, from.revision)).await?;
        let printer = Printer { format, hex: self.hex, value_only: self.print_value_only };
        let header = Some(ResponseHeader { revision: state.revision, ..Default::default() });
        let to_kv = if self.keys_only { Record::to_kv_without_value } else { Record::to_kv };
        let mut pairs = state.records(&selection).map(|record| to_kv(&record)).peekable();
        // Only the simple format can be printed in pieces.
        let piece = if format == Format::Simple { 100 } else { usize::MAX };
        loop {
            let kvs: Vec<_> = pairs.by_ref().take(piece).collect();
            printer.print(Reply::Get(&RangeResponse {
                header,
                count: kvs.len() as i64,
                kvs,
                more: false,
            }))?;
            if pairs.peek().is_none() {
                return Ok(());
            }
        }
    }
}

impl DiffArgs {
    async fn run(self, is_json: bool) -> Result<(), Exit> {
        let (from, selection) = (&self.from, self.from.keys.selection());
        let (old, new) = (target(from.time, from.revision), target(self.to_time, self.to_revision));
        if self.to.is_none() && old == new {
            return Err(Exit::bad_args("diff needs two states: give a second source, --time or --revision"));
        }
        let to = Source::open(self.to.as_ref().unwrap_or(&from.source), &from.archive)?;
        let (old, new) = (load(Source::open(&from.source, &from.archive)?, old).await?, load(to, new).await?);
        let (mut olds, mut news) = (old.records(&selection).peekable(), new.records(&selection).peekable());
        while let Some(key) = olds.peek().into_iter().chain(news.peek()).map(|it| it.key().to_vec()).min() {
            let key = &key[..];
            let sides = [olds.next_if(|old| old.key() == key), news.next_if(|new| new.key() == key)];
            let (sign, change) = match &sides {
                [Some(old), Some(new)] if old.lease() == new.lease() && old.value() == new.value() => {
                    continue;
                }
                [Some(_), Some(_)] => ('~', "changed"),
                [Some(_), None] => ('-', "deleted"),
                [None, _] => ('+', "added"),
            };
            let line = if is_json {
                let [from, to] = sides.map(|side| side.map(|record| self.json_of(&record)));
                json!({ "change": change, "key": STANDARD.encode(key), "from": from, "to": to }).to_string()
            } else if self.values {
                let values: Vec<_> = sides.iter().flatten().map(|record| quote(record.value())).collect();
                format!("{sign} {}  {}", quote(key), values.join(" -> "))
            } else {
                format!("{sign} {}", quote(key))
            };
            write_out((line + "\n").as_bytes())?;
        }
        Ok(())
    }

    fn json_of(&self, record: &Record) -> serde_json::Value {
        let value = self.values.then(|| STANDARD.encode(record.value()));
        json!({ "revision": record.mod_revision(), "lease": record.lease(), "bytes": record.value_len(), "value": value })
    }
}
