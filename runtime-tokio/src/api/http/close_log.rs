//! Logs the client connections that the server closed for a limit or a protocol error. The client sees only a GOAWAY.
use std::net::SocketAddr;

pub fn log(client: Option<SocketAddr>, reason: &str) {
    let remote = client.map(|address| address.to_string());
    crate::warn_throttled!("remote-addr" = remote, reason, "closed a client connection");
}

/// Logs a GOAWAY frame that h2 sends, unless it is a graceful shutdown. Only the frame's payload names the exceeded
/// limit; h2's error does not.
pub fn log_goaway(client: Option<SocketAddr>, payload: &[u8]) {
    let Some((&[_, _, _, _, code @ ..], text)) = payload.split_first_chunk::<8>() else { return };
    match (u32::from_be_bytes(code), text) {
        (0, _) => {}
        (code, []) => log(client, &format!("HTTP/2 error code {code}")),
        (_, text) => log(client, &String::from_utf8_lossy(text)),
    }
}

/// Logs the error that ended an HTTP/1 connection, if a limit caused it.
pub fn log_error(client: Option<SocketAddr>, error: &hyper::Error) {
    if error.is_parse_too_large() {
        log(client, &error.to_string());
    }
}
