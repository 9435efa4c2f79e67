//! DNS SRV records that name the members of a cluster. Errors and log lines have etcd's texts.
use crate::{
    config::Settings,
    dns::{
        Resolver,
        srv::{record_name, url, with_suffix},
    },
    urls,
};
use std::{collections::BTreeMap, net::SocketAddr};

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
    let records = resolver.lookup_srv(&record_name(service, &settings.discovery.srv_domain));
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

/// Resolves a URL; `None` for a Unix socket.
fn address(url: &String) -> Result<Option<SocketAddr>, String> {
    Ok(urls::addresses(std::slice::from_ref(url))?.first().copied())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::mock::NameServer;

    fn found(server: &NameServer, args: &[&str]) -> Result<String, String> {
        cluster(&server.resolver(), &Settings::from_args(args).unwrap())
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
