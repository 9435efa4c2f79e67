//! DNS SRV records that name the members of a cluster. Errors and log lines have etcd's texts.
use crate::{
    config::Settings,
    dns::{Record, Resolver},
    urls,
};
use std::{collections::BTreeMap, net::SocketAddr};

/// The endpoint URLs of `_etcd-client-ssl._tcp` and `_etcd-client._tcp` in a domain. `service_name`: a suffix of the service's
/// name, or empty.
pub async fn clients(domain: &str, service_name: &str) -> Result<Vec<String>, String> {
    let (domain, service_name) = (domain.to_string(), service_name.to_string());
    blocking(move || clients_at(&Resolver::of_system(), &domain, &service_name)).await
}

/// Like [`clients`], with the name servers of `resolver`. Blocks its thread.
pub fn clients_at(resolver: &Resolver, domain: &str, service_name: &str) -> Result<Vec<String>, String> {
    let endpoints = |service: &str, scheme: &str| -> Result<Vec<String>, String> {
        let records = resolver.services(&record_name(&with_suffix(service, service_name), domain))?;
        Ok(records.iter().map(|record| url(scheme, record)).collect())
    };
    match (endpoints("etcd-client-ssl", "https"), endpoints("etcd-client", "http")) {
        (Err(one), Err(other)) => Err(format!("dns lookup errors: {one} and {other}")),
        (secure, plain) => Ok([secure.unwrap_or_default(), plain.unwrap_or_default()].concat()),
    }
}

/// The members in `_etcd-server-ssl._tcp` and `_etcd-server._tcp`, as `--initial-cluster` takes them. The member with an address
/// of this one gets its name, the others get numbers. Blocks its thread.
pub fn cluster(resolver: &Resolver, settings: &Settings) -> Result<String, String> {
    let Settings { name, advertise_peer_urls, discovery, .. } = settings;
    let (mut members, mut errors) = (Vec::new(), Vec::new());
    for (service, scheme) in [("etcd-server-ssl", "https"), ("etcd-server", "http")] {
        let service_name = with_suffix(service, &discovery.srv_name);
        let found = members_at(resolver, &service_name, scheme, settings);
        tracing::info!(
            "service-scheme" = scheme,
            "service-name" = service_name,
            "server-name" = name,
            "discovery-srv" = discovery.srv_domain,
            "advertise-peer-urls" = ?advertise_peer_urls,
            "found-cluster" = ?found.as_deref().unwrap_or_default(),
            error = found.as_ref().err(),
            "get cluster for {service} SRV"
        );
        match found {
            Ok(found) => members.extend(found),
            Err(error) => errors.push(error),
        }
    }
    let errors = errors.join("\n");
    if !errors.is_empty() {
        tracing::warn!(error = errors, "failed to resolve during SRV discovery");
    }
    if members.is_empty() {
        return Err(errors);
    }
    for member in &members {
        tracing::info!(node = member, "got bootstrap from DNS for etcd-server");
    }
    if !members.iter().any(|member| member.split_once('=').is_some_and(|(found, _)| found == name)) {
        return Err(format!("cannot find local etcd member {name:?} in SRV records"));
    }
    Ok(members.join(","))
}

fn members_at(
    resolver: &Resolver,
    service: &str,
    scheme: &str,
    settings: &Settings,
) -> Result<Vec<String>, String> {
    let mut own: BTreeMap<SocketAddr, &String> = BTreeMap::new();
    for url in &settings.advertise_peer_urls {
        own.extend(address(url)?.map(|address| (address, url)));
    }
    let records = resolver.services(&record_name(service, &settings.discovery.srv_domain));
    let records =
        records.map_err(|error| format!("error querying DNS SRV records for _{service} {error}"))?;
    let (mut members, mut others, mut last_error) = (Vec::new(), 0, String::new());
    for record in records {
        let url = url(scheme, &record);
        let address = match address(&url) {
            Ok(address) => address,
            Err(error) => {
                last_error = error;
                continue;
            }
        };
        match address.and_then(|address| own.get(&address)) {
            Some(own) if !own.starts_with(&format!("{scheme}://")) => {
                last_error = format!(
                    "bootstrap at {url} from DNS for {service} has scheme mismatch with expected peer {own}"
                );
            }
            Some(_) => members.push(format!("{}={url}", settings.name)),
            None => {
                members.push(format!("{others}={url}"));
                others += 1;
            }
        }
    }
    match members.is_empty() {
        true => Err(format!("error querying DNS SRV records for _{service} {last_error}")),
        false => Ok(members),
    }
}

