//! `defrag`: defragments the endpoints' storage.

use std::ffi::OsString;
use std::time::Instant;

use clap::Args;

use super::context::Context;
use super::endpoint;
use crate::cli::{Exit, error_line, write_out};
use crate::go;

/// Asks each endpoint to return unused database space to the file system
#[derive(Args, Debug)]
pub struct DefragArgs {
    /// Ask every member, not only --endpoints
    #[arg(long)]
    cluster: Option<bool>,
    #[arg(hide = true)]
    words: Vec<OsString>,
}

impl DefragArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let settings = context.options()?.settings;
        let mut failed = false;
        for endpoint in endpoint::chosen(&settings, self.cluster).await? {
            let mut client = endpoint::open(&settings, &endpoint).await?;
            let start = Instant::now();
            let answer = client.defragment().await;
            let took = go::format_duration(start.elapsed());
            match answer {
                Ok(_) => {
                    let text = format!("Finished defragmenting etcd member[{endpoint}]. took {took}\n");
                    write_out(text.as_bytes())?;
                }
                Err(error) => {
                    error_line!("Failed to defragment etcd member[{endpoint}]. took {took}. ({error})");
                    failed = true;
                }
            }
        }
        if failed { Err(Exit::silent(1)) } else { Ok(()) }
    }
}
