//! Lookups against name servers on loopback.
mod mock;

use super::{
    LookupSources, ResolvConf, Resolver, SrvRecord,
    hosts::NsSwitch,
    order::{self, sort_srv_records},
    resolver::reverse_name,
};
use futures_util::{FutureExt as _, future::join_all};
use mock::{NameServer, ZoneEntry, addresses, ptr_record};
use std::{
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::sleep;

fn conf(servers: &[&NameServer], options: &str) -> ResolvConf {
    ResolvConf {
        servers: servers.iter().map(|server| server.address).collect(),
        ..ResolvConf::parse(options, "")
    }
}

fn resolver_with_files(conf: ResolvConf, hosts: &'static str, nsswitch: &'static str) -> Resolver {
    Resolver::new(move || LookupSources::new(conf.clone(), hosts, nsswitch))
}

fn resolver_for(servers: &[&NameServer], options: &str) -> Resolver {
    resolver_with_files(conf(servers, options), "", "")
}

fn server_with_entry(name: &str, entry: ZoneEntry) -> NameServer {
    let server = NameServer::start(&[]);
    server.set(name, entry);
    server
}

/// The sorted addresses of a host, or the error.
async fn resolved(resolver: &Resolver, host: &str) -> String {
    let sorted = |resolved: Vec<SocketAddr>| {
        let mut texts: Vec<String> = resolved.iter().map(|address| address.ip().to_string()).collect();
        texts.sort();
        texts.join(" ")
    };
    resolver.addresses(host).await.map_or_else(|error| error, sorted)
}

#[tokio::test]
async fn a_name_has_addresses_of_both_families_in_any_search_domain() {
    let server = server_with_entry("m1.etcd.b.example", addresses(&["127.0.0.2", "::1"]));
    // musl would skip the search list for a name with at least `ndots` dots.
    let resolver = resolver_for(&[&server], "search a.example b.example");
    assert_eq!(resolved(&resolver, "m1.etcd").await, "127.0.0.2 ::1");
    assert_eq!(resolved(&resolver, "m1.etcd.b.example.").await, "127.0.0.2 ::1");
    assert_eq!(resolved(&resolver, "m2").await, format!("lookup m2 on {}: no such host", server.address));
    assert_eq!(resolved(&resolver, "a b").await, "lookup a b: no such host");
    let sequential = resolver_for(&[&server], "options single-request");
    assert_eq!(resolved(&sequential, "m1.etcd.b.example").await, "127.0.0.2 ::1");
}

#[tokio::test]
async fn nsswitch_orders_the_hosts_file_and_dns() {
    let server = server_with_entry("m1", addresses(&["127.0.0.2"]));
    let hosts = "127.0.0.3 M1 m2. # m3\n\n::1\tm2\n";
    let resolver = |nsswitch| resolver_with_files(conf(&[&server], ""), hosts, nsswitch);
    assert_eq!(resolved(&resolver(""), "m1").await, "127.0.0.3");
    assert_eq!(resolved(&resolver("hosts: dns files"), "m1").await, "127.0.0.2");
    assert_eq!(resolved(&resolver("hosts: dns files"), "m2").await, "127.0.0.3 ::1");
    assert_eq!(resolved(&resolver("hosts: files"), "m3").await, "lookup m3: no such host");
    assert_eq!(resolved(&resolver(""), "localhost").await, "127.0.0.1 ::1");
    assert_eq!(resolved(&resolver(""), "127.1").await, "127.0.0.1");
    let switch = NsSwitch::parse("passwd: x\nhosts: mymachines resolve [!UNAVAIL=return] files # dns");
    assert_eq!(
        switch,
        NsSwitch { has_files: true, has_dns: true, is_dns_first: false, has_libc_sources: true }
    );
}

#[tokio::test]
async fn an_address_has_names_in_the_hosts_file_or_in_dns() {
    let server = server_with_entry("2.0.0.127.in-addr.arpa", ptr_record("m4.test"));
    let resolver = resolver_with_files(
        conf(&[&server], ""),
        "127.0.0.1 localhost m1.test # m2.test\n127.0.0.1\tm3.test",
        "",
    );
    assert_eq!(resolver.names([127, 0, 0, 1].into()).await.unwrap(), ["localhost", "m1.test", "m3.test"]);
    assert_eq!(resolver.names([127, 0, 0, 2].into()).await.unwrap(), ["m4.test"]);
    assert_eq!(reverse_name("fd00::1a".parse().unwrap()), format!("a.1.{}d.f.ip6.arpa.", "0.".repeat(28)));
}

#[tokio::test]
async fn changed_records_and_files_take_effect() {
    let [old, new] = ["127.0.0.2", "127.0.0.4"].map(|address| server_with_entry("m1", addresses(&[address])));
    let files = Arc::new(Mutex::new(LookupSources::new(conf(&[&old], ""), "", "")));
    let resolver = Resolver::new({
        let files = files.clone();
        move || files.lock().unwrap().clone()
    });
    let wait_for_address = async |wanted: &str| {
        let polling = async {
            while resolved(&resolver, "m1").await != wanted {
                sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), polling).await.expect(wanted);
    };
    wait_for_address("127.0.0.2").await;
    old.set("m1", addresses(&["127.0.0.3"]));
    wait_for_address("127.0.0.3").await;
    *files.lock().unwrap() = LookupSources::new(conf(&[&new], ""), "", "");
    wait_for_address("127.0.0.4").await;
}

#[tokio::test]
async fn a_failing_or_unresponsive_server_is_skipped() {
    let (first, second) =
        (server_with_entry("m1", ZoneEntry::Failure), server_with_entry("m1", addresses(&["127.0.0.2"])));
    let resolver = resolver_for(&[&first, &second], "options timeout:1");
    assert_eq!(resolved(&resolver, "m1").await, "127.0.0.2");
    for name in ["m2", "m3"] {
        first.set(name, ZoneEntry::NoResponse);
        second.set(name, addresses(&["127.0.0.3"]));
    }
    assert_eq!(resolved(&resolver, "m2").await, "127.0.0.3");
    let queries_before = first.udp_query_count();
    assert_eq!(resolved(&resolver, "m3").await, "127.0.0.3");
    assert_eq!(
        first.udp_query_count(),
        queries_before,
        "the next lookup does not wait for the silent server"
    );
    first.set("internal", addresses(&["127.0.0.4"]));
    assert_eq!(resolved(&resolver, "internal").await, "127.0.0.4");
}

#[tokio::test]
async fn a_slow_lookup_is_cached_for_the_next_caller() {
    let (silent, second) =
        (server_with_entry("m1", ZoneEntry::NoResponse), server_with_entry("m1", addresses(&["127.0.0.2"])));
    let resolver = resolver_for(&[&silent, &second], "options timeout:2");
    assert!(resolver.addresses("m1").now_or_never().is_none());
    while second.udp_query_count() < 2 {
        sleep(Duration::from_millis(10)).await;
    }
    sleep(Duration::from_millis(50)).await;
    assert_eq!(resolved(&resolver, "m1").await, "127.0.0.2");
    assert_eq!([silent.udp_query_count(), second.udp_query_count()], [2, 2]);
}

#[tokio::test]
async fn a_hung_lookup_is_shared_and_does_not_block_other_names() {
    let server = server_with_entry("silent", ZoneEntry::NoResponse);
    server.set("m1", addresses(&["127.0.0.2"]));
    let resolver = resolver_for(&[&server], "options timeout:600");
    let waiting = join_all((0..10_000).map(|_| resolver.addresses("silent")));
    let other = async {
        while server.udp_query_count() < 2 {
            sleep(Duration::from_millis(10)).await;
        }
        resolved(&resolver, "m1").await
    };
    tokio::select! {
        _ = waiting => panic!("the name is silent"),
        other = other => assert_eq!(other, "127.0.0.2"),
    }
    assert_eq!(server.udp_query_count(), 4, "A and AAAA for each name");
}

#[test]
fn addresses_are_sorted_by_rfc_6724() {
    let sorted = |texts: &[&str], has_ipv6: bool| {
        let mut resolved: Vec<SocketAddr> =
            texts.iter().map(|text| SocketAddr::new(text.parse().unwrap(), 0)).collect();
        order::sort(&mut resolved, |to| Some(to.ip()).filter(|to: &IpAddr| has_ipv6 || to.is_ipv4()));
        resolved.iter().map(|address| address.ip().to_string()).collect::<Vec<_>>()
    };
    let all = ["fd00::1", "10.0.0.2", "10.0.0.1", "2001:db8::1"];
    assert_eq!(sorted(&all, true), ["2001:db8::1", "10.0.0.2", "10.0.0.1", "fd00::1"]);
    assert_eq!(sorted(&all, false), ["10.0.0.2", "10.0.0.1", "fd00::1", "2001:db8::1"]);
    assert_eq!(order::source_for(([127, 0, 0, 1], 0).into()), Some([127, 0, 0, 1].into()));
}

#[test]
fn ndots_orders_the_search_candidates() {
    let conf = ResolvConf::parse("search a.example b.example\noptions ndots:3", "");
    assert_eq!(conf.candidates("x.y"), ["x.y.a.example", "x.y.b.example", "x.y"]);
    assert_eq!(conf.candidates("w.x.y.z"), ["w.x.y.z", "w.x.y.z.a.example", "w.x.y.z.b.example"]);
    assert_eq!(conf.candidates("x."), ["x."]);
}

#[test]
fn a_server_with_a_lame_referral_is_skipped() {
    let name = "_s._tcp.a.example";
    let [referring, resolving] = [&[][..], &[(0, "a", 1)]].map(|hosts| NameServer::start(&[(name, hosts)]));
    assert_eq!(resolver_for(&[&referring, &resolving], "").lookup_srv(name).unwrap()[0].host, "a");
    let reason = format!("lookup {name} on {}: lame referral", referring.address);
    assert_eq!(resolver_for(&[&referring], "").lookup_srv(name), Err(reason));
}

#[test]
fn options_force_tcp_and_rotate_servers() {
    let name = "_s._tcp.a.example";
    let servers = ["a", "b"].map(|host| NameServer::start(&[(name, &[(0, host, 1)])]));
    let resolver = resolver_for(&servers.each_ref(), "options use-vc rotate");
    let hosts = [(); 3].map(|()| resolver.lookup_srv(name).unwrap().remove(0).host);
    assert_eq!(hosts, ["a", "b", "a"]);
    assert_eq!(servers.map(|server| server.udp_query_count()), [0, 0]);
}

#[test]
fn hosts_are_sorted_by_priority() {
    let server = NameServer::start(&[("_s._tcp.a.example", &[(2, "c", 3), (0, "a", 1), (1, "b", 2)])]);
    let hosts = |name: &str| {
        let records = server.resolver().lookup_srv(name)?;
        Ok(records.iter().map(|record| format!("{}:{}", record.host, record.port)).collect::<Vec<_>>())
    };
    assert_eq!(hosts("_s._tcp.a.example").unwrap(), ["a:1", "b:2", "c:3"]);
    let reason: String = hosts("_t._tcp.a.example").unwrap_err();
    assert_eq!(reason, format!("lookup _t._tcp.a.example on {}: no such host", server.address));
}

#[test]
fn a_truncated_response_is_retried_over_tcp() {
    let many: Vec<(u16, &str, u16)> = (0..100).map(|port| (0, "a-host-with-a-long-name", port)).collect();
    let server = NameServer::start(&[("_s._tcp.a.example", &many)]);
    assert_eq!(server.resolver().lookup_srv("_s._tcp.a.example").unwrap().len(), 100);
}

#[test]
fn srv_records_with_higher_weight_come_first_more_often() {
    let record = |weight, port| SrvRecord { priority: 0, weight, host: String::new(), port };
    let first = |_| sort_srv_records(vec![record(1, 1), record(1000, 2), record(0, 3)])[0].port;
    assert!((0..100).map(first).filter(|port| *port == 2).count() > 50);
}
