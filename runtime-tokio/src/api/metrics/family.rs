//! Builds metric families from current values.
use detcd_driver::observe::meters::Histogram;
use prometheus::proto::{Bucket, Counter, Gauge, LabelPair, Metric, MetricFamily, MetricType, Summary};

#[derive(Default)]
pub struct MetricFamilies(pub Vec<MetricFamily>);

pub type Labels<'a> = &'a [(&'a str, &'a str)];

impl MetricFamilies {
    pub fn gauge(&mut self, name: &str, help: &str, value: f64) {
        self.gauges(name, help, [(&[][..], value)]);
    }

    pub fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.counters(name, help, [(&[][..], value)]);
    }

    /// Adds a gauge family with one series per label set, or nothing if `values` is empty.
    pub fn gauges<'a>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (Labels<'a>, f64)>,
    ) {
        let metrics = values.into_iter().map(|(labels, value)| {
            let mut gauge = Gauge::default();
            gauge.set_value(value);
            let mut metric = labelled_metric(labels);
            metric.set_gauge(gauge);
            metric
        });
        self.add(name, help, MetricType::GAUGE, metrics.collect());
    }

    pub fn counters<'a>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (Labels<'a>, u64)>,
    ) {
        let metrics = values.into_iter().map(|(labels, value)| counter_metric(labels, value as f64));
        self.add(name, help, MetricType::COUNTER, metrics.collect());
    }

    pub fn float_counter(&mut self, name: &str, help: &str, value: f64) {
        self.add(name, help, MetricType::COUNTER, vec![counter_metric(&[], value)]);
    }

    pub fn histogram(&mut self, name: &str, help: &str, histogram: &Histogram) {
        self.histograms(name, help, [(&[][..], histogram)]);
    }

    pub fn histograms<'a>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (Labels<'a>, &'a Histogram)>,
    ) {
        let metrics = values.into_iter().map(|(labels, histogram)| {
            histogram_metric(labels, &histogram.buckets(), histogram.sum_seconds())
        });
        self.add(name, help, MetricType::HISTOGRAM, metrics.collect());
    }

    /// Adds a histogram from each bucket's upper bound and sample count. The last bound is infinite.
    pub fn histogram_from_buckets(&mut self, name: &str, help: &str, buckets: &[(f64, u64)], sum: f64) {
        self.add(name, help, MetricType::HISTOGRAM, vec![histogram_metric(&[], buckets, sum)]);
    }

    pub fn empty_summary(&mut self, name: &str, help: &str) {
        let mut metric = labelled_metric(&[]);
        metric.set_summary(Summary::default());
        self.add(name, help, MetricType::SUMMARY, vec![metric]);
    }

    fn add(&mut self, name: &str, help: &str, kind: MetricType, metrics: Vec<Metric>) {
        if metrics.is_empty() {
            return;
        }
        let mut family = MetricFamily::default();
        family.set_name(name.to_string());
        family.set_help(help.to_string());
        family.set_field_type(kind);
        family.set_metric(metrics);
        self.0.push(family);
    }
}

fn labelled_metric(labels: Labels<'_>) -> Metric {
    let pairs = labels.iter().map(|(name, value)| {
        let mut pair = LabelPair::default();
        pair.set_name(name.to_string());
        pair.set_value(value.to_string());
        pair
    });
    Metric::from_label(pairs.collect())
}

fn counter_metric(labels: Labels<'_>, value: f64) -> Metric {
    let mut counter = Counter::default();
    counter.set_value(value);
    let mut metric = labelled_metric(labels);
    metric.set_counter(counter);
    metric
}

fn histogram_metric(labels: Labels<'_>, buckets: &[(f64, u64)], sum: f64) -> Metric {
    let mut cumulative_count = 0;
    let mut finite_buckets = Vec::new();
    for (bound, number) in buckets {
        cumulative_count += number;
        // The encoder adds the infinite bucket.
        if bound.is_finite() {
            let mut bucket = Bucket::default();
            bucket.set_upper_bound(*bound);
            bucket.set_cumulative_count(cumulative_count);
            finite_buckets.push(bucket);
        }
    }
    let mut histogram = prometheus::proto::Histogram::default();
    histogram.set_sample_count(cumulative_count);
    histogram.set_sample_sum(sum);
    histogram.set_bucket(finite_buckets);
    let mut metric = labelled_metric(labels);
    metric.set_histogram(histogram);
    metric
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_core::Span;
    use prometheus::{Encoder as _, TextEncoder};

    #[test]
    fn values_become_prometheus_text() {
        let histogram = Histogram::new(Span::millis(1), 2);
        histogram.observe(Span::millis(2));
        histogram.observe(Span::millis(9));
        let mut families = MetricFamilies::default();
        families.gauge("a", "The first.", 2.0);
        families.counters("b", "By color.", [(&[("color", "red")][..], 7)]);
        families.counters("none", "No values.", []);
        families.histogram("c", "How long.", &histogram);
        let mut text = Vec::new();
        TextEncoder::new().encode(&families.0, &mut text).unwrap();
        assert_eq!(
            String::from_utf8(text).unwrap(),
            "# HELP a The first.\n# TYPE a gauge\na 2\n\
             # HELP b By color.\n# TYPE b counter\nb{color=\"red\"} 7\n\
             # HELP c How long.\n# TYPE c histogram\n\
             c_bucket{le=\"0.001\"} 0\nc_bucket{le=\"0.002\"} 1\nc_bucket{le=\"+Inf\"} 2\nc_sum 0.011\nc_count 2\n"
        );
    }
}
