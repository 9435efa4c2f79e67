//! Clients recognize errors by message and code, so both must match etcd's. etcd's errors are listed in a data file,
//! which a rename in the Rust sources cannot change.
use detcd_core::ClientError;
use std::collections::BTreeMap;

const ERRORS: &str = include_str!("../data/errors.txt");

/// Errors that etcd's clients generate themselves; no server sends them.
const OF_CLIENTS: [&str; 2] = ["etcdserver: context deadline exceeded", "etcdserver: request canceled"];

/// etcd's gRPC status codes, keyed by error message.
fn listed() -> BTreeMap<&'static str, &'static str> {
    let lines = ERRORS.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| line.split_once(' ').map(|(code, text)| (text.trim(), code)).unwrap()).collect()
}

#[test]
fn errors_have_etcds_codes_and_texts() {
    let mut listed = listed();
    OF_CLIENTS.iter().for_each(|text| assert!(listed.remove(text).is_some(), "{text}"));
    for error in ClientError::FIXED {
        assert_eq!(error.message(), error.text());
        let is_etcds = ["etcdserver: ", "auth: "].iter().any(|prefix| error.text().starts_with(prefix));
        if is_etcds {
            assert_eq!(listed.remove(error.text()), Some(&*format!("{:?}", error.code())), "{error:?}");
        }
    }
    listed.retain(|_, code| *code != "-");
    assert_eq!(listed, BTreeMap::new(), "no error has these texts");
}
