//! How the members of a new cluster find each other without a list of addresses: by DNS, or by the discovery service.
mod registry;
mod srv;

use crate::{
    config::Settings,
    dns::{Resolver, srv::blocking},
    urls::bootstrap,
};
use registry::Joined;

/// The members of a new cluster.
#[derive(Debug)]
pub struct DiscoveredCluster {
    /// The given settings with these members as initial cluster.
    pub settings: Settings,
    /// The name in the certificates of the other members, if it is not that of their URL.
    pub server_name: Option<String>,
    /// This member has registered just now, so the others do not know it.
    pub is_founder: bool,
}

/// Finds the initial cluster for a member without data; `None` if the settings name it. Errors have etcd's texts.
pub async fn find_cluster(settings: &Settings) -> Result<Option<DiscoveredCluster>, String> {
    if !settings.discovery.endpoints.is_empty() {
        return join(settings).await.map(Some);
    }
    if settings.discovery.srv_domain.is_empty() {
        return Ok(None);
    }
    let asked = settings.clone();
    let members = blocking(move || srv::cluster(&Resolver::from_system(), &asked)).await;
    members
        .map(|members| Some(in_domain(settings, members)))
        .map_err(|why| format!("error setting up initial cluster: {why}"))
}

fn in_domain(settings: &Settings, members: String) -> DiscoveredCluster {
    let has_domain = members.contains("https://") && settings.tls.peer.trusted_ca_file.is_empty();
    DiscoveredCluster {
        server_name: has_domain.then(|| settings.discovery.srv_domain.clone()),
        settings: Settings { initial_cluster: members, ..settings.clone() },
        is_founder: false,
    }
}

async fn join(settings: &Settings) -> Result<DiscoveredCluster, String> {
    let Settings { name, discovery, .. } = settings;
    if !settings.initial_cluster_is_new {
        return Err("discovery URL should not be set when joining existing initial cluster".to_string());
    }
    tracing::info!("Bootstrapping cluster using v3 discovery.");
    let own = bootstrap::named_urls(name, &settings.advertise_peer_urls);
    let with = |members: String| Settings {
        initial_cluster: members,
        initial_cluster_token: discovery.token.clone(),
        ..settings.clone()
    };
    // The ID depends only on the URLs and the token.
    let me = with(own.clone()).bootstrap()?.first().expect("the list names this member").id;
    match registry::join(discovery, me, &own).await {
        Ok(Joined { members, was_registered }) => {
            tracing::info!(cluster = members, "discovery joined cluster successfully");
            Ok(DiscoveredCluster { settings: with(members), server_name: None, is_founder: !was_registered })
        }
        Err(error) => {
            let error = format!("failed to join discovery cluster ({error})");
            tracing::warn!(
                "discovery-token" = discovery.token,
                "discovery-endpoints" = ?discovery.endpoints,
                error,
                "failed to bootstrap; discovery token was already used"
            );
            tracing::warn!("do not reuse discovery token; generate a new one to bootstrap a cluster");
            Err(error)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_contain_the_domain_unless_there_is_an_own_authority() {
        let server_name = |args: &[&str], members: &str| {
            let settings = Settings::from_args(args).unwrap();
            in_domain(&settings, members.to_string()).server_name
        };
        let domain = "--discovery-srv=a.example";
        assert_eq!(server_name(&[domain], "m=https://a:1").as_deref(), Some("a.example"));
        assert_eq!(server_name(&[domain], "m=http://a:1"), None);
        assert_eq!(server_name(&[domain, "--peer-trusted-ca-file=ca.pem"], "m=https://a:1"), None);
    }
}
