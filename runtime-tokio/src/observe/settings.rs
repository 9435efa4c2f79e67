//! The `OTEL_*` environment variables that etcd's exporter honours. The collector address, service name and sampling
//! rate come from flags instead. Setting a certificate enables TLS.
use super::otlp::{KeyValue, Span, Value};
use crate::transport::{percent, tls::ClientFiles};
use http::{HeaderMap, HeaderName, HeaderValue};
use std::{collections::BTreeMap, time::Duration};

#[derive(Clone, Debug, PartialEq)]
pub struct ExporterSettings {
    /// The headers that are sent with each batch.
    pub headers: HeaderMap,
    /// The OpenTelemetry resource attributes, by name.
    pub attributes: BTreeMap<String, String>,
    /// The certificate files, if connections use TLS.
    pub tls: Option<ClientFiles>,
    pub is_compressed: bool,
    /// The timeout for exporting one batch, including retries.
    pub timeout: Duration,
    /// How long spans are collected into a batch. A batch that reaches `batch_spans_max` is sent early.
    pub batch_interval: Duration,
    pub batch_spans_max: usize,
    /// Maximum number of calls whose spans are queued for export. Spans of further calls are dropped.
    pub queued_calls_max: usize,
    /// Maximum number of attributes of one span; `None` for no limit.
    pub attributes_max: Option<usize>,
    /// Maximum number of characters of one attribute; `None` for no limit.
    pub attribute_chars_max: Option<usize>,
}

impl ExporterSettings {
    pub fn from_env() -> ExporterSettings {
        ExporterSettings::parse(|name| std::env::var(name).ok())
    }

