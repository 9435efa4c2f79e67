//! Parses `/etc/resolv.conf` as Go does.
use crate::transport::socket::parse_ip;
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

const DNS_PORT: u16 = 53;
const SERVERS_MAX: usize = 3;
const NDOTS_MAX: usize = 15;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvConf {
    pub servers: Vec<SocketAddr>,
    /// The search list: domains to append to a relative name.
    pub search: Vec<String>,
    /// A name with at least this many dots is looked up as it is before the search list is used.
    pub ndots: usize,
    /// The timeout of one query to one server.
    pub timeout: Duration,
    /// The number of rounds over the servers.
    pub attempts: usize,
    /// Whether queries rotate through the name servers, round robin.
    pub is_round_robin: bool,
    /// Whether queries use only TCP.
    pub is_over_tcp: bool,
    /// Whether the query for IPv6 addresses waits for the response to the query for IPv4 addresses.
    pub is_sequential: bool,
}

impl ResolvConf {
    /// Parses `resolv.conf`, ignoring unknown lines and options. `host` is this machine's name; its domain is the
    /// default search list.
    pub fn parse(text: &str, host: &str) -> ResolvConf {
        let mut conf = ResolvConf {
            servers: Vec::new(),
            search: Vec::new(),
            ndots: 1,
            timeout: Duration::from_secs(5),
            attempts: 2,
            is_round_robin: false,
            is_over_tcp: false,
            is_sequential: false,
        };
        for line in text.lines().filter(|line| !line.starts_with([';', '#'])) {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") if conf.servers.len() < SERVERS_MAX => {
                    conf.servers.extend(words.next().and_then(parse_server));
                }
                Some("domain") => conf.search = words.next().map(str::to_string).into_iter().collect(),
                Some("search") => conf.search = words.map(str::to_string).collect(),
                Some("options") => words.for_each(|option| conf.apply_option(option)),
                _ => {}
            }
        }
        conf.search.retain(|domain| domain != ".");
        if conf.servers.is_empty() {
            let local = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
            conf.servers = local.map(|address| SocketAddr::new(address, DNS_PORT)).to_vec();
        }
        if conf.search.is_empty()
            && let Some((_, domain)) = host.split_once('.')
            && !domain.is_empty()
        {
            conf.search = vec![domain.to_string()];
        }
        conf
    }

    /// The fully qualified names to try for `name`, in order.
    pub(super) fn candidates(&self, name: &str) -> Vec<String> {
        let mut names: Vec<String> = match name.ends_with('.') {
            true => Vec::new(),
            false => self.search.iter().map(|domain| format!("{name}.{domain}")).collect(),
        };
        let has_enough_dots = name.matches('.').count() >= self.ndots;
        names.insert(if has_enough_dots { 0 } else { names.len() }, name.to_string());
        names
    }

    fn apply_option(&mut self, option: &str) {
        match option.split_once(':') {
            Some(("ndots", value)) => self.ndots = parse_leading_number(value).min(NDOTS_MAX),
            Some(("timeout", value)) => {
                self.timeout = Duration::from_secs(parse_leading_number(value).max(1) as u64)
            }
            Some(("attempts", value)) => self.attempts = parse_leading_number(value).max(1),
            Some(_) => {}
            None => match option {
                "rotate" => self.is_round_robin = true,
                "single-request" | "single-request-reopen" => self.is_sequential = true,
                "use-vc" | "usevc" | "tcp" => self.is_over_tcp = true,
                _ => {}
            },
        }
    }
}

/// Parses the leading digits of `text`; 0 if there are none.
fn parse_leading_number(text: &str) -> usize {
    let end = text.bytes().position(|byte| !byte.is_ascii_digit()).unwrap_or(text.len());
    match text.get(..end) {
        None | Some("") => 0,
        Some(digits) => digits.parse().unwrap_or(usize::from(u16::MAX)),
    }
}

fn parse_server(text: &str) -> Option<SocketAddr> {
    let mut address = parse_ip(text)?;
    address.set_port(DNS_PORT);
    Some(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolv_conf_is_parsed_as_in_go() {
        let conf = ResolvConf::parse(
            "# comment\nnameserver 10.0.0.1\nnameserver ::1 \nnameserver nonsense\n;nameserver 10.0.0.2\n\
             search a.example . b.example\noptions ndots:3x timeout:0 attempts:4 rotate use-vc unknown:x\n\
             sortlist 10.0.0.0\nnameserver fe80::1%lo\nnameserver 10.0.0.3",
            "m1.c.example",
        );
        let [first, second, third] = &conf.servers[..] else { panic!("{:?}", conf.servers) };
        assert_eq!([first.to_string(), second.to_string()], ["10.0.0.1:53", "[::1]:53"]);
        assert!(
            matches!(third, SocketAddr::V6(local) if local.scope_id() > 0 && local.port() == 53),
            "{third}"
        );
        assert_eq!((conf.ndots, conf.timeout, conf.attempts), (3, Duration::from_secs(1), 4));
        assert_eq!((conf.is_round_robin, conf.is_over_tcp), (true, true));
        assert_eq!(conf.search, ["a.example", "b.example"]);
    }

    #[test]
    fn missing_settings_default_to_the_local_host() {
        let conf = ResolvConf::parse("options ndots:99 attempts:", "m1.c.example");
        assert_eq!((conf.servers.len(), conf.ndots, conf.attempts), (2, 15, 1));
        assert_eq!(conf.search, ["c.example"]);
        for host in ["m1", "m1."] {
            assert_eq!(ResolvConf::parse("domain a b\ndomain .", host).search, Vec::<String>::new());
        }
        assert_eq!(ResolvConf::parse("domain a b", "").search, ["a"]);
        assert_eq!(
            ResolvConf::parse("nameserver fe80::1%none", "").servers,
            ["[fe80::1]:53".parse().unwrap()]
        );
    }
}
