//! `make-mirror`: copies the keys to another cluster, then every change.

use std::ffi::OsString;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use detcd_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, request_op,
};
use detcd_proto::mvccpb::event::EventType;
use detcd_runtime_tokio::transport::tls::ClientFiles;

use super::context::Context;
use super::globals::identity;
use crate::cli::{Exit, write_out};
use crate::client::{
    Address, Client, KeySpan, Settings, Timeout, Update, WatchReply, Watches, error::COMPACTED, open_tls,
};

const AFTER_HELP: &str = "\
Runs until it fails, and prints the number of copied keys and changes every 30 seconds. Changes of one revision are \
copied in one transaction. Leases are not copied.

Examples:
  etcdctl make-mirror other:2379
  etcdctl make-mirror --prefix /app/ --dest-prefix /copy/ other:2379
  etcdctl make-mirror --rev 1000 other:2379        continues an earlier mirror";

/// Copies keys to another cluster, and keeps copying their changes
#[derive(Args, Debug)]
#[command(override_usage = "etcdctl make-mirror [options] <destination>", after_help = AFTER_HELP)]
pub struct MakeMirrorArgs {
    /// An endpoint of the cluster to write to
    #[arg(value_name = "DESTINATION")]
    words: Vec<OsString>,
    /// Copy only the keys under this prefix
    #[arg(long, default_value = "")]
    prefix: String,
    /// If above 1, skip the initial copy and replay the changes from this revision on
    #[arg(long, default_value = "0", hide_default_value = true, value_name = "REVISION")]
    rev: i64,
    /// Split a revision with more changes than this into several transactions
    #[arg(long, default_value = "128", value_name = "COUNT")]
    max_txn_ops: i64,
    /// Replace --prefix with this prefix in the copied keys
    #[arg(long, value_name = "PREFIX")]
    dest_prefix: Option<String>,
    /// Strip --prefix from the copied keys
    #[arg(long)]
    no_dest_prefix: bool,
    /// Like --user, for the destination
    #[arg(long, value_name = "USER")]
    dest_user: Option<String>,
    /// Like --password, for the destination
    #[arg(long, value_name = "PASSWORD")]
    dest_password: Option<String>,
    /// Like --cert, for the destination
    #[arg(long, value_name = "FILE")]
    dest_cert: Option<String>,
    /// Like --key, for the destination
    #[arg(long, value_name = "FILE")]
    dest_key: Option<String>,
    /// Like --cacert, for the destination
    #[arg(long, value_name = "FILE")]
    dest_cacert: Option<String>,
    /// Like --insecure-transport, for the destination [default: true]
    #[arg(long)]
    dest_insecure_transport: Option<bool>,
}

/// Number of keys per read.
const PAGE: i64 = 1000;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

impl MakeMirrorArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let [destination] = self.words.as_slice() else {
            return Err(Exit::bad_args("make-mirror takes one destination argument"));
        };
        let settings = context.options()?.settings;
        let dest = self.dest_settings(&settings)?;
        let address = Address::parse(&destination.to_string_lossy())?;
        let copy = Client::open_at(&[address], &dest, Timeout::None).await?;
        let original = Client::open(&settings, Timeout::None).await?;
        let dest_prefix = match &self.dest_prefix {
            Some(prefix) if self.no_dest_prefix && !prefix.is_empty() => {
                return Err(Exit::bad_args(
                    "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one",
                ));
            }
            Some(prefix) if !prefix.is_empty() => prefix.clone(),
            _ if self.no_dest_prefix => String::new(),
            _ => self.prefix.clone(),
        };
        let copied = Arc::new(AtomicU64::new(0));
        tokio::spawn(print_progress(copied.clone()));
        let ops_max = usize::try_from(self.max_txn_ops).unwrap_or(0).max(1);
        let mut mirror = Mirror { copy, prefix: self.prefix, dest_prefix, ops_max, copied };
        mirror.follow(original, self.rev).await
    }

    fn dest_settings(&self, settings: &Settings) -> Result<Settings, Exit> {
        let file = |name: &Option<String>| name.clone().unwrap_or_default();
        let files = ClientFiles {
            cert: file(&self.dest_cert),
            key: file(&self.dest_key),
            cacert: file(&self.dest_cacert),
            skip_verify: false,
        };
        let tls = open_tls(&files, self.dest_insecure_transport.unwrap_or(true))?;
        let identity = identity(self.dest_user.clone(), self.dest_password.clone(), None)?;
        Ok(Settings { identity, tls, ..settings.clone() })
    }
}