/// `None` for a Unix socket.
fn address(url: &String) -> Result<Option<SocketAddr>, String> {
    let found = urls::addresses(std::slice::from_ref(url));
    Ok(found.map_err(|error| format!("lookup {}: {error}", urls::authority(url)))?.first().copied())
}

fn with_suffix(service: &str, name: &str) -> String {
    if name.is_empty() { service.to_string() } else { format!("{service}-{name}") }
}

fn record_name(service: &str, domain: &str) -> String {
    format!("_{service}._tcp.{domain}")
}

fn url(scheme: &str, record: &Record) -> String {
    format!("{scheme}://{}:{}", record.host, record.port)
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        config::{FLAGS, Values},
        dns::mock::NameServer,
    };

    fn found(server: &NameServer, args: &[&str]) -> Result<String, String> {
        let args: Vec<String> = args.iter().map(ToString::to_string).collect();
        cluster(&server.resolver(), &Settings::from_values(&Values::parse(FLAGS, &args).unwrap()).unwrap())
    }

    #[test]
    fn endpoints_with_tls_come_first() {
        let server = NameServer::start(&[
            ("_etcd-client._tcp.a.example", &[(0, "m1.example", 2379)]),
            ("_etcd-client-ssl._tcp.a.example", &[(0, "m2.example", 2379)]),
            ("_etcd-client-x._tcp.b.example", &[(0, "m3.example", 1)]),
        ]);
        let endpoints = |domain, service_name| clients_at(&server.resolver(), domain, service_name);
        assert_eq!(
            endpoints("a.example", "").unwrap(),
            ["https://m2.example:2379", "http://m1.example:2379"]
        );
        assert_eq!(endpoints("b.example", "x").unwrap(), ["http://m3.example:1"]);
        let address = server.address;
        let why = format!(
            "dns lookup errors: lookup _etcd-client-ssl._tcp.b.example on {address}: no such host \
             and lookup _etcd-client._tcp.b.example on {address}: no such host"
        );
        assert_eq!(endpoints("b.example", ""), Err(why));
    }

    #[test]
    fn the_own_address_tells_a_member_its_place() {
        let hosts = [(0, "localhost", 1), (1, "localhost", 2), (2, "localhost", 3)];
        let server = NameServer::start(&[
            ("_etcd-server._tcp.a.example", &hosts),
            ("_etcd-server-ssl-x._tcp.a.example", &hosts[..1]),
        ]);
        let member =
            ["--name=m", "--discovery-srv=a.example", "--initial-advertise-peer-urls=http://127.0.0.1:2"];
        let members = "0=http://localhost:1,m=http://localhost:2,1=http://localhost:3";
        assert_eq!(found(&server, &member).unwrap(), members);

        let other = [member[0], member[1], "--initial-advertise-peer-urls=http://127.0.0.1:4"];
        let why = "cannot find local etcd member \"m\" in SRV records";
        assert_eq!(found(&server, &other).unwrap_err(), why);

        let plain = "--initial-advertise-peer-urls=http://127.0.0.1:1";
        let why = found(&server, &[member[0], member[1], "--discovery-srv-name=x", plain]).unwrap_err();
        let mismatch = "error querying DNS SRV records for _etcd-server-ssl-x bootstrap at https://localhost:1 from DNS \
                        for etcd-server-ssl-x has scheme mismatch with expected peer http://127.0.0.1:1\n";
        assert!(why.starts_with(mismatch), "{why}");
        assert!(why.ends_with(": no such host"), "{why}");
    }
}
