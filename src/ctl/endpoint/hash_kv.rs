//! `endpoint hashkv`: a hash of each endpoint's keyspace. Members in sync have equal hashes at equal revisions.

use std::ffi::OsString;

use clap::Args;
use detcd_proto::etcdserverpb::HashKvRequest;

use crate::cli::{Exit, error_line};
use crate::client::Settings;
use crate::ctl::print::{Printer, Reply};

/// Shows a checksum of each endpoint's keys and their history, to compare members
#[derive(Args, Debug)]
pub struct HashKvArgs {
    /// Hash up to this revision; 0 means the current revision
    #[arg(long, default_value = "0", value_name = "N")]
    rev: i64,
    #[arg(hide = true)]
    words: Vec<OsString>,
}

impl HashKvArgs {
    pub async fn run(
        self,
        settings: &Settings,
        printer: &Printer,
        endpoints: Vec<String>,
    ) -> Result<(), Exit> {
        let mut list = Vec::new();
        let mut last_fault = None;
        for endpoint in endpoints {
            let mut client = super::open(settings, &endpoint).await?;
            match client.hash_kv(HashKvRequest { revision: self.rev }).await {
                Ok(response) => list.push((endpoint, response)),
                Err(error) => {
                    error_line!("Failed to get the hash of endpoint {endpoint} ({error})");
                    last_fault = Some(error);
                }
            }
        }
        printer.print(Reply::HashKv(&list))?;
        last_fault.map_or(Ok(()), |error| Err(error.into()))
    }
}
