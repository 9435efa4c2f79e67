//! A name server on loopback for tests.
use super::{resolv_conf::ResolvConf, resolver::Resolver};
use simple_dns::{
    CLASS, Name, Packet, PacketFlag, RCODE, ResourceRecord,
    rdata::{RData, SRV},
};
use std::{
    collections::BTreeMap,
    io::{Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

/// Priority, host and port.
pub type Host<'a> = (u16, &'a str, u16);

/// A name server that runs until the process ends.
pub struct NameServer {
    pub address: SocketAddr,
    over_udp: Arc<AtomicUsize>,
}

type Zone = BTreeMap<String, Vec<(u16, String, u16)>>;

impl NameServer {
    /// Answers with these SRV records, by name. Refers to other servers for a name without any.
    pub fn start(zone: &[(&str, &[Host<'_>])]) -> NameServer {
        let owned = |hosts: &[Host<'_>]| {
            hosts.iter().map(|(priority, host, port)| (*priority, host.to_string(), *port)).collect()
        };
        let zone: Zone = zone.iter().map(|(name, hosts)| (name.to_string(), owned(hosts))).collect();
        // UDP and TCP need the same port.
        let (udp, tcp) = loop {
            let udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()) {
                break (udp, tcp);
            }
        };
        let address = udp.local_addr().unwrap();
        let for_tcp = zone.clone();
        let over_udp = Arc::<AtomicUsize>::default();
        let count = over_udp.clone();
        thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((length, client)) = udp.recv_from(&mut query) {
                count.fetch_add(1, Ordering::Relaxed);
                udp.send_to(&answer(&zone, &query[..length], 1232), client).unwrap();
            }
        });
        thread::spawn(move || {
            while let Ok((mut stream, _)) = tcp.accept() {
                let mut length = [0; 2];
                stream.read_exact(&mut length).unwrap();
                let mut query = vec![0; u16::from_be_bytes(length).into()];
                stream.read_exact(&mut query).unwrap();
                let answer = answer(&for_tcp, &query, usize::from(u16::MAX));
                stream.write_all(&(answer.len() as u16).to_be_bytes()).unwrap();
                stream.write_all(&answer).unwrap();
            }
        });
        NameServer { address, over_udp }
    }

    /// A resolver that asks only this server.
    pub fn resolver(&self) -> Resolver {
        Resolver::new(ResolvConf { servers: vec![self.address], ..ResolvConf::parse("", "") })
    }

    /// The number of queries that came over UDP.
    pub fn count_over_udp(&self) -> usize {
        self.over_udp.load(Ordering::Relaxed)
    }
}

fn answer(zone: &Zone, query: &[u8], length_max: usize) -> Vec<u8> {
    let query = Packet::parse(query).unwrap();
    let mut reply = Packet::new_reply(query.id());
    reply.questions = query.questions.clone();
    let name = query.questions[0].qname.to_string();
    match zone.get(&name) {
        None => *reply.rcode_mut() = RCODE::NameError,
        Some(hosts) => reply.answers.extend(hosts.iter().map(|(priority, host, port)| {
            let target = Name::new(host).unwrap();
            let srv = SRV { priority: *priority, weight: 0, port: *port, target };
            ResourceRecord::new(Name::new(&name).unwrap(), CLASS::IN, 0, RData::SRV(srv))
        })),
    }
    let bytes = reply.build_bytes_vec_compressed().unwrap();
    if bytes.len() <= length_max {
        return bytes;
    }
    reply.answers.clear();
    reply.set_flags(PacketFlag::TRUNCATION);
    reply.build_bytes_vec().unwrap()
}
