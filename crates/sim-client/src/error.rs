//! The errors of etcd-client.
use std::{fmt, str::Utf8Error};

pub type Result<T> = std::result::Result<T, Error>;

/// The variants of etcd-client's error. Members and the simulated network cause [`Error::GRpcStatus`], with the codes
/// and texts that etcd and tonic give.
#[derive(Debug)]
pub enum Error {
    InvalidArgs(String),
    InvalidUri(http::uri::InvalidUri),
    IoError(std::io::Error),
    /// Does not occur in a simulation.
    TransportError(tonic::transport::Error),
    GRpcStatus(tonic::Status),
    WatchError(String),
    Utf8Error(Utf8Error),
    LeaseKeepAliveError(String),
    ElectError(String),
    InvalidMetadataValue(tonic::metadata::errors::InvalidMetadataValue),
    EndpointError(String),
    EndpointsNotManaged,
    Internal(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::InvalidArgs(why) => write!(f, "invalid arguments: {why}"),
            Error::InvalidUri(why) => write!(f, "invalid uri: {why}"),
            Error::IoError(why) => write!(f, "io error: {why}"),
            Error::TransportError(why) => write!(f, "transport error: {why}"),
            Error::GRpcStatus(status) => write!(f, "grpc request error: {status}"),
            Error::WatchError(why) => write!(f, "watch error: {why}"),
            Error::Utf8Error(why) => write!(f, "utf8 error: {why}"),
            Error::LeaseKeepAliveError(why) => write!(f, "lease keep alive error: {why}"),
            Error::ElectError(why) => write!(f, "election error: {why}"),
            Error::InvalidMetadataValue(why) => write!(f, "invalid metadata value: {why}"),
            Error::EndpointError(why) => write!(f, "endpoint error: {why}"),
            Error::EndpointsNotManaged => f.write_str("endpoints not managed by this client"),
            Error::Internal(why) => write!(f, "internal error: {why}"),
        }
    }
}

impl std::error::Error for Error {}

/// One conversion for each error that `?` may meet.
macro_rules! from {
    ($($source:ty => $variant:ident,)*) => {$(
        impl From<$source> for Error {
            fn from(error: $source) -> Error {
                Error::$variant(error)
            }
        }
    )*};
}

from! {
    http::uri::InvalidUri => InvalidUri,
    std::io::Error => IoError,
    tonic::transport::Error => TransportError,
    tonic::Status => GRpcStatus,
    Utf8Error => Utf8Error,
    tonic::metadata::errors::InvalidMetadataValue => InvalidMetadataValue,
}