async fn print_progress(copied: Arc<AtomicU64>) {
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        // The copy continues when standard output is closed.
        write_out(format!("{}\n", copied.load(Ordering::Relaxed)).as_bytes()).ok();
    }
}

struct Mirror {
    copy: Client,
    prefix: String,
    dest_prefix: String,
    ops_max: usize,
    copied: Arc<AtomicU64>,
}

impl Mirror {
    /// Copies all keys unless `rev` is given, then copies changes forever.
    async fn follow(&mut self, mut original: Client, rev: i64) -> Result<(), Exit> {
        let span = KeySpan::prefix(self.prefix.clone().into());
        let start_revision = if rev > 1 { rev } else { self.copy_all(&mut original, &span).await? + 1 };
        let mut watches = Watches::open(original);
        watches.watch(WatchCreateRequest {
            key: span.key,
            range_end: span.end,
            start_revision,
            ..Default::default()
        });
        while let Some((_, Update::Reply(reply))) = watches.next().await {
            if reply.compact_revision != 0 {
                return Err(Exit::error(COMPACTED));
            }
            self.apply(&reply).await?;
        }
        Err(Exit::error("the watch of the changes has ended"))
    }

    /// Copies all keys at one revision, and returns it.
    async fn copy_all(&mut self, original: &mut Client, span: &KeySpan) -> Result<i64, Exit> {
        let mut request = RangeRequest {
            key: span.key.clone(),
            range_end: span.end.clone(),
            limit: PAGE,
            ..Default::default()
        };
        loop {
            let page = original.range(request.clone()).await?;
            if request.revision == 0 {
                request.revision = page.header.map_or(0, |header| header.revision);
            }
            if let Some(last) = page.kvs.last() {
                request.key = [&last.key[..], b"\0"].concat().into();
            }
            for pair in page.kvs {
                let put =
                    PutRequest { key: self.dest_key(&pair.key), value: pair.value, ..Default::default() };
                self.copy.put(put).await?;
                self.copied.fetch_add(1, Ordering::Relaxed);
            }
            if !page.more {
                return Ok(request.revision);
            }
        }
    }

    /// Repeats the events in the copy, with one transaction per revision.
    async fn apply(&mut self, reply: &WatchReply) -> Result<(), Exit> {
        let mut success: Vec<RequestOp> = Vec::new();
        let mut revision = 0;
        for event in &reply.events {
            let Some(pair) = &event.kv else { continue };
            if !success.is_empty() && (pair.mod_revision > revision || success.len() == self.ops_max) {
                self.commit(std::mem::take(&mut success)).await?;
            }
            revision = pair.mod_revision;
            let key = self.dest_key(&pair.key);
            let request = match event.r#type() {
                EventType::Put => request_op::Request::RequestPut(PutRequest {
                    key,
                    value: pair.value.clone(),
                    ..Default::default()
                }),
                EventType::Delete => {
                    request_op::Request::RequestDeleteRange(DeleteRangeRequest { key, ..Default::default() })
                }
            };
            success.push(RequestOp { request: Some(request) });
        }
        if success.is_empty() { Ok(()) } else { self.commit(success).await }
    }

    async fn commit(&mut self, success: Vec<RequestOp>) -> Result<(), Exit> {
        let changes = success.len() as u64;
        self.copy.txn(TxnRequest { success, ..Default::default() }).await?;
        self.copied.fetch_add(changes, Ordering::Relaxed);
        Ok(())
    }

    /// The key in the copy.
    fn dest_key(&self, key: &[u8]) -> Bytes {
        let rest = key.strip_prefix(self.prefix.as_bytes()).unwrap_or(key);
        [self.dest_prefix.as_bytes(), rest].concat().into()
    }
}
