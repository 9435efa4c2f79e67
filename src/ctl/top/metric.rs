//! The numeric columns: their names, values and units.

use std::ops::Index;

use clap::ValueEnum;
use detcd_proto::detcdpb::Usage;
use serde::{Serialize, Serializer};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Metric {
    #[default]
    #[value(alias = "share")]
    Cost,
    Calls,
    In,
    Out,
    Running,
    Watchers,
    Unread,
    Leases,
    Refused,
    OverLimit,
}

impl Metric {
    /// The column's title and its field in JSON.
    pub fn names(self) -> (&'static str, &'static str) {
        match self {
            Metric::Cost => ("COST/s", "cost_us_per_second"),
            Metric::Calls => ("CALLS/s", "calls_per_second"),
            Metric::In => ("IN/s", "bytes_in_per_second"),
            Metric::Out => ("OUT/s", "bytes_out_per_second"),
            Metric::Running => ("RUN", "running"),
            Metric::Watchers => ("WATCH", "watchers"),
            Metric::Unread => ("UNREAD", "unread_bytes"),
            Metric::Leases => ("LEASES", "leases"),
            Metric::Refused => ("REFUSED", "refused"),
            Metric::OverLimit => ("OVER", "over_limit"),
        }
    }

    fn value(self, usage: &Usage, seconds: f64) -> f64 {
        match self {
            Metric::Cost => usage.cost as f64 / seconds,
            Metric::Calls => usage.calls as f64 / seconds,
            Metric::In => usage.bytes_in as f64 / seconds,
            Metric::Out => usage.bytes_out as f64 / seconds,
            Metric::Running => usage.running as f64,
            Metric::Watchers => usage.watchers as f64,
            Metric::Unread => usage.unread_bytes as f64,
            Metric::Leases => usage.leases as f64,
            Metric::Refused => usage.refused as f64,
            Metric::OverLimit => usage.over_limit as f64,
        }
    }

    pub fn format(self, value: f64) -> String {
        match self {
            Metric::Cost => format_micros(value),
            Metric::In | Metric::Out | Metric::Unread => scaled(value, &["B", "kB", "MB", "GB", "TB"]),
            _ => scaled(value, &["", "k", "M", "G"]),
        }
    }
}

pub fn format_micros(micros: f64) -> String {
    match (micros / 1e6) as u64 {
        0..60 => scaled(micros, &["us", "ms", "s"]),
        seconds @ 60..3600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        seconds => format!("{}h{:02}m", seconds / 3600, seconds / 60 % 60),
    }
}

fn scaled(value: f64, units: &[&str]) -> String {
    match units {
        [_, larger @ ..] if value >= 999.5 && !larger.is_empty() => scaled(value / 1000.0, larger),
        [unit, ..] if value >= 9.95 => format!("{value:.0}{unit}"),
        [unit, ..] if value >= 0.05 => format!("{}{unit}", (value * 10.0).round() / 10.0),
        [unit, ..] if value > 0.0 => format!("<0.1{unit}"),
        _ => "0".to_owned(),
    }
}

/// A value for each metric. Rates are taken per member, because the members' windows differ.
#[derive(Clone, Copy, Debug, Default)]
pub struct Figures([f64; Metric::OverLimit as usize + 1]);

impl Figures {
    pub fn new(usage: &Usage, window_ms: u64) -> Figures {
        let seconds = window_ms.max(1) as f64 / 1000.0;
        Figures(std::array::from_fn(|at| Metric::value_variants()[at].value(usage, seconds)))
    }

    pub fn plus(self, other: Figures) -> Figures {
        Figures(std::array::from_fn(|at| self.0[at] + other.0[at]))
    }
}

impl Index<Metric> for Figures {
    type Output = f64;

    fn index(&self, metric: Metric) -> &f64 {
        &self.0[metric as usize]
    }
}

impl Serialize for Figures {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(Metric::value_variants().iter().map(|metric| {
            let value = (self[*metric] * 1000.0).round() / 1000.0;
            // Typed decoders reject `3.0` for a count.
            let number: serde_json::Value =
                if value.fract() == 0.0 { (value as u64).into() } else { value.into() };
            (metric.names().1, number)
        }))
    }
}
