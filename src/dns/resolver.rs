//! Looks up SRV records as Go's resolver does: with the servers and the search list of `/etc/resolv.conf`, over UDP, and over TCP if
//! the answer is long. Blocks its thread.
use super::resolv_conf::ResolvConf;
use detcd_runtime_tokio::tls::go_text;
use simple_dns::{
    CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE,
    rdata::{OPT, RData},
};
use std::{
    hash::{BuildHasher as _, RandomState},
    io::{self, Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket},
    sync::atomic::{AtomicUsize, Ordering},
    time::Instant,
};

/// The longest answer over UDP, in bytes, as in Go.
const UDP_MAX: u16 = 1232;

/// A host that offers a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub priority: u16,
    pub weight: u16,
    /// The target's host name, without the final dot.
    pub host: String,
    pub port: u16,
}

pub struct Resolver {
    conf: ResolvConf,
    /// The number of lookups so far, which picks the first server if the servers rotate.
    turn: AtomicUsize,
}

enum Answer {
    Records(Vec<Record>),
    NoRecords,
    /// The server only names others, which it does not ask.
    Referral,
    Failed,
    /// The answer is too long for UDP.
    Truncated,
}

impl Resolver {
    pub fn of_system() -> Resolver {
        Resolver::new(ResolvConf::of_system())
    }

    pub fn new(conf: ResolvConf) -> Resolver {
        Resolver { conf, turn: AtomicUsize::new(0) }
    }

    /// The SRV records of a name, in the order in which clients should try the hosts. Errors have Go's texts.
    pub fn services(&self, name: &str) -> Result<Vec<Record>, String> {
        let mut why = format!("lookup {name}: no such host");
        for candidate in self.candidates(name) {
            let Ok(question) = Name::new(&candidate) else { continue };
            match self.ask_servers(&question) {
                Ok(records) => return Ok(by_preference(records)),
                Err((server, error)) => why = format!("lookup {name} on {server}: {error}"),
            }
        }
        Err(why)
    }

    /// The full names for which `name` may stand.
    fn candidates(&self, name: &str) -> Vec<String> {
        let mut names: Vec<String> = match name.ends_with('.') {
            true => Vec::new(),
            false => self.conf.search.iter().map(|domain| format!("{name}.{domain}")).collect(),
        };
        let is_long = name.matches('.').count() >= self.conf.dots;
        names.insert(if is_long { 0 } else { names.len() }, name.to_string());
        names
    }

    /// Asks one server after the other. An error comes with the server that caused it.
    fn ask_servers(&self, name: &Name<'_>) -> Result<Vec<Record>, (SocketAddr, String)> {
        let ResolvConf { servers, attempts, rotates, .. } = &self.conf;
        let first = if *rotates { self.turn.fetch_add(1, Ordering::Relaxed) % servers.len() } else { 0 };
        let mut last = None;
        for server in servers.iter().cycle().skip(first).take(servers.len() * attempts) {
            let error = match self.ask(*server, name) {
                Ok(Answer::Records(records)) => return Ok(records),
                Ok(Answer::NoRecords) => return Err((*server, "no such host".to_string())),
                Ok(Answer::Referral) => "lame referral".to_string(),
                Ok(Answer::Failed | Answer::Truncated) => "server misbehaving".to_string(),
                Err(error) => match error.kind() {
                    io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => "i/o timeout".to_string(),
                    _ => go_text(&error),
                },
            };
            last = Some((*server, error));
        }
        Err(last.expect("there is a server and an attempt"))
    }

    fn ask(&self, server: SocketAddr, name: &Name<'_>) -> io::Result<Answer> {
        // The ID is random, so that other hosts cannot forge an answer.
        let id = RandomState::new().hash_one(server) as u16;
        let mut query = Packet::new_query(id);
        query.set_flags(PacketFlag::RECURSION_DESIRED);
        query.questions.push(Question::new(name.clone(), TYPE::SRV.into(), CLASS::IN.into(), false));
        *query.opt_mut() = Some(OPT { opt_codes: Vec::new(), udp_packet_size: UDP_MAX, version: 0 });
        let query = query.build_bytes_vec().map_err(io::Error::other)?;
        if self.conf.is_over_tcp {
            return self.ask_over_tcp(server, &query);
        }
        match self.ask_over_udp(server, &query)? {
            Answer::Truncated => self.ask_over_tcp(server, &query),
            answer => Ok(answer),
        }
    }

