//! Formats and prints replies. The formats match etcdctl's output byte for byte, since other programs parse it.

mod auth;
mod fields;
mod json;
mod object;
mod protobuf;
mod rows;
mod simple;
mod summary;
mod table;

#[cfg(test)]
mod tests;

use std::time::Duration;

use detcd_proto::etcdserverpb as pb;

pub use auth::AuthReply;
pub use rows::Rows;
pub use summary::Summary;
pub use table::draw;

use crate::cli::{Exit, write_err, write_out};
use crate::client::WatchReply;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Simple,
    Json,
    Fields,
    Table,
    Protobuf,
}

impl Format {
    pub fn parse(name: &str) -> Result<Format, Exit> {
        Ok(match name {
            "simple" => Format::Simple,
            "json" => Format::Json,
            "fields" => Format::Fields,
            "table" => Format::Table,
            "protobuf" => Format::Protobuf,
            _ => return Err(Exit::bad_feature("unsupported output format")),
        })
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Reply<'a> {
    Put(&'a pb::PutResponse),
    Get(&'a pb::RangeResponse),
    Del(&'a pb::DeleteRangeResponse),
    Txn(&'a pb::TxnResponse),
    Watch(&'a WatchReply),
    Grant(&'a pb::LeaseGrantResponse),
    Revoke {
        id: i64,
        response: &'a pb::LeaseRevokeResponse,
    },
    KeepAlive(&'a pb::LeaseKeepAliveResponse),
    TimeToLive {
        response: &'a pb::LeaseTimeToLiveResponse,
        with_keys: bool,
    },
    Leases(&'a pb::LeaseLeasesResponse),
    MemberList(&'a pb::MemberListResponse),
    MemberAdd(&'a pb::MemberAddResponse),
    /// Remove, update and promote have responses of the same shape.
    MemberChange {
        change: MemberChange,
        id: u64,
        response: &'a pb::MemberListResponse,
    },
    Alarm(&'a pb::AlarmResponse),
    Auth(AuthReply<'a>),
    Health(&'a [Health]),
    Status(&'a [(String, pb::StatusResponse)]),
    HashKv(&'a [(String, pb::HashKvResponse)]),
    MoveLeader {
        leader: u64,
        target: u64,
        response: &'a pb::MoveLeaderResponse,
    },
    /// `action`: the subcommand's name.
    Downgrade {
        action: &'a str,
        response: &'a pb::DowngradeResponse,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    Removed,
    Updated,
    Promoted,
}

/// The health of one endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    pub endpoint: String,
    /// `None` if the endpoint is invalid.
    pub took: Option<Duration>,
    /// Empty if the endpoint is healthy.
    pub error: String,
}

impl Health {
    pub fn is_healthy(&self) -> bool {
        self.error.is_empty()
    }
}

/// Output for the two standard streams.
#[derive(Debug, Default, PartialEq, Eq)]
struct Text {
    out: Vec<u8>,
    err: Vec<u8>,
}

/// The reply does not exist in this format.
#[derive(Debug, PartialEq, Eq)]
struct Unsupported(&'static str);

#[derive(Clone, Copy, Debug)]
pub struct Printer {
    pub format: Format,
    pub hex: bool,
    /// Print values without keys; applies to the simple format.
    pub value_only: bool,
}

impl Printer {
    pub fn print(&self, reply: Reply<'_>) -> Result<(), Exit> {
        let text = self.render(reply).map_err(|Unsupported(what)| Exit::bad_feature(what))?;
        write_err(&text.err);
        write_out(&text.out)
    }

    fn render(&self, reply: Reply<'_>) -> Result<Text, Unsupported> {
        let plain = |out| Text { out, err: Vec::new() };
        match self.format {
            Format::Simple => Ok(simple::render(reply, self.hex, self.value_only)),
            Format::Json => Ok(plain(json::render(reply, self.hex))),
            Format::Fields => fields::render(reply, self.hex).map(plain),
            Format::Table => table::render(reply).map(plain),
            Format::Protobuf => protobuf::render(reply).map(plain),
        }
    }
}
