//! The address that a member advertises by default if it listens on all addresses: that of the default route, as in etcd.
use super::Settings;
use crate::urls;
use detcd_platform::default_host;
use std::{
    io::{self},
    net::Ipv4Addr,
};

const PEER_URL: &str = "http://localhost:2380";
const CLIENT_URL: &str = "http://localhost:2379";

impl Settings {
    /// Replaces `localhost` in default URLs, which leads other machines to themselves.
    pub fn advertise_default_host(&mut self) {
        self.advertise(default_host);
    }

    fn advertise(&mut self, find: impl FnOnce() -> io::Result<Ipv4Addr>) {
        let port = |listened: &[String], advertised: &[String], default| {
            let (host, port) = urls::split(urls::authority(listened.first()?))?;
            (host == "0.0.0.0" && advertised == [default]).then_some(port)
        };
        let peer = port(&self.listen_peer_urls, &self.advertise_peer_urls, PEER_URL);
        let client = port(&self.listen_client_urls, &self.advertise_client_urls, CLIENT_URL);
        if peer.is_none() && client.is_none() {
            return;
        }
        let host = match find() {
            Ok(host) => host,
            Err(error) => {
                tracing::info!(%error, "failed to detect default host");
                return;
            }
        };
        tracing::info!(%host, "detected default host for advertise");
        if let Some(port) = peer {
            let url = format!("http://{host}:{port}");
            if self.initial_cluster == format!("{}={PEER_URL}", self.name) {
                self.initial_cluster = format!("{}={url}", self.name);
            }
            self.advertise_peer_urls = vec![url];
        }
        if let Some(port) = client {
            self.advertise_client_urls = vec![format!("http://{host}:{port}")];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::UdpSocket;

    fn advertised(args: &[&str]) -> [String; 3] {
        let mut settings = Settings::from_args(args).unwrap();
        settings.advertise(|| Ok(Ipv4Addr::new(10, 0, 0, 7)));
        let Settings { advertise_peer_urls, advertise_client_urls, initial_cluster, .. } = settings;
        [advertise_peer_urls.join(","), advertise_client_urls.join(","), initial_cluster]
    }

    #[test]
    fn only_default_urls_of_a_member_that_listens_on_all_addresses_are_replaced() {
        assert_eq!(advertised(&[]), [PEER_URL, CLIENT_URL, "default=http://localhost:2380"]);
        let all =
            ["--name=a", "--listen-peer-urls=http://0.0.0.0:1", "--listen-client-urls=http://0.0.0.0:2"];
        let given = |url| advertised(&[&all[..], &[url]].concat());
        assert_eq!(
            given("--advertise-client-urls=http://localhost:2379"),
            ["http://10.0.0.7:1", "http://10.0.0.7:2", "a=http://10.0.0.7:1"]
        );
        assert_eq!(given("--advertise-client-urls=http://127.0.0.1:2379")[1], "http://127.0.0.1:2379");
        // As a configuration file without the setting.
        assert_eq!(given("--advertise-client-urls=")[1], "http://10.0.0.7:2");
    }

    #[test]
    fn the_default_host_is_an_address_of_this_machine() {
        // A machine without a network has none.
        if let Ok(host) = default_host() {
            UdpSocket::bind((host, 0)).unwrap();
        }
    }
}
