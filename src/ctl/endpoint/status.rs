//! `endpoint status`: version, sizes and Raft state of each endpoint.

use crate::cli::{Exit, error_line};
use crate::client::Settings;
use crate::ctl::print::{Printer, Reply};

pub async fn run(settings: &Settings, printer: &Printer, endpoints: Vec<String>) -> Result<(), Exit> {
    let mut list = Vec::new();
    let mut failed = false;
    for endpoint in endpoints {
        let mut client = super::open(settings, &endpoint).await?;
        match client.status().await {
            Ok(response) => list.push((endpoint, response)),
            Err(error) => {
                failed = true;
                error_line!("Failed to get the status of endpoint {endpoint} ({error})");
            }
        }
    }
    printer.print(Reply::Status(&list))?;
    if failed { Err(Exit::silent(1)) } else { Ok(()) }
}