    /// Parses the `OTEL_*` variables. Invalid values are logged and ignored.
    fn parse(variable: impl Fn(&str) -> Option<String>) -> ExporterSettings {
        let env = |name: &str| {
            let value = variable(name).unwrap_or_default().trim().to_string();
            (!value.is_empty()).then_some(value)
        };
        let number = |name: &str| {
            let text = env(name)?;
            let number = text.parse::<i64>();
            if let Err(error) = &number {
                tracing::warn!("ignoring {name}={text}: {error}");
            }
            number.ok()
        };
        // `OTEL_EXPORTER_OTLP_TRACES_*` overrides the generic `OTEL_EXPORTER_OTLP_*`.
        let exporter = |name: &str| {
            let traces = env(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}"));
            traces.or_else(|| env(&format!("OTEL_EXPORTER_OTLP_{name}")))
        };
        let exporter_millis = || {
            let traces = number("OTEL_EXPORTER_OTLP_TRACES_TIMEOUT");
            traces.or_else(|| number("OTEL_EXPORTER_OTLP_TIMEOUT"))
        };
        let pair = |part: &str| {
            let files = [
                format!("OTEL_EXPORTER_OTLP_{part}CLIENT_CERTIFICATE"),
                format!("OTEL_EXPORTER_OTLP_{part}CLIENT_KEY"),
            ];
            env(&files[0]).zip(env(&files[1]))
        };
        let (cert, key) = pair("TRACES_").or_else(|| pair("")).unwrap_or_default();
        let files = ClientFiles {
            cert,
            key,
            cacert: exporter("CERTIFICATE").unwrap_or_default(),
            skip_verify: false,
        };
        // A timeout that is not positive sets no limit.
        let millis =
            |number: i64| u64::try_from(number).ok().filter(|number| *number > 0).map(Duration::from_millis);
        let timeouts = [
            exporter_millis().map_or(Some(Duration::from_secs(10)), millis),
            number("OTEL_BSP_EXPORT_TIMEOUT").map_or(Some(Duration::from_secs(30)), millis),
        ];
        let count = |name: &str, fallback: usize| {
            let count = number(name).and_then(|number| usize::try_from(number).ok());
            count.filter(|count| *count > 0).unwrap_or(fallback)
        };
        let limit = |names: [&str; 2], fallback: i64| {
            let limit = names.into_iter().find_map(number).unwrap_or(fallback);
            usize::try_from(limit).ok()
        };
        let attributes = env("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();
        let decoded = pairs("OTEL_RESOURCE_ATTRIBUTES", &attributes)
            .map(|(name, value)| (name.to_string(), percent::decode(value.trim()).into_owned()));
        ExporterSettings {
            headers: exporter("HEADERS").map(|text| headers(&text)).unwrap_or_default(),
            attributes: decoded.filter(|(name, _)| !name.is_empty()).collect(),
            tls: (files != ClientFiles::default()).then_some(files),
            is_compressed: exporter("COMPRESSION").is_some_and(|kind| kind == "gzip"),
            timeout: timeouts.into_iter().flatten().min().unwrap_or(Duration::from_secs(60)),
            batch_interval: number("OTEL_BSP_SCHEDULE_DELAY")
                .map_or(Duration::from_secs(5), |number| millis(number).unwrap_or(Duration::from_millis(1))),
            batch_spans_max: count("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 2048),
            queued_calls_max: count("OTEL_BSP_MAX_QUEUE_SIZE", 2048),
            attributes_max: limit(["OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT", "OTEL_ATTRIBUTE_COUNT_LIMIT"], 128),
            attribute_chars_max: limit(
                ["OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT", "OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT"],
                -1,
            ),
        }
    }

    /// Truncates a span's attributes to the configured count and length.
    pub fn truncate_attributes(&self, span: &mut Span) {
        if let Some(max) = self.attributes_max {
            span.attributes.truncate(max);
        }
        let Some(max) = self.attribute_chars_max else { return };
        for KeyValue { value, .. } in &mut span.attributes {
            if let Some(Value::Text(text)) = value.as_mut().and_then(|value| value.value.as_mut())
                && let Some((end, _)) = text.char_indices().nth(max)
            {
                text.truncate(end);
            }
        }
    }
}

/// Splits `name=value,name=value` into pairs.
fn pairs<'a>(variable: &'a str, text: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    text.split(',').filter(|entry| !entry.trim().is_empty()).filter_map(move |entry| {
        let pair = entry.split_once('=').map(|(name, value)| (name.trim(), value));
        if pair.is_none() {
            tracing::warn!("ignoring an entry of {variable} without a value");
        }
        pair
    })
}

fn headers(text: &str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in pairs("OTEL_EXPORTER_OTLP_HEADERS", text) {
        // Header values can be secrets, so they are never logged.
        match (HeaderName::try_from(name), HeaderValue::try_from(percent::decode(value).trim())) {
            (Ok(name), Ok(mut value)) => {
                value.set_sensitive(true);
                headers.insert(name, value);
            }
            _ => tracing::warn!(name, "ignoring an invalid header for the trace collector"),
        }
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::otlp::attribute;

    fn variables(env: &[(&str, &str)]) -> ExporterSettings {
        let find = |name: &str| env.iter().find(|(known, _)| name.strip_prefix("OTEL_") == Some(known));
        ExporterSettings::parse(|name| find(name).map(|(_, value)| value.to_string()))
    }

    #[test]
    fn values_are_decoded() {
        let settings = variables(&[
            ("RESOURCE_ATTRIBUTES", "a=1, b = x%2Cy ,c,=d,a=2"),
            ("EXPORTER_OTLP_HEADERS", "Authorization=Bearer%20x=y, two words=1,b"),
        ]);
        let attributes =
            [("a", "2"), ("b", "x,y")].map(|(name, value)| (name.to_string(), value.to_string()));
        assert_eq!(settings.attributes, attributes.into());
        assert_eq!(
            (settings.headers.len(), &settings.headers["authorization"]),
            (1, &HeaderValue::from_static("Bearer x=y"))
        );
    }

    #[test]
    fn trace_variables_override_generic_variables() {
        let settings = variables(&[
            ("EXPORTER_OTLP_HEADERS", "a=1"),
            ("EXPORTER_OTLP_TRACES_HEADERS", "b=2"),
            ("EXPORTER_OTLP_COMPRESSION", "gzip"),
            ("EXPORTER_OTLP_TRACES_COMPRESSION", "none"),
            ("EXPORTER_OTLP_TIMEOUT", "7"),
            ("EXPORTER_OTLP_CERTIFICATE", "ca"),
            ("EXPORTER_OTLP_CLIENT_CERTIFICATE", "cert"),
            ("EXPORTER_OTLP_CLIENT_KEY", "key"),
            ("EXPORTER_OTLP_TRACES_CLIENT_CERTIFICATE", "without a key"),
        ]);
        assert!(
            !settings.headers.contains_key("a")
                && settings.headers.contains_key("b")
                && !settings.is_compressed
        );
        assert_eq!(settings.timeout, Duration::from_millis(7));
        let files = ["cert", "key", "ca"].map(str::to_string);
        let [cert, key, cacert] = files;
        assert_eq!(settings.tls, Some(ClientFiles { cert, key, cacert, skip_verify: false }));
        assert_eq!(variables(&[]).tls, None);
    }

    #[test]
    fn numbers_out_of_range_are_ignored() {
        let timeout = |env: &[(&str, &str)]| variables(env).timeout.as_millis();
        assert_eq!(timeout(&[("EXPORTER_OTLP_TIMEOUT", "x")]), 10_000);
        assert_eq!(timeout(&[("EXPORTER_OTLP_TIMEOUT", "0")]), 30_000);
        assert_eq!(timeout(&[("EXPORTER_OTLP_TIMEOUT", "0"), ("BSP_EXPORT_TIMEOUT", "-1")]), 60_000);
        assert_eq!(variables(&[("BSP_MAX_QUEUE_SIZE", "-1")]), variables(&[]));
        assert_eq!(variables(&[("BSP_MAX_QUEUE_SIZE", "5")]).queued_calls_max, 5);
    }

    #[test]
    fn attributes_are_limited() {
        let env = [("SPAN_ATTRIBUTE_COUNT_LIMIT", "2"), ("ATTRIBUTE_VALUE_LENGTH_LIMIT", "1")];
        let attributes = vec![attribute("a", "éé"), attribute("b", 7_i64), attribute("c", "")];
        let mut span = Span { attributes, ..Span::default() };
        let original = span.clone();
        variables(&[]).truncate_attributes(&mut span);
        assert_eq!(span, original);
        variables(&env).truncate_attributes(&mut span);
        assert_eq!(span.attributes, [attribute("a", "é"), attribute("b", 7_i64)]);
    }
}
