//! Parses `/etc/resolv.conf` as Go does.
use crate::transport::socket::parse_ip;
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

const PORT: u16 = 53;
const SERVERS_MAX: usize = 3;
const DOTS_MAX: usize = 15;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvConf {
    pub servers: Vec<SocketAddr>,
    /// The search list: domains to append to a relative name.
    pub search: Vec<String>,
    /// A name with at least this many dots is looked up as it is before the search list is used.
    pub dots: usize,
    /// The timeout of one query to one server.
    pub timeout: Duration,
    /// The number of rounds over the servers.
    pub attempts: usize,
    /// Whether queries rotate through the name servers, round robin.
    pub rotates: bool,
    /// Whether queries use only TCP.
    pub is_over_tcp: bool,
    /// Whether the query for IPv6 addresses waits for the response to the query for IPv4 addresses.
    pub is_sequential: bool,
}

impl ResolvConf {
    /// Parses `resolv.conf`, ignoring unknown lines and options. `host` is this machine's name; its domain is the
    /// default search list.
    pub fn parse(text: &str, host: &str) -> ResolvConf {
        let mut found = ResolvConf {
            servers: Vec::new(),
            search: Vec::new(),
            dots: 1,
            timeout: Duration::from_secs(5),
            attempts: 2,
            rotates: false,
            is_over_tcp: false,
            is_sequential: false,
        };
        for line in text.lines().filter(|line| !line.starts_with([';', '#'])) {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") if found.servers.len() < SERVERS_MAX => {
                    found.servers.extend(words.next().and_then(server));
                }
                Some("domain") => found.search = words.next().map(str::to_string).into_iter().collect(),
                Some("search") => found.search = words.map(str::to_string).collect(),
                Some("options") => words.for_each(|option| found.set(option)),
                _ => {}
            }
        }
        found.search.retain(|domain| domain != ".");
        if found.servers.is_empty() {
            let local = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
            found.servers = local.map(|address| SocketAddr::new(address, PORT)).to_vec();
        }
        if found.search.is_empty()
            && let Some((_, domain)) = host.split_once('.')
            && !domain.is_empty()
        {
            found.search = vec![domain.to_string()];
        }
        found
    }

    /// The fully qualified names to try for `name`, in order.
    pub(super) fn candidates(&self, name: &str) -> Vec<String> {
        let mut names: Vec<String> = match name.ends_with('.') {
            true => Vec::new(),
            false => self.search.iter().map(|domain| format!("{name}.{domain}")).collect(),
        };
        let is_long = name.matches('.').count() >= self.dots;
        names.insert(if is_long { 0 } else { names.len() }, name.to_string());
        names
    }

    fn set(&mut self, option: &str) {
        match option.split_once(':') {
            Some(("ndots", value)) => self.dots = number(value).min(DOTS_MAX),
            Some(("timeout", value)) => self.timeout = Duration::from_secs(number(value).max(1) as u64),
            Some(("attempts", value)) => self.attempts = number(value).max(1),
            Some(_) => {}
            None => match option {
                "rotate" => self.rotates = true,
                "single-request" | "single-request-reopen" => self.is_sequential = true,
                "use-vc" | "usevc" | "tcp" => self.is_over_tcp = true,
                _ => {}
            },
        }
    }
}

/// Parses the leading digits of `text`; 0 if there are none.
fn number(text: &str) -> usize {
    let end = text.bytes().position(|byte| !byte.is_ascii_digit()).unwrap_or(text.len());
    match text.get(..end) {
        None | Some("") => 0,
        Some(digits) => digits.parse().unwrap_or(usize::from(u16::MAX)),
    }
}

fn server(text: &str) -> Option<SocketAddr> {
    let mut address = parse_ip(text)?;
    address.set_port(PORT);
    Some(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_read_as_by_go() {
        let found = ResolvConf::parse(
            "# comment\nnameserver 10.0.0.1\nnameserver ::1 \nnameserver nonsense\n;nameserver 10.0.0.2\n\
             search a.example . b.example\noptions ndots:3x timeout:0 attempts:4 rotate use-vc unknown:x\n\
             sortlist 10.0.0.0\nnameserver fe80::1%lo\nnameserver 10.0.0.3",
            "m1.c.example",
        );
        let [first, second, third] = &found.servers[..] else { panic!("{:?}", found.servers) };
        assert_eq!([first.to_string(), second.to_string()], ["10.0.0.1:53", "[::1]:53"]);
        assert!(
            matches!(third, SocketAddr::V6(local) if local.scope_id() > 0 && local.port() == 53),
            "{third}"
        );
        assert_eq!((found.dots, found.timeout, found.attempts), (3, Duration::from_secs(1), 4));
        assert_eq!((found.rotates, found.is_over_tcp), (true, true));
        assert_eq!(found.search, ["a.example", "b.example"]);
    }

    #[test]
    fn an_empty_file_means_this_machine() {
        let found = ResolvConf::parse("options ndots:99 attempts:", "m1.c.example");
        assert_eq!((found.servers.len(), found.dots, found.attempts), (2, 15, 1));
        assert_eq!(found.search, ["c.example"]);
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
