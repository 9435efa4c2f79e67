//! One query to one name server: over UDP, and over TCP if the response is truncated.
use super::{SrvRecord, order::wildcard_address_for};
use simple_dns::{
    CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE,
    rdata::{OPT, RData},
};
use std::{
    hash::{BuildHasher as _, RandomState},
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UdpSocket},
};

/// The longest response over UDP, in bytes, as in Go.
const UDP_RESPONSE_BYTES_MAX: u16 = 1232;

/// The data of a DNS resource record.
#[derive(Clone, Debug)]
pub enum RecordData {
    Address(IpAddr),
    Name(String),
    Service(SrvRecord),
}

pub enum Response {
    Records(Vec<RecordData>),
    NoRecords,
    /// The server does not recurse, and only refers to other servers.
    Referral,
    Failed,
}

pub async fn exchange(
    server: SocketAddr,
    name: &Name<'_>,
    kind: TYPE,
    is_over_tcp: bool,
) -> io::Result<Response> {
    // The ID is random, so that other hosts cannot forge a response.
    let mut query = Packet::new_query(RandomState::new().hash_one(server) as u16);
    query.set_flags(PacketFlag::RECURSION_DESIRED);
    query.questions.push(Question::new(name.clone(), kind.into(), CLASS::IN.into(), false));
    *query.opt_mut() =
        Some(OPT { opt_codes: Vec::new(), udp_packet_size: UDP_RESPONSE_BYTES_MAX, version: 0 });
    let query = query.build_bytes_vec().map_err(io::Error::other)?;
    if !is_over_tcp && let Some(response) = query_over_udp(server, &query, kind).await? {
        return Ok(response);
    }
    query_over_tcp(server, &query, kind).await
}

/// Sends the query over UDP. Returns `None` if the response is truncated.
async fn query_over_udp(server: SocketAddr, query: &[u8], kind: TYPE) -> io::Result<Option<Response>> {
    let socket = UdpSocket::bind(wildcard_address_for(server)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut reply = vec![0; UDP_RESPONSE_BYTES_MAX.into()];
    loop {
        let length = socket.recv(&mut reply).await?;
        let message = &reply[..length];
        // A response truncated within a record does not parse, so check only the header's ID and TC bit.
        if message.get(..2) == query.get(..2) && message.get(2).is_some_and(|flags| flags & 2 != 0) {
            return Ok(None);
        }
        // Ignore datagrams that do not match the query: they may be forged, or late responses to an earlier query.
        if let Some(reply) = parse_matching_response(query, message) {
            return Ok(Some(classify_response(&reply, kind)));
        }
    }
}

/// Over TCP, each message is preceded by its length in two bytes.
async fn query_over_tcp(server: SocketAddr, query: &[u8], kind: TYPE) -> io::Result<Response> {
    let mut stream = TcpStream::connect(server).await?;
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), query].concat()).await?;
    let mut reply = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut reply).await?;
    let reply =
        parse_matching_response(query, &reply).ok_or_else(|| io::Error::other("invalid DNS response"))?;
    Ok(classify_response(&reply, kind))
}

/// Parses a message; `None` unless it responds to this query.
fn parse_matching_response<'a>(query: &[u8], message: &'a [u8]) -> Option<Packet<'a>> {
    let (query, reply) = (Packet::parse(query).ok()?, Packet::parse(message).ok()?);
    let (sent_question, echoed_question) = (query.questions.first()?, reply.questions.first()?);
    let is_same = reply.id() == query.id()
        && (sent_question.qtype, sent_question.qclass) == (echoed_question.qtype, echoed_question.qclass)
        && sent_question.qname.to_string().eq_ignore_ascii_case(&echoed_question.qname.to_string());
    (is_same && reply.has_flags(PacketFlag::RESPONSE)).then_some(reply)
}

/// Extracts the records of type `kind`, or classifies the failure. Owner names are ignored, because a recursive server
/// has already followed any CNAME.
fn classify_response(reply: &Packet<'_>, kind: TYPE) -> Response {
    let of_kind = reply.answers.iter().filter(|answer| answer.rdata.type_code() == kind);
    let records: Vec<RecordData> = of_kind.filter_map(|answer| record_data(&answer.rdata)).collect();
    let is_empty = reply.answers.is_empty() && reply.additional_records.is_empty() && reply.opt().is_none();
    let non_referral_flags = [PacketFlag::AUTHORITATIVE_ANSWER, PacketFlag::RECURSION_AVAILABLE];
    match reply.rcode() {
        RCODE::NoError if !records.is_empty() => Response::Records(records),
        RCODE::NoError if is_empty && !non_referral_flags.into_iter().any(|flag| reply.has_flags(flag)) => {
            Response::Referral
        }
        RCODE::NoError | RCODE::NameError => Response::NoRecords,
        _ => Response::Failed,
    }
}

/// Converts an A, AAAA, PTR or SRV record. `None` for other types, and for the SRV target `.` (service not offered).
fn record_data(record: &RData<'_>) -> Option<RecordData> {
    match record {
        RData::A(record) => Some(RecordData::Address(Ipv4Addr::from(record.address).into())),
        RData::AAAA(record) => Some(RecordData::Address(Ipv6Addr::from(record.address).into())),
        RData::PTR(record) => Some(RecordData::Name(record.0.to_string())),
        RData::SRV(srv) => {
            let host = srv.target.to_string();
            let record = SrvRecord { priority: srv.priority, weight: srv.weight, host, port: srv.port };
            (!record.host.is_empty()).then_some(RecordData::Service(record))
        }
        _ => None,
    }
}
