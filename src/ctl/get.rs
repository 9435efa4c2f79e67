//! `get`: reads a key or a range of keys.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use bytes::Bytes;
use clap::Args;
use detcd_proto::etcdserverpb::RangeRequest;
use detcd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};

use super::context::Context;
use super::print::{Format, Reply};
use crate::cli::Exit;
use crate::client::{KeySpan, Timeout};
use crate::go;

const AFTER_HELP: &str = "\
Examples:
  etcdctl get foo                      prints the key and its value on two lines
  etcdctl get foo --print-value-only   prints only the value
  etcdctl get a m                      keys from a (inclusive) to m (exclusive)
  etcdctl get --prefix /registry/      keys with this prefix
  etcdctl get --prefix \"\" --keys-only  all keys
  etcdctl get foo --rev 12             the value at revision 12
  etcdctl get foo -w json              includes revisions, version and lease";

/// Reads one key, a range or a prefix
#[derive(Args, Clone, Debug)]
#[command(after_help = AFTER_HELP, override_usage = "etcdctl get [options] <key> [range_end]")]
pub struct GetArgs {
    /// The key, and the end of the range (exclusive)
    #[arg(value_name = "KEY")]
    words: Vec<OsString>,
    /// Read every key that starts with KEY
    #[arg(long)]
    prefix: bool,
    /// Read KEY and every key that sorts after it
    #[arg(long)]
    from_key: bool,
    /// Read as of this revision; 0 means the current revision
    #[arg(long, default_value = "0", value_name = "N")]
    rev: i64,
    /// Stop after this many keys; 0 means no limit
    #[arg(long, default_value = "0", value_name = "N")]
    limit: i64,
    /// Direction of the sort: ASCEND or DESCEND
    #[arg(long, default_value = "")]
    order: String,
    /// Sort by KEY, VALUE or VERSION, or by the CREATE or MODIFY revision
    #[arg(long, default_value = "")]
    sort_by: String,
    /// l for a linearizable read; s for a serializable read, which needs no quorum but can be stale
    #[arg(long, default_value = "l")]
    consistency: String,
    /// Omit the values
    #[arg(long)]
    keys_only: bool,
    /// Count the keys instead of listing them; needs -w fields
    #[arg(long)]
    count_only: bool,
    /// Omit the keys; needs -w simple
    #[arg(long)]
    print_value_only: bool,
    /// Skip keys created before this revision
    #[arg(long, default_value = "0", value_name = "N")]
    min_create_rev: i64,
    /// Skip keys created after this revision; 0 skips none
    #[arg(long, default_value = "0", value_name = "N")]
    max_create_rev: i64,
    /// Skip keys last written before this revision
    #[arg(long, default_value = "0", value_name = "N")]
    min_mod_rev: i64,
    /// Skip keys last written after this revision; 0 skips none
    #[arg(long, default_value = "0", value_name = "N")]
    max_mod_rev: i64,
    /// Stream the response in chunks (servers from 3.7)
    #[arg(long)]
    stream: bool,
}

impl GetArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let request = self.request()?;
        let (mut client, mut printer) = context.connect(Timeout::Command).await?;
        let response =
            if self.stream { client.range_stream(request).await? } else { client.range(request).await? };
        if self.count_only && printer.format != Format::Fields {
            return Err(Exit::bad_args("--count-only is only for `--write-out=fields`"));
        }
        if self.print_value_only {
            if printer.format != Format::Simple {
                return Err(Exit::bad_args("print-value-only is only for `--write-out=simple`"));
            }
            printer.value_only = true;
        }
        printer.print(Reply::Get(&response))
    }

    /// Builds the request. `txn` uses this for its `get` lines.
    pub fn request(&self) -> Result<RangeRequest, Exit> {
        let span = self.span()?;
        let serializable = parse_consistency(&self.consistency)?;
        let (sort_target, sort_order) = self.sorting()?;
        let bounds = [
            ("getMinCreateRev", self.min_create_rev, "getMaxCreateRev", self.max_create_rev),
            ("getMinModRev", self.min_mod_rev, "getMaxModRev", self.max_mod_rev),
        ];
        for (min_name, min, max_name, max) in bounds {
            if max > 0 && min > max {
                return Err(Exit::bad_feature(format!("{min_name}(={min}) > {max_name}(={max})")));
            }
        }
        Ok(RangeRequest {
            key: span.key,
            range_end: span.end,
            limit: self.limit,
            revision: self.rev.max(0),
            sort_order: sort_order.into(),
            sort_target: sort_target.into(),
            serializable,
            keys_only: self.keys_only,
            count_only: self.count_only,
            min_mod_revision: self.min_mod_rev.max(0),
            max_mod_revision: self.max_mod_rev.max(0),
            min_create_revision: self.min_create_rev.max(0),
            max_create_revision: self.max_create_rev.max(0),
        })
    }

    fn span(&self) -> Result<KeySpan, Exit> {
        let mut words = self.words.iter().map(|word| Bytes::from(word.clone().into_vec()));
        let Some(key) = words.next() else {
            return Err(Exit::bad_args(
                "get command needs one argument as key and an optional argument as range_end",
            ));
        };
        if self.prefix && self.from_key {
            return Err(Exit::bad_args(
                "`--prefix` and `--from-key` cannot be set at the same time, choose one",
            ));
        }
        if self.keys_only && self.count_only {
            return Err(Exit::bad_args(
                "`--keys-only` and `--count-only` cannot be set at the same time, choose one",
            ));
        }
        let end = words.next();
        KeySpan::chosen(key, end, self.prefix, self.from_key)
    }

    fn sorting(&self) -> Result<(SortTarget, SortOrder), Exit> {
        let order = match self.order.to_uppercase().as_str() {
            "ASCEND" => SortOrder::Ascend,
            "DESCEND" => SortOrder::Descend,
            "" => SortOrder::None,
            _ => return Err(Exit::bad_feature(format!("bad sort order {}", self.order))),
        };
        let target = match self.sort_by.to_uppercase().as_str() {
            "CREATE" => SortTarget::Create,
            "KEY" | "" => SortTarget::Key,
            "MODIFY" => SortTarget::Mod,
            "VALUE" => SortTarget::Value,
            "VERSION" => SortTarget::Version,
            _ => return Err(Exit::bad_feature(format!("bad sort target {}", self.sort_by))),
        };
        // Ascending order is the default; an explicit sort would make the server read the whole range first.
        let is_natural = target == SortTarget::Key && order == SortOrder::Ascend;
        Ok((target, if is_natural { SortOrder::None } else { order }))
    }
}

/// Parses `l` or `s`; true means serializable.
pub fn parse_consistency(text: &str) -> Result<bool, Exit> {
    match text {
        "s" => Ok(true),
        "l" => Ok(false),
        _ => Err(Exit::bad_feature(format!("unknown consistency flag {}", go::quote(text.as_bytes())))),
    }
}
