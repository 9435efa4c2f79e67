//! A name server on loopback for tests.
#![allow(dead_code, reason = "two crates include this file, and each uses a part")]
use super::{LookupSources, ResolvConf, Resolver};
use simple_dns::{
    CLASS, Name, Packet, PacketFlag, RCODE, ResourceRecord,
    rdata::{A, AAAA, PTR, RData, SRV},
};
use std::{
    collections::BTreeMap,
    io::{Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

/// The priority, host and port of an SRV record.
pub type SrvTarget<'a> = (u16, &'a str, u16);

/// A mock name server that runs until the process exits.
pub struct NameServer {
    pub address: SocketAddr,
    udp_queries: Arc<AtomicUsize>,
    zone: Arc<Mutex<Zone>>,
}

type Zone = BTreeMap<String, ZoneEntry>;

#[derive(Clone)]
pub enum ZoneEntry {
    /// The name's records. An empty list produces a referral.
    Records(Vec<RData<'static>>),
    NoResponse,
    Failure,
}

pub fn addresses(texts: &[&str]) -> ZoneEntry {
    let record = |text: &&str| match text.parse().unwrap() {
        IpAddr::V4(address) => RData::A(A::from(address)),
        IpAddr::V6(address) => RData::AAAA(AAAA::from(address)),
    };
    ZoneEntry::Records(texts.iter().map(record).collect())
}

pub fn ptr_record(name: &str) -> ZoneEntry {
    ZoneEntry::Records(vec![RData::PTR(PTR(Name::new(name).unwrap().into_owned()))])
}

impl NameServer {
    /// Starts a server with these SRV records, by name. A name with an empty list gets a referral.
    pub fn start(zone: &[(&str, &[SrvTarget<'_>])]) -> NameServer {
        let record = |&(priority, host, port): &SrvTarget<'_>| {
            RData::SRV(SRV { priority, weight: 0, port, target: Name::new(host).unwrap().into_owned() })
        };
        let entries = zone
            .iter()
            .map(|(name, hosts)| (name.to_string(), ZoneEntry::Records(hosts.iter().map(record).collect())));
        let zone = Arc::new(Mutex::new(entries.collect::<Zone>()));
        // UDP and TCP need the same port.
        let (udp, tcp) = loop {
            let udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()) {
                break (udp, tcp);
            }
        };
        let address = udp.local_addr().unwrap();
        let (for_udp, for_tcp) = (zone.clone(), zone.clone());
        let udp_queries = Arc::<AtomicUsize>::default();
        let count = udp_queries.clone();
        thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((length, client)) = udp.recv_from(&mut query) {
                count.fetch_add(1, Ordering::Relaxed);
                if let Some(response) = respond(&for_udp.lock().unwrap(), &query[..length], 1232) {
                    udp.send_to(&response, client).unwrap();
                }
            }
        });
        thread::spawn(move || {
            while let Ok((mut stream, _)) = tcp.accept() {
                let mut length = [0; 2];
                stream.read_exact(&mut length).unwrap();
                let mut query = vec![0; u16::from_be_bytes(length).into()];
                stream.read_exact(&mut query).unwrap();
                let response = respond(&for_tcp.lock().unwrap(), &query, usize::from(u16::MAX)).unwrap();
                stream.write_all(&(response.len() as u16).to_be_bytes()).unwrap();
                stream.write_all(&response).unwrap();
            }
        });
        NameServer { address, udp_queries, zone }
    }

    pub fn set(&self, name: &str, entry: ZoneEntry) {
        self.zone.lock().unwrap().insert(name.to_string(), entry);
    }

    /// A resolver that queries only this server.
    pub fn resolver(&self) -> Resolver {
        let conf = ResolvConf { servers: vec![self.address], ..ResolvConf::parse("", "") };
        Resolver::new(move || LookupSources::new(conf.clone(), "", ""))
    }

    /// The number of queries that came over UDP.
    pub fn udp_query_count(&self) -> usize {
        self.udp_queries.load(Ordering::Relaxed)
    }
}

fn respond(zone: &Zone, query: &[u8], length_max: usize) -> Option<Vec<u8>> {
    let query = Packet::parse(query).unwrap();
    let mut reply = Packet::new_reply(query.id());
    reply.questions = query.questions.clone();
    let name = query.questions[0].qname.to_string();
    match zone.get(&name) {
        None => *reply.rcode_mut() = RCODE::NameError,
        Some(ZoneEntry::NoResponse) => return None,
        Some(ZoneEntry::Failure) => *reply.rcode_mut() = RCODE::ServerFailure,
        Some(ZoneEntry::Records(records)) => {
            if !records.is_empty() {
                reply.set_flags(PacketFlag::RECURSION_AVAILABLE);
            }
            let matching =
                records.iter().filter(|record| query.questions[0].qtype == record.type_code().into());
            let owner = Name::new(&name).unwrap();
            reply.answers.extend(
                matching.map(|record| ResourceRecord::new(owner.clone(), CLASS::IN, 0, record.clone())),
            );
        }
    }
    let bytes = reply.build_bytes_vec_compressed().unwrap();
    if bytes.len() <= length_max {
        return Some(bytes);
    }
    reply.answers.clear();
    reply.set_flags(PacketFlag::TRUNCATION);
    reply.build_bytes_vec().ok()
}
