use clap::ValueEnum as _;
use detcd_proto::detcdpb::{self as pb, source::Kind};

use super::id::Id;
use super::*;

/// An empty `user` is an anonymous client. The port is also the connection's ID.
fn flow(user: &str, port: u64, method: &str, prefix: &[u8], cost: u64) -> pb::Flow {
    let (kind, client) = if user.is_empty() { (Kind::Address, "10.0.0.1") } else { (Kind::User, user) };
    let source = pb::Source {
        kind: kind.into(),
        client: client.into(),
        connection_id: port,
        address: format!("10.0.0.1:{port}"),
        method: method.into(),
        prefix: prefix.to_vec().into(),
    };
    pb::Flow { source: Some(source), usage: Some(pb::Usage { calls: 1, cost, ..Default::default() }) }
}

/// Each flow has a running call.
fn member(window_ms: u64, flows: impl IntoIterator<Item = pb::Flow>) -> MemberLoad {
    let flows = Vec::from_iter(flows);
    let call = |pb::Flow { source, usage }| pb::RunningCall { id: 7, source, usage, elapsed_ms: 1500 };
    let calls = flows.iter().cloned().map(call).collect();
    MemberLoad::new("m0", "", &pb::TopResponse { window_ms, flows, calls, ..Default::default() })
}

fn names(members: &[MemberLoad], query: Query) -> Vec<String> {
    Report::new(members, &query).rows.into_iter().map(|row| row.name).collect()
}

#[test]
fn rates_add_up_over_members_with_different_windows() {
    let members = [
        member(1000, [flow("ann", 1, "Put", b"/a/", 100), flow("bob", 2, "Put", b"/a/", 100)]),
        member(2000, [flow("ann", 3, "Range", b"/b/", 400)]),
    ];
    let report = serde_json::to_value(Report::new(&members, &Query::default())).unwrap();
    let row = serde_json::json!({
        "name": "ann", "share": 0.75, "kind": "user", "client": "ann", "connection": "00000003",
        "address": "10.0.0.1:3", "member": "m0", "method": "Range", "prefix": "/b/",
        "cost_us_per_second": 300, "calls_per_second": 1.5, "bytes_in_per_second": 0, "bytes_out_per_second": 0,
        "running": 0, "watchers": 0, "unread_bytes": 0, "leases": 0, "refused": 0, "over_limit": 0,
    });
    assert_eq!(report["rows"][0], row);
    assert_eq!(
        names(&members, Query { by: Grouping::Method, sort: Metric::Calls, ..Query::default() }),
        ["Put", "Range"]
    );
    for client in ["bob", "10.0.0.1:2", "00000002"] {
        assert_eq!(names(&members, Query { client: Some(client.into()), ..Query::default() }), ["bob"]);
    }
    for prefix in ["/b", "/b/deeper/"] {
        assert_eq!(names(&members, Query { prefix: Some(prefix.into()), ..Query::default() }), ["ann"]);
    }
}

#[test]
fn anonymous_connections_get_rows_if_they_are_few_or_dominant() {
    let rows = |first_cost, others: u64| {
        let flows =
            (1..=1 + others).map(|port| flow("", port, "Put", b"", if port == 1 { first_cost } else { 10 }));
        names(&[member(1000, flows)], Query::default())
    };
    assert_eq!(rows(1, 1), ["10.0.0.1:2", "10.0.0.1:1"]);
    assert_eq!(rows(10, 7).len(), 8);
    assert_eq!(rows(10, 8), ["10.0.0.1"]);
    assert_eq!(rows(200, 10), ["10.0.0.1:1", "10.0.0.1"]);
    assert_eq!(rows(20_000, 1000), ["10.0.0.1:1", "10.0.0.1"]);
}

#[test]
fn own_calls_are_hidden_but_calling_top_hides_no_load() {
    let methods = |flows: &[pb::Flow]| {
        names(&[member(1000, flows.to_vec())], Query { by: Grouping::Method, ..Query::default() })
    };
    let mut flows = [
        flow("", 1, "Authenticate", b"", 60_000),
        flow("root", 1, "Top", b"", 5),
        flow("root", 1, "Put", b"", 9),
    ];
    assert_eq!(methods(&flows), ["Put"]);
    flows[0].usage.as_mut().unwrap().calls = 50;
    assert_eq!(methods(&flows), ["Authenticate", "Put"]);
}

#[test]
fn any_text_stays_text_and_fits_any_screen() {
    let name = "\x1b[2J\u{9b}\u{202e}\u{2066}\r\n日本語e\u{301}".repeat(4);
    let flows = (1..40).map(|port| flow(&format!("{name}{port}"), port, &name, b"/\xff\x07/", u64::MAX));
    let members = [member(0, flows), MemberLoad::failed(&name, &name, &name)];
    let is_text =
        |line: &str| line.chars().all(|letter| matches!(letter, ' '..='~' | '日' | '本' | '語' | '\u{301}'));
    for &by in Grouping::value_variants() {
        let report = Report::new(&members, &Query { by, ..Query::default() });
        assert!(is_text(&serde_json::to_string(&report).unwrap()));
        assert!(text::lines(&report, None, None).concat().contains(r"/\xff\a/"));
        for (width, height) in [(1, 0), (1, 9), (20, 5), (41, 12), (80, 23), (200, 60)] {
            let lines = text::lines(&report, Some(width), Some(height));
            assert!(lines.len() <= height);
            assert!(
                lines.iter().all(|line| is_text(line) && table::display_width(line) <= width),
                "{lines:#?}"
            );
            assert!(width < 80 || lines.concat().contains("00000001/7"), "{lines:#?}");
        }
    }
}

#[test]
fn a_mistyped_call_id_never_names_the_connection() {
    for text in ["5f3a9c21", "5f3a9c21/17"] {
        assert_eq!(Id::parse(&text.to_uppercase()).unwrap().to_string(), text);
    }
    for text in ["", "0", "5f3a9c21/", "5f3a9c21/0", "5f3a9c21/x", "/1", "10.0.0.1:5"] {
        assert_eq!(Id::parse(text), None, "{text}");
    }
}

#[test]
fn numbers_are_short() {
    assert_eq!(
        [0.0, 0.01, 3.0, 999.6, 12_345.0].map(|value| Metric::Calls.format(value)),
        ["0", "<0.1", "3", "1k", "12k"]
    );
    assert_eq!([1500.0, 61e6, 7260e6].map(metric::format_micros), ["1.5ms", "1m01s", "2h01m"]);
}
