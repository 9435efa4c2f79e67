//! The defaults of HTTP/1, HTTP/2, gRPC and TLS in `docs/reference/protocols.md`, as raw bytes on every listener. The expected
//! values are those of etcd 3.7.1, except in the tests whose names begin with `unlike_etcd`.
mod http1;
mod http2;
mod tls;

use crate::{
    support::{Member, TempDir, alone, free_port, proxy},
    tls::issue,
};
use detcd_runtime_tokio::transport::{
    socket::Stream,
    tls::{Client, ClientFiles},
};
use tokio::net::TcpStream;

#[derive(Clone, Debug)]
struct Port {
    name: &'static str,
    address: String,
    is_secure: bool,
}

impl Port {
    fn free(name: &'static str, is_secure: bool) -> Port {
        Port { name, address: format!("127.0.0.1:{}", free_port()), is_secure }
    }

    fn url(&self) -> String {
        format!("{}://{}", if self.is_secure { "https" } else { "http" }, self.address)
    }

    async fn connect(&self, protocols: &[&str]) -> Stream {
        let stream = TcpStream::connect(&self.address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        if !self.is_secure {
            return Stream::Tcp(stream);
        }
        tls_client().connect(&self.address, protocols, Stream::Tcp(stream)).await.unwrap()
    }
}

fn tls_client() -> Client {
    Client::open(&ClientFiles { skip_verify: true, ..ClientFiles::default() }).unwrap()
}

/// A member and a proxy with one listener of each kind.
struct Servers {
    member: Member,
    proxy: Member,
    client: Port,
    secure: Port,
    metrics: Port,
    peer: Port,
    _folder: TempDir,
}

impl Servers {
    fn start(flags: &[&str]) -> Servers {
        let folder = TempDir::new("protocols");
        let mut member = alone(&folder);
        let client = Port { name: "client", address: member.client.clone(), is_secure: false };
        let peer = member.setting("listen-peer-urls").replace("http://", "");
        let peer = Port { name: "peer", address: peer, is_secure: false };
        let (secure, metrics) = (Port::free("client with TLS", true), Port::free("metrics", false));
        member.set("listen-client-urls", &format!("{},{}", client.url(), secure.url()));
        member.flag(&format!("--listen-metrics-urls={}", metrics.url()));
        issue(folder.path(), &[]);
        member.flag(&format!("--cert-file={}", folder.path().join("server.crt").display()));
        member.flag(&format!("--key-file={}", folder.path().join("server.key").display()));
        flags.iter().for_each(|flag| member.flag(flag));
        member.start_healthy();
        let mut proxy = proxy(&folder, "grpc-proxy", std::slice::from_ref(&member), &[]);
        proxy.flag(&format!("--advertise-client-url={}", proxy.client));
        proxy.start_healthy();
        Servers { member, proxy, client, secure, metrics, peer, _folder: folder }
    }

    fn proxy(&self) -> Port {
        Port { name: "proxy", address: self.proxy.client.clone(), is_secure: false }
    }

    fn all(&self) -> [Port; 5] {
        [self.client.clone(), self.secure.clone(), self.metrics.clone(), self.peer.clone(), self.proxy()]
    }

    fn grpc(&self) -> [Port; 3] {
        [self.client.clone(), self.secure.clone(), self.proxy()]
    }
}
