//! Formats TLS errors with Go's messages, which etcd's tests and scripts match on.
use rustls::{AlertDescription, Error};
use std::io;

/// Go's error message for a failed TLS handshake or connection.
pub fn go_error_message(error: &io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(error) => rustls_error_message(error),
        None if error.kind() == io::ErrorKind::UnexpectedEof => "EOF".to_string(),
        // An error from the verifier already says why the certificate was rejected.
        None if error.get_ref().is_some() => error.to_string(),
        None => crate::transport::socket::go_error_message(error),
    }
}

fn rustls_error_message(error: &Error) -> String {
    match error {
        Error::AlertReceived(alert) => format!("remote error: tls: {}", alert_message(*alert)),
        Error::InvalidMessage(_) => "tls: first record does not look like a TLS handshake".to_string(),
        Error::NoCertificatesPresented => "tls: client didn't provide a certificate".to_string(),
        Error::PeerIncompatible(_) => format!("tls: {error}"),
        other => other.to_string(),
    }
}

fn alert_message(alert: AlertDescription) -> String {
    let message = match alert {
        AlertDescription::CloseNotify => "close notify",
        AlertDescription::UnexpectedMessage => "unexpected message",
        AlertDescription::BadRecordMac => "bad record MAC",
        AlertDescription::HandshakeFailure => "handshake failure",
        AlertDescription::BadCertificate => "bad certificate",
        AlertDescription::UnsupportedCertificate => "unsupported certificate",
        AlertDescription::CertificateRevoked => "revoked certificate",
        AlertDescription::CertificateExpired => "expired certificate",
        AlertDescription::CertificateUnknown => "unknown certificate",
        AlertDescription::IllegalParameter => "illegal parameter",
        AlertDescription::UnknownCA => "unknown certificate authority",
        AlertDescription::AccessDenied => "access denied",
        AlertDescription::DecodeError => "error decoding message",
        AlertDescription::DecryptError => "error decrypting message",
        AlertDescription::ProtocolVersion => "protocol version not supported",
        AlertDescription::InsufficientSecurity => "insufficient security level",
        AlertDescription::InternalError => "internal error",
        AlertDescription::CertificateRequired => "certificate required",
        AlertDescription::NoApplicationProtocol => "no application protocol",
        other => return format!("alert({})", u8::from(other)),
    };
    message.to_string()
}
