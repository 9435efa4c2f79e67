//! Clients recognize errors by message and code, so both must match etcd's. etcd's errors are listed in a data file,
//! which a rename in the Rust sources cannot change.
use detcd_core::ClientError;
use std::collections::BTreeMap;

const ETCD_ERRORS: &str = include_str!("../data/errors.txt");

/// Errors that etcd's clients generate themselves; no server sends them.
const CLIENT_SIDE_ERRORS: [&str; 2] =
    ["etcdserver: context deadline exceeded", "etcdserver: request canceled"];

/// etcd's gRPC status codes, keyed by error message.
fn codes_by_message() -> BTreeMap<&'static str, &'static str> {
    let lines = ETCD_ERRORS.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| line.split_once(' ').map(|(code, text)| (text.trim(), code)).unwrap()).collect()
}

#[test]
fn error_codes_and_messages_match_etcd() {
    let mut codes_by_message = codes_by_message();
    CLIENT_SIDE_ERRORS.iter().for_each(|text| assert!(codes_by_message.remove(text).is_some(), "{text}"));
    for error in ClientError::FIXED {
        assert_eq!(error.message(), error.text());
        let is_etcd_error = ["etcdserver: ", "auth: "].iter().any(|prefix| error.text().starts_with(prefix));
        if *error == ClientError::Throttled {
            // etcd's server sends this text with `Unknown`, but its clients define the error with this code.
            assert_eq!(error.text(), ClientError::TooManyRequests.text());
            assert_eq!(format!("{:?}", error.code()), "ResourceExhausted");
        } else if is_etcd_error {
            assert_eq!(
                codes_by_message.remove(error.text()),
                Some(&*format!("{:?}", error.code())),
                "{error:?}"
            );
        }
    }
    codes_by_message.retain(|_, code| *code != "-");
    assert_eq!(codes_by_message, BTreeMap::new(), "no error has these texts");
}
