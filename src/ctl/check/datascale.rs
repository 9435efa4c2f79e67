//! `check datascale`: the memory that a server needs for a number of keys.

use clap::Args;

use super::load::Load;
use super::{CheckArgs, Cluster, memory};
use crate::cli::{Exit, write_out};
use crate::client::Settings;
use crate::ctl::context::Context;

const PREFIX: &str = "/etcdctl-check-datascale/";

const AFTER_HELP: &str = "\
Writes keys and values of 512 bytes each, and deletes them afterwards:
  s    10,000 keys from 50 clients
  m    100,000 from 200
  l    1,000,000 from 500
  xl   3,000,000 from 1,000

Memory usage is read from the first endpoint's /metrics.";

/// Measures how much a member's memory grows when test keys are written
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP, mut_arg("prefix", |arg| arg.required(false).default_value(PREFIX)))]
pub struct DatascaleArgs {
    #[command(flatten)]
    args: CheckArgs,
}

#[derive(Clone, Copy, Debug)]
struct Model {
    keys: u64,
    clients: usize,
}

const MODELS: [Model; 4] = [
    Model { keys: 10_000, clients: 50 },
    Model { keys: 100_000, clients: 200 },
    Model { keys: 1_000_000, clients: 500 },
    Model { keys: 3_000_000, clients: 1000 },
];

/// Lengths of keys and of values, in bytes.
const KEY_LEN: usize = 512;
const VALUE_LEN: usize = 512;

impl DatascaleArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let Model { keys, clients } = self.args.model(MODELS)?;
        let settings = context.options()?.settings;
        let mut cluster = Cluster::open(&settings, &self.args, "").await?;
        let before = measure(&settings, "before").await?;
        let pair_len = KEY_LEN + VALUE_LEN;
        let begins = format!(
            "Start data scale check for work load [{keys} key-value pairs, {pair_len} bytes per key-value, {clients} \
             concurrent clients].\n"
        );
        write_out(begins.as_bytes())?;
        let load = Load { prefix: self.args.prefix.clone(), clients, key_len: KEY_LEN, value_len: VALUE_LEN };
        let report = load
            .run(&settings, async |numbers| {
                for number in 0..keys {
                    if numbers.send(number).await.is_err() {
                        return;
                    }
                }
            })
            .await?;
        let after = measure(&settings, "after").await?;
        let revision = cluster.delete_keys().await?;
        cluster.compact(revision).await?;
        cluster.defragment().await?;
        let failures = report.failures();
        if !failures.is_empty() {
            return fail(&failures);
        }
        let megabytes = (after - before) / (1024.0 * 1024.0);
        write_out(format!("PASS: Approximate system memory used : {megabytes:.2} MB.\n").as_bytes())
    }
}

/// The server's memory in bytes.
async fn measure(settings: &Settings, when: &str) -> Result<f64, Exit> {
    match memory::resident(settings).await {
        Ok(bytes) => Ok(bytes),
        Err(why) => fail(&format!(
            "{why}\nFAIL: Could not read process_resident_memory_bytes {when} the put operations.\n"
        )),
    }
}

fn fail<T>(text: &str) -> Result<T, Exit> {
    write_out(text.as_bytes())?;
    Err(Exit::silent(1))
}
