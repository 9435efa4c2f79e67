use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::time::Duration;

use clap::{CommandFactory as _, FromArgMatches as _, Parser};

use super::*;
use crate::cli::follow_cobra;

#[derive(Parser)]
struct Bare {
    #[command(flatten)]
    globals: GlobalArgs,
}

/// Combines a command line with an environment; both are separated by blanks.
fn resolve(flags: &str, environment: &str) -> Result<Options, Exit> {
    let words = std::iter::once("test").chain(flags.split_whitespace());
    let matches = follow_cobra(Bare::command()).try_get_matches_from(words).unwrap();
    let variables: Vec<(&str, &str)> =
        environment.split_whitespace().map(|pair| pair.split_once('=').unwrap()).collect();
    let lookup = |name: &str| {
        variables.iter().find(|(variable, _)| *variable == name).map(|(_, value)| OsString::from(value))
    };
    Bare::from_arg_matches(&matches).unwrap().globals.resolve(&lookup)
}

fn error(flags: &str, environment: &str) -> (u8, String) {
    let exit = resolve(flags, environment).unwrap_err();
    (exit.code, exit.message.unwrap())
}

#[test]
fn the_defaults_are_etcdctls() {
    let Options { settings, printer, .. } = resolve("", "").unwrap();
    assert_eq!(settings.endpoints, ["127.0.0.1:2379"]);
    assert_eq!(printer.format, Format::Simple);
    assert!(!printer.hex);
    assert_eq!(settings.dial_timeout, Duration::from_secs(2));
    assert_eq!(settings.command_timeout, Duration::from_secs(5));
    assert_eq!((settings.request_limit, settings.response_limit), (2 << 20, i32::MAX as usize));
    assert_eq!(settings.identity, Identity::Anonymous);
}

#[test]
fn endpoints_can_be_lists_and_repeated_flags() {
    let endpoints = |flags, environment| resolve(flags, environment).unwrap().settings.endpoints;
    assert_eq!(endpoints("--endpoints a:1,b:2 --endpoints=c:3", ""), ["a:1", "b:2", "c:3"]);
    assert_eq!(endpoints("", "ETCDCTL_ENDPOINTS=a:1,b:2"), ["a:1", "b:2"]);
    assert_eq!(endpoints("--endpoints=,a:1,,b:2,", ""), ["a:1", "b:2"]);
    assert_eq!(endpoints("", "ETCDCTL_ENDPOINTS=\"a:1,b:2\""), ["a:1", "b:2"]);
    for none in ["--endpoints=", "--endpoints=,"] {
        assert_eq!(error(none, "").0, 2);
    }
}

#[test]
fn variables_replace_missing_flags_and_conflict_with_given_ones() {
    let Options { settings, printer, cluster, .. } =
        resolve("--hex", "ETCDCTL_WRITE_OUT=json ETCDCTL_COMMAND_TIMEOUT=1m ETCDCTL_CLUSTER=true").unwrap();
    assert_eq!((printer.format, printer.hex), (Format::Json, true));
    assert_eq!(settings.command_timeout, Duration::from_secs(60));
    assert_eq!(cluster, Some(true));
    let ignored = resolve("", "ETCDCTL_COMMAND_TIMEOUT=soon ETCDCTL_HEX=yes").unwrap();
    assert_eq!((ignored.settings.command_timeout, ignored.printer.hex), (Duration::from_secs(5), false));
    let (code, text) = error("-w json", "ETCDCTL_WRITE_OUT=json");
    assert_eq!(code, 1);
    assert!(text.contains("ETCDCTL_WRITE_OUT"), "{text}");
}

#[test]
fn invalid_utf_8_in_the_endpoints_is_an_error() {
    let lookup = |name: &str| (name == "ETCDCTL_ENDPOINTS").then(|| OsString::from_vec(vec![b'a', 0xff]));
    let exit = GlobalArgs::default().resolve(&lookup).unwrap_err();
    assert_eq!(exit.message.unwrap(), "Error: ETCDCTL_ENDPOINTS is not valid UTF-8");
}

#[test]
fn a_user_needs_a_password() {
    let identity = |flags, environment| resolve(flags, environment).unwrap().settings.identity;
    let root = |password: &str| Identity::User { name: "root".to_owned(), password: password.to_owned() };
    assert_eq!(identity("--user root:a:b", ""), root("a:b"));
    assert_eq!(identity("--user root --password pw", ""), root("pw"));
    assert_eq!(identity("", "ETCDCTL_USER=root:pw"), root("pw"));
    assert_eq!(identity("--user root --auth-jwt-token t", ""), Identity::Token("t".to_owned()));
    assert_eq!(identity("--user root:", ""), Identity::Anonymous);
}

#[test]
fn unsupported_formats_and_empty_files_are_errors() {
    assert_eq!(error("-w yaml", ""), (4, "Error: unsupported output format".to_owned()));
    assert_eq!(error("--cert=", ""), (128, "Error: empty string is passed to --cert option".to_owned()));
}

#[test]
fn endpoints_of_a_domain_can_be_restricted_to_tls() {
    let found = |accepts_insecure, list: &[&str]| {
        let (name, service_name) = ("a.example".to_owned(), "s".to_owned());
        let domain = Domain { name, service_name, accepts_insecure };
        domain.endpoints(|name, service_name| {
            assert_eq!((name, service_name), ("a.example", "s"));
            Ok(list.iter().map(ToString::to_string).collect())
        })
    };
    let both = ["https://m1:1", "http://m2:1"];
    assert_eq!(found(true, &both).unwrap(), both);
    assert_eq!(found(false, &both).unwrap(), both[..1]);
    // Without a domain, no record is looked up.
    let settings = resolve("--insecure-discovery=false --discovery-srv-name=s", "").unwrap().settings;
    assert_eq!(settings.endpoints, ["127.0.0.1:2379"]);
}

#[test]
fn flags_and_variables_ask_for_tls() {
    let has_tls = |flags, environment| resolve(flags, environment).unwrap().settings.tls.is_some();
    assert!(!has_tls("", ""));
    assert!(!has_tls("--insecure-transport --insecure-skip-tls-verify=false", ""));
    assert!(has_tls("--insecure-skip-tls-verify", ""));
    assert!(has_tls("--insecure-skip-tls-verify --insecure-transport=false", ""));
    assert!(has_tls("", "ETCDCTL_INSECURE_SKIP_TLS_VERIFY=true"));
}

#[test]
fn unusable_tls_files_are_errors() {
    let missing = "open /none/ca.pem: no such file or directory";
    assert_eq!(error("--cacert /none/ca.pem", ""), (128, format!("Error: {missing}")));
    assert_eq!(error("", "ETCDCTL_CACERT=/none/ca.pem"), (128, format!("Error: {missing}")));
    let alone = "KeyFile and CertFile must both be present[key: , cert: a.pem]";
    assert_eq!(error("--cert a.pem", ""), (128, format!("Error: {alone}")));
    assert_eq!(error("--cacert a.pem", "ETCDCTL_CACERT=b.pem").0, 1);
}
