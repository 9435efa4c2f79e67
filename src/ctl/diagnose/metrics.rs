//! Reads a member's metrics and the date of the answer.

use std::time::UNIX_EPOCH;

use super::facts::{Metrics, Quantiles, milliseconds};

/// A response with its head, in Prometheus' text format.
pub struct Page<'a> {
    head: &'a str,
    body: &'a str,
}

impl<'a> Page<'a> {
    /// The error is the status line of a response that has no metrics.
    pub fn parse(response: &'a str) -> Result<Page<'a>, String> {
        let (head, body) = response.split_once("\r\n\r\n").unwrap_or((response, ""));
        let status = head.lines().next().unwrap_or_default();
        if status.split(' ').nth(1) != Some("200") {
            return Err(format!("/metrics: {status}"));
        }
        Ok(Page { head, body })
    }

    /// Seconds since 1970 of the header `Date`.
    pub fn date(&self) -> Option<i64> {
        let header = self.head.lines().filter_map(|line| line.split_once(':'));
        let mut dates = header.filter(|(name, _)| name.eq_ignore_ascii_case("date"));
        http_date(dates.next()?.1.trim())
    }

    /// Extracts the metrics of the report. `now`: seconds since 1970 by the member's clock.
    pub fn metrics(&self, now: i64) -> Metrics {
        let value = |name| self.samples(name).next().map(|(_, value)| value as u64);
        let is_linked = |(labels, value): (&str, f64)| label(labels, "Remote").filter(|_| value > 0.0);
        let expiry = |(labels, value): (&str, f64)| Some((label(labels, "file")?, value as i64 - now));
        Metrics {
            running_seconds: value("process_start_time_seconds")
                .map(|start| now.unsigned_abs().saturating_sub(start)),
            wal_fsync: self.quantiles("etcd_disk_wal_fsync_duration_seconds_bucket"),
            backend_commit: self.quantiles("etcd_disk_backend_commit_duration_seconds_bucket"),
            leader_changes: value("etcd_server_leader_changes_seen_total"),
            proposals_pending: value("etcd_server_proposals_pending"),
            proposals_failed: value("etcd_server_proposals_failed_total"),
            open_files: value("process_open_fds"),
            open_files_max: value("process_max_fds"),
            memory_bytes: value("process_resident_memory_bytes"),
            is_disk_full: value("etcd_disk_wal_full") == Some(1),
            connected_peers: self.samples("etcd_network_active_peers").filter_map(is_linked).collect(),
            certificates: self.samples("etcd_tls_cert_expiry_timestamp_seconds").filter_map(expiry).collect(),
        }
    }

    /// The quota in bytes; 0 if unknown.
    pub fn quota(&self) -> i64 {
        self.samples("etcd_server_quota_backend_bytes").next().map_or(0, |(_, value)| value as i64)
    }

    /// Labels and value of each sample with this name.
    fn samples(&self, name: &str) -> impl Iterator<Item = (&'a str, f64)> {
        self.body.lines().filter_map(move |line| {
            let rest = line.strip_prefix(name)?;
            let (labels, value) = match rest.strip_prefix('{') {
                Some(rest) => rest.rsplit_once('}')?,
                None => ("", rest.strip_prefix(' ')?),
            };
            Some((labels, value.split_whitespace().next()?.parse().ok()?))
        })
    }

    /// The median and the 99th percentile of a histogram; `None` if it is empty.
    fn quantiles(&self, name: &str) -> Option<Quantiles> {
        let bucket = |(labels, count): (&str, f64)| Some((label(labels, "le")?.parse().ok()?, count));
        let buckets: Vec<(f64, f64)> = self.samples(name).filter_map(bucket).collect();
        let at = |part| quantile(&buckets, part).map(milliseconds);
        let count = buckets.last()?.1 as u64;
        Some(Quantiles { count, p50_milliseconds: at(0.5)?, p99_milliseconds: at(0.99)? })
    }
}

/// Estimates a quantile as Prometheus does, so that dashboards show the same: evenly spread within a bucket, and at most the
/// last finite bound. `buckets`: upper bounds, and the number of values up to each.
fn quantile(buckets: &[(f64, f64)], part: f64) -> Option<f64> {
    let rank = buckets.last().filter(|(_, all)| *all > 0.0)?.1 * part;
    let (mut from, mut before) = (0.0, 0.0);
    for (bound, count) in buckets {
        if *count >= rank {
            let inside = (rank - before) / (count - before).max(f64::MIN_POSITIVE);
            return Some(if bound.is_finite() { from + (bound - from) * inside } else { from });
        }
        (from, before) = (*bound, *count);
    }
    None
}

fn label(labels: &str, name: &str) -> Option<String> {
    let start = format!("{name}=\"");
    let at = labels.match_indices(&start).find(|(at, _)| *at == 0 || labels[..*at].ends_with(','))?.0;
    let (mut value, mut letters) = (String::new(), labels[at + start.len()..].chars());
    while let Some(letter) = letters.next().filter(|letter| *letter != '"') {
        match letter {
            '\\' => value.extend(letters.next().map(|escaped| if escaped == 'n' { '\n' } else { escaped })),
            _ => value.push(letter),
        }
    }
    Some(value)
}

/// Converts a date such as `Sun, 06 Nov 1994 08:49:37 GMT` to seconds since 1970.
fn http_date(text: &str) -> Option<i64> {
    let since_1970 = httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
    i64::try_from(since_1970.as_secs()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "HTTP/1.0 200 OK\r\ndate: Sun, 06 Nov 1994 08:49:37 GMT\r\n\r\n";

    #[test]
    fn dates_are_seconds_since_1970() {
        for (text, seconds) in [
            ("Thu, 01 Jan 1970 00:00:00 GMT", 0),
            ("Sun, 06 Nov 1994 08:49:37 GMT", 784_111_777),
            ("Thu, 29 Feb 2024 23:59:59 GMT", 1_709_251_199),
            ("Fri, 01 Mar 2024 00:00:00 GMT", 1_709_251_200),
        ] {
            assert_eq!(http_date(text), Some(seconds), "{text}");
        }
        assert_eq!(http_date("yesterday"), None);
        assert_eq!(Page::parse(HEAD).unwrap().date(), Some(784_111_777));
    }

    #[test]
    fn quantiles_are_prometheus_estimates() {
        let buckets = [(1.0, 50.0), (2.0, 90.0), (4.0, 98.0), (f64::INFINITY, 100.0)];
        assert_eq!(quantile(&buckets, 0.5), Some(1.0));
        assert_eq!(quantile(&buckets, 0.94), Some(3.0));
        assert_eq!(quantile(&buckets, 0.99), Some(4.0));
        assert_eq!((quantile(&[(1.0, 0.0)], 0.5), quantile(&[], 0.5)), (None, None));
    }

    #[test]
    fn metrics_of_etcd_are_read() {
        let text = format!(
            "{HEAD}# HELP process_open_fds Files.\nprocess_open_fds 17\nprocess_max_fds 1.048576e+06\n\
             etcd_disk_wal_fsync_duration_seconds_bucket{{le=\"0.001\"}} 0\n\
             etcd_disk_wal_fsync_duration_seconds_bucket{{le=\"0.002\"}} 10\n\
             etcd_disk_wal_fsync_duration_seconds_bucket{{le=\"+Inf\"}} 10\n\
             etcd_network_active_peers{{Local=\"a\",Remote=\"b\"}} 1\n\
             etcd_network_active_peers{{Local=\"a\",Remote=\"c\"}} 0\n\
             etcd_tls_cert_expiry_timestamp_seconds{{file=\"/a \\\"}}b\"}} 150\n"
        );
        let metrics = Page::parse(&text).unwrap().metrics(100);
        assert_eq!((metrics.open_files, metrics.open_files_max), (Some(17), Some(1_048_576)));
        assert_eq!(metrics.wal_fsync.unwrap().p50_milliseconds, 1.5);
        assert_eq!((metrics.backend_commit, metrics.leader_changes), (None, None));
        assert_eq!(metrics.connected_peers, ["b"]);
        assert_eq!(metrics.certificates, [("/a \"}b".to_owned(), 50)].into());
        assert_eq!(
            Page::parse("HTTP/1.0 404 Not Found\r\n\r\n").err().unwrap(),
            "/metrics: HTTP/1.0 404 Not Found"
        );
    }
}
