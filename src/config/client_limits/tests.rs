//! Limits files as people and tools write them.
use super::*;

fn parsed(text: &str) -> ClientLimits {
    parse(text.as_bytes()).unwrap()
}

#[test]
fn the_example_of_the_manual_is_read_in_any_encoding() {
    let manual = include_str!("../../../docs/reference/client-limits.md");
    let example = manual.split("```").find_map(|block| block.strip_prefix("yaml")).unwrap();
    let limits = parsed(example);
    let expected = ClientLimit {
        calls_per_second: Some(100),
        bytes_per_second: Some(10 << 20),
        calls_in_flight: Some(8),
        watchers: Some(50),
        report_only: false,
    };
    assert_eq!((limits.by_name["batch-job"], limits.by_name["root"]), (expected, ClientLimit::default()));
    assert_eq!(limits.default.calls_in_flight, Some(1000));
    let windows = format!("\u{feff}{}", example.replace('\n', "\r\n"));
    assert_eq!(parsed(&windows), limits);
    assert_eq!(parse(&Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes))), Ok(limits));
}

#[test]
fn a_client_overrides_the_mode_of_the_file() {
    let limits =
        parsed(r#"{"clients": {"a": {}, "b": {"mode": "enforce"}}, "default": {}, "Mode": "Report"}"#);
    let modes = [limits.default, limits.by_name["a"], limits.by_name["b"]].map(|limit| limit.report_only);
    assert_eq!(modes, [true, true, false]);
}

#[test]
fn names_stay_text_and_addresses_become_canonical() {
    let names = ["system:node:x", "123", "007", "no", "Ünï Code", "default", "watchers", "::1"];
    let addresses = [
        ("2001:0DB8:0:0:0:0:0:1", "2001:db8::1"),
        ("'[::1]'", "::1"),
        ("fe80::1%eth0", "fe80::1"),
        ("::ffff:10.0.0.1", "10.0.0.1"),
    ];
    for (given, name) in names.map(|name| (name, name)).into_iter().chain(addresses) {
        assert_eq!(Vec::from_iter(parsed(&format!("clients:\n  {given}: {{}}")).by_name.keys()), [name]);
    }
}

#[test]
fn sizes_have_decimal_and_binary_units() {
    let size = |text| {
        parse(format!("default:\n  bytes-per-second: {text}").as_bytes())
            .map(|limits| limits.default.bytes_per_second)
    };
    for (text, bytes) in
        [("0", 0), ("1_000 B", 1000), ("1e+06", 1_000_000), ("2kB", 2000), ("1.5 Mi", 3 << 19)]
    {
        assert_eq!(size(text), Ok(Some(bytes)));
    }
    assert_eq!(size("unlimited"), Ok(None));
    for text in ["", "MiB", "1Mbit", "1,5MB", "1.000", "0.5", "nan", "1e30", "[1]"] {
        assert!(size(text).unwrap_err().starts_with("line 2: \"bytes-per-second\" must be a size"), "{text}");
    }
}

#[test]
fn an_error_names_its_line_and_cause() {
    for (third_line, cause) in [
        ("  a: {callsPerSecond: 1}", "did you mean calls-per-second?"),
        ("defaults: {}", "did you mean default?"),
        ("\"\\e[2J\": {}", "\"\\x1b[2J\" is unknown; the keys at this level are mode,"),
        ("  0::1: {}", "duplicate of line 2"),
        ("clients: {}", "duplicate of line 1"),
        ("  a: {watchers: -1}", "negative"),
        ("  a: {calls-per-second: 0.5}", "whole number"),
        ("  a: 5", "a mapping"),
        ("  watchers: 5", "indented"),
        ("\ta: {}", "tabs"),
        ("// remark", "begins with #"),
        ("mode: off", "`enforce` or `report`"),
        ("  10.0.0.0/8: {}", "single address"),
        ("  10.0.0.1:4000: {}", "single address"),
        ("  '*': {}", "`default`"),
        ("  [::2]: {}", "quotes"),
        ("--- {mode: report}", "second document"),
    ] {
        let error = parse(format!("clients:\n  ::1: {{}}\n{third_line}\n").as_bytes()).unwrap_err();
        assert!(error.starts_with("line 3: ") && error.contains(cause), "{third_line}: {error}");
    }
}

#[test]
fn many_clients_share_an_anchor_but_merges_cannot_explode() {
    let clients = String::from_iter((0..100_000).map(|n| format!(" {n}: *a\n")));
    assert_eq!(
        parsed(&format!("default: &a {{watchers: 1}}\nclients:\n{clients}---\n")).by_name.len(),
        100_000
    );
    let wide = String::from_iter((0..100).map(|n| format!(" {n}: 1\n"))) + &"b: {<<: *a}\n".repeat(100);
    assert!(parse(format!("a: &a\n{wide}").as_bytes()).unwrap_err().contains("merges too many"));
    let doubling =
        String::from_iter((0..16).map(|n| format!(" {n}: &a{} {{<<: *a{n}, <<: *a{n}}}\n", n + 1)));
    assert_eq!(
        parsed(&format!("default: &a0 {{watchers: 1}}\nclients:\n{doubling}")).by_name["15"].watchers,
        Some(1)
    );
}
