//! The memory of a server, from its metrics.

use std::io;

use tokio::time::timeout;

use crate::client::Settings;
use crate::ctl::http;

const SERIES: &str = "process_resident_memory_bytes";

/// The resident memory of the first endpoint's server, in bytes.
pub async fn resident(settings: &Settings) -> Result<f64, String> {
    let fetched = timeout(settings.command_timeout, fetch(settings)).await;
    let page = fetched.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    parse(&page.map_err(|error| format!("fetch error: {error}"))?)
}

async fn fetch(settings: &Settings) -> io::Result<String> {
    let addresses =
        settings.addresses().map_err(|exit| io::Error::other(exit.message.unwrap_or_default()))?;
    let address = addresses.first().ok_or(io::ErrorKind::NotFound)?;
    http::get(settings, address, http::connect(settings, address).await?, "/metrics").await
}

fn parse(page: &str) -> Result<f64, String> {
    let value = page.lines().find_map(|line| line.strip_prefix(SERIES));
    let value = value.ok_or_else(|| format!("could not find: {SERIES}"))?;
    value.trim().parse().map_err(|error| format!("parse error: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_series_is_found_behind_its_description() {
        let page = |line: &str| {
            format!("HTTP/1.0 200 OK\r\n\r\n# HELP {SERIES} x\n# TYPE {SERIES} gauge\n{line}\nup 1\n")
        };
        assert_eq!(parse(&page(&format!("{SERIES} 2.9884416e+07"))), Ok(29_884_416.0));
        assert_eq!(parse(&page("other 1")), Err(format!("could not find: {SERIES}")));
        assert!(parse(&page(&format!("{SERIES} much"))).unwrap_err().starts_with("parse error: "));
    }
}
