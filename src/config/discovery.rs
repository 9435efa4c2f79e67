//! The flags by which the members of a new cluster find each other. Errors have etcd's texts.
use super::Values;
use detcd_runtime_tokio::transport::tls::ClientFiles;
use std::time::Duration;

#[derive(Clone, Debug)]
pub struct Discovery {
    /// The endpoints of the discovery service; empty if none is used.
    pub endpoints: Vec<String>,
    /// Names the new cluster in the service.
    pub token: String,
    pub dial_timeout: Duration,
    pub request_timeout: Duration,
    pub keepalive_time: Duration,
    pub keepalive_timeout: Duration,
    /// Whether endpoints without a scheme are dialled without TLS.
    pub insecure_transport: bool,
    pub files: ClientFiles,
    pub user: String,
    pub password: String,
    /// The domain whose SRV records name the members, or empty.
    pub srv_domain: String,
    pub srv_name: String,
}

impl Discovery {
    pub fn from_values(values: &Values) -> Result<Discovery, String> {
        if values.text("discovery-fallback") == "proxy" {
            return Err("v2 proxy is deprecated, and --discovery-fallback can't be configured as \"proxy\""
                .to_string());
        }
        let text = |name| values.text(name).to_string();
        let endpoints = values.text("discovery-endpoints");
        if !endpoints.is_empty() && endpoints.split(',').any(|endpoint| endpoint.trim().is_empty()) {
            return Err("--discovery-endpoints must not contain empty endpoints".to_string());
        }
        let discovery = Discovery {
            endpoints: values.words("discovery-endpoints"),
            token: text("discovery-token"),
            dial_timeout: values.duration("discovery-dial-timeout"),
            request_timeout: values.duration("discovery-request-timeout"),
            keepalive_time: values.duration("discovery-keepalive-time"),
            keepalive_timeout: values.duration("discovery-keepalive-timeout"),
            insecure_transport: values.switch("discovery-insecure-transport"),
            files: ClientFiles {
                cert: text("discovery-cert"),
                key: text("discovery-key"),
                cacert: text("discovery-cacert"),
                skip_verify: values.switch("discovery-insecure-skip-tls-verify"),
            },
            user: text("discovery-user"),
            password: text("discovery-password"),
            srv_domain: text("discovery-srv"),
            srv_name: text("discovery-srv-name"),
        };
        let is_listed = values.is_set("initial-cluster") && !values.text("initial-cluster").is_empty();
        let ways = [is_listed, !discovery.endpoints.is_empty(), !discovery.srv_domain.is_empty()];
        if ways.into_iter().filter(|is_given| *is_given).count() > 1 {
            return Err("multiple discovery or bootstrap flags are set. \
                        Choose one of \"initial-cluster\", \"discovery-endpoints\" or \"discovery-srv\""
                .to_string());
        }
        if discovery.endpoints.is_empty() != discovery.token.is_empty() {
            return Err("both --discovery-token and --discovery-endpoints must be set".to_string());
        }
        Ok(discovery)
    }

    /// Whether a new cluster finds its members by DNS or by the discovery service.
    pub fn is_given(&self) -> bool {
        !self.endpoints.is_empty() || !self.srv_domain.is_empty() || !self.srv_name.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Settings;

    #[test]
    fn flags_reach_the_client_of_the_discovery_service() {
        let found = Settings::from_args(&[
            "--discovery-endpoints=https://a:1",
            "--discovery-token=t",
            "--discovery-dial-timeout=3s",
            "--discovery-request-timeout=4s",
            "--discovery-keepalive-time=5s",
            "--discovery-keepalive-timeout=6s",
            "--discovery-insecure-transport=false",
            "--discovery-insecure-skip-tls-verify=true",
            "--discovery-cert=c",
            "--discovery-key=k",
            "--discovery-cacert=ca",
            "--discovery-user=u",
            "--discovery-password=p",
        ]);
        let found = found.unwrap().discovery;
        let times =
            [found.dial_timeout, found.request_timeout, found.keepalive_time, found.keepalive_timeout];
        assert_eq!(times.map(|time| time.as_secs()), [3, 4, 5, 6]);
        assert!(!found.insecure_transport);
        let expected =
            ClientFiles { cert: "c".into(), key: "k".into(), cacert: "ca".into(), skip_verify: true };
        assert_eq!((found.files, &*found.user, &*found.password), (expected, "u", "p"));
    }

    #[test]
    fn a_new_cluster_has_one_source_of_members() {
        let many = "multiple discovery or bootstrap flags are set. \
                    Choose one of \"initial-cluster\", \"discovery-endpoints\" or \"discovery-srv\"";
        let half = "both --discovery-token and --discovery-endpoints must be set";
        let (token, endpoints) = ("--discovery-token=t", "--discovery-endpoints=http://a:1,b:1");
        for (args, why) in [
            (&["--discovery-srv=d", token, endpoints][..], many),
            (&["--discovery-srv=d", "--initial-cluster=a=http://a:1"], many),
            (&[token], half),
            (&[endpoints], half),
            (
                &["--discovery-endpoints=a:1,", token],
                "--discovery-endpoints must not contain empty endpoints",
            ),
            (
                &["--discovery-fallback=proxy"],
                "v2 proxy is deprecated, and --discovery-fallback can't be configured as \"proxy\"",
            ),
        ] {
            assert_eq!(Settings::from_args(args).unwrap_err(), why, "{args:?}");
        }
        let found = Settings::from_args(&["--name=m", token, endpoints]).unwrap();
        assert_eq!(found.initial_cluster, "", "the default is no member list");
        assert_eq!(found.discovery.endpoints, ["b:1", "http://a:1"]);
        for usual in [&["--discovery-endpoints=", "--discovery-srv="][..], &["--discovery-fallback=exit"]] {
            assert_eq!(Settings::from_args(usual).unwrap().initial_cluster, "default=http://localhost:2380");
        }
    }
}