    fn ask_over_udp(&self, server: SocketAddr, query: &[u8]) -> io::Result<Answer> {
        let end = Instant::now() + self.conf.timeout;
        let own: IpAddr = match server {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let socket = UdpSocket::bind((own, 0))?;
        socket.connect(server)?;
        socket.send(query)?;
        let mut reply = [0; UDP_MAX as usize];
        loop {
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(io::ErrorKind::TimedOut.into());
            }
            socket.set_read_timeout(Some(left))?;
            let length = socket.recv(&mut reply)?;
            // Anything else may be the answer to an earlier query.
            if let Some(reply) = answer_to(query, &reply[..length]) {
                return Ok(match reply.has_flags(PacketFlag::TRUNCATION) {
                    true => Answer::Truncated,
                    false => read(&reply),
                });
            }
        }
    }

    /// Over TCP, each message is preceded by its length in two bytes.
    fn ask_over_tcp(&self, server: SocketAddr, query: &[u8]) -> io::Result<Answer> {
        let mut stream = TcpStream::connect_timeout(&server, self.conf.timeout)?;
        stream.set_read_timeout(Some(self.conf.timeout))?;
        stream.set_write_timeout(Some(self.conf.timeout))?;
        let length = u16::try_from(query.len()).map_err(io::Error::other)?;
        stream.write_all(&[&length.to_be_bytes(), query].concat())?;
        let mut length = [0; 2];
        stream.read_exact(&mut length)?;
        let mut reply = vec![0; u16::from_be_bytes(length).into()];
        stream.read_exact(&mut reply)?;
        // A truncated answer is used as it is: there is no better one.
        let reply = answer_to(query, &reply).ok_or_else(|| io::Error::other("invalid DNS response"))?;
        Ok(read(&reply))
    }
}

/// Parses a message; `None` unless it answers this query.
fn answer_to<'a>(query: &[u8], message: &'a [u8]) -> Option<Packet<'a>> {
    let (query, reply) = (Packet::parse(query).ok()?, Packet::parse(message).ok()?);
    let (asked, answered) = (query.questions.first()?, reply.questions.first()?);
    let is_same = reply.id() == query.id()
        && (asked.qtype, asked.qclass) == (answered.qtype, answered.qclass)
        && asked.qname.to_string().eq_ignore_ascii_case(&answered.qname.to_string());
    (is_same && reply.has_flags(PacketFlag::RESPONSE)).then_some(reply)
}

fn read(reply: &Packet<'_>) -> Answer {
    let records: Vec<Record> = reply.answers.iter().filter_map(|answer| record(&answer.rdata)).collect();
    let is_silent = reply.answers.is_empty() && reply.additional_records.is_empty() && reply.opt().is_none();
    let knows = [PacketFlag::AUTHORITATIVE_ANSWER, PacketFlag::RECURSION_AVAILABLE];
    match reply.rcode() {
        RCODE::NoError if !records.is_empty() => Answer::Records(records),
        RCODE::NoError if is_silent && !knows.into_iter().any(|flag| reply.has_flags(flag)) => {
            Answer::Referral
        }
        RCODE::NoError | RCODE::NameError => Answer::NoRecords,
        _ => Answer::Failed,
    }
}

/// Converts an SRV record; `None` for other data, and for a service that the domain does not offer.
fn record(data: &RData<'_>) -> Option<Record> {
    let RData::SRV(srv) = data else { return None };
    let host = srv.target.to_string();
    let record = Record { priority: srv.priority, weight: srv.weight, host, port: srv.port };
    (!record.host.is_empty()).then_some(record)
}

/// Sorts by priority. Among equals, the chance of an earlier place grows with the weight (RFC 2782).
fn by_preference(records: Vec<Record>) -> Vec<Record> {
    let random = RandomState::new();
    let rank = |at: usize, record: &Record| {
        let chance = (random.hash_one(at) as f64 + 1.0) / (u64::MAX as f64 + 2.0);
        -chance.ln() / (f64::from(record.weight) + 0.01)
    };
    let mut ranked: Vec<(f64, Record)> =
        records.into_iter().enumerate().map(|(at, record)| (rank(at, &record), record)).collect();
    ranked.sort_by(|(one, first), (other, second)| {
        first.priority.cmp(&second.priority).then(one.total_cmp(other))
    });
    ranked.into_iter().map(|(_, record)| record).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::mock::NameServer;

    fn at(servers: &[&NameServer], options: &str) -> Resolver {
        let conf = ResolvConf::parse(options, "");
        Resolver::new(ResolvConf { servers: servers.iter().map(|server| server.address).collect(), ..conf })
    }

    #[test]
    fn short_names_can_belong_to_a_domain() {
        let resolver = at(&[], "search a.example b.example\noptions ndots:3");
        assert_eq!(resolver.candidates("x.y"), ["x.y.a.example", "x.y.b.example", "x.y"]);
        assert_eq!(resolver.candidates("w.x.y.z"), ["w.x.y.z", "w.x.y.z.a.example", "w.x.y.z.b.example"]);
        assert_eq!(resolver.candidates("x."), ["x."]);
    }

    #[test]
    fn a_server_that_only_names_others_is_passed_over() {
        let name = "_s._tcp.a.example";
        let [referring, knowing] = [&[][..], &[(0, "a", 1)]].map(|hosts| NameServer::start(&[(name, hosts)]));
        assert_eq!(at(&[&referring, &knowing], "").services(name).unwrap()[0].host, "a");
        let why = format!("lookup {name} on {}: lame referral", referring.address);
        assert_eq!(at(&[&referring], "").services(name), Err(why));
    }

    #[test]
    fn lookups_can_avoid_udp_and_take_turns() {
        let name = "_s._tcp.a.example";
        let servers = ["a", "b"].map(|host| NameServer::start(&[(name, &[(0, host, 1)])]));
        let resolver = at(&servers.each_ref(), "options use-vc rotate");
        let hosts = [(); 3].map(|()| resolver.services(name).unwrap().remove(0).host);
        assert_eq!(hosts, ["a", "b", "a"]);
        assert_eq!(servers.map(|server| server.count_over_udp()), [0, 0]);
    }

    #[test]
    fn hosts_are_sorted_by_priority() {
        let server = NameServer::start(&[("_s._tcp.a.example", &[(2, "c", 3), (0, "a", 1), (1, "b", 2)])]);
        let hosts = |name: &str| {
            let records = server.resolver().services(name)?;
            Ok(records.iter().map(|record| format!("{}:{}", record.host, record.port)).collect::<Vec<_>>())
        };
        assert_eq!(hosts("_s._tcp.a.example").unwrap(), ["a:1", "b:2", "c:3"]);
        let why: String = hosts("_t._tcp.a.example").unwrap_err();
        assert_eq!(why, format!("lookup _t._tcp.a.example on {}: no such host", server.address));
    }

    #[test]
    fn a_long_answer_comes_over_tcp() {
        let many: Vec<(u16, &str, u16)> = (0..100).map(|port| (0, "a-host-with-a-long-name", port)).collect();
        let server = NameServer::start(&[("_s._tcp.a.example", &many)]);
        assert_eq!(server.resolver().services("_s._tcp.a.example").unwrap().len(), 100);
    }

    #[test]
    fn heavy_hosts_are_more_often_first() {
        let record = |weight, port| Record { priority: 0, weight, host: String::new(), port };
        let first = |_| by_preference(vec![record(1, 1), record(1000, 2), record(0, 3)])[0].port;
        assert!((0..100).map(first).filter(|port| *port == 2).count() > 50);
    }
}
