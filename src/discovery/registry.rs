//! The discovery service: an etcd cluster in which the members of a new cluster find each other. The keys are etcd's, so that
//! members of both kinds can form a cluster:
//!
//! | key | value |
//! |---|---|
//! | `/_etcd/registry/<token>/_config/size` | the number of members; the operator sets it |
//! | `/_etcd/registry/<token>/members/<id>` | `name=url,name=url`, written by the member |
//!
//! The members that registered first form the cluster. Errors and log lines have etcd's texts.
use crate::{
    cli::Exit,
    client::{CallError, Client, Identity, KeySpan, Settings, Timeout, Update, Watches, open_tls},
    config::Discovery,
    go::parse_int,
    urls,
};
use detcd_core::MemberId;
use detcd_proto::{etcdserverpb as pb, mvccpb::KeyValue};
use std::time::Duration;

const ROOT: &str = "/_etcd/registry";
/// How often the pause between attempts doubles.
const DOUBLINGS_MAX: u32 = 8;

/// The members of the new cluster.
#[derive(Debug, PartialEq, Eq)]
pub struct Joined {
    /// The members in the format of `--initial-cluster`.
    pub members: String,
    /// This member was registered before, and may have been a member already.
    pub was_registered: bool,
}

/// Registers this member and waits for the others. `entry`: `name=url,name=url`.
pub async fn join(discovery: &Discovery, me: MemberId, entry: &str) -> Result<Joined, String> {
    let mut registry = Registry::open(discovery).await?;
    let key = format!("{}/members/{me}", registry.folder);
    let before = registry.read().await?;
    before.check_place(&key)?;
    registry.register(&key, entry).await;
    let mut listing = registry.read().await?;
    listing.check_place(&key)?;
    while listing.members.len() < listing.size {
        tracing::info!(
            "clusterSize" = listing.size,
            "found-peers" = listing.members.len(),
            "waiting for peers from discovery service"
        );
        registry.wait_for_change(listing.revision).await;
        listing = registry.read().await?;
    }
    tracing::info!(
        "clusterSize" = listing.size,
        "found-peers" = listing.members.len(),
        "found all needed peers from discovery service"
    );
    Ok(Joined {
        members: listing.cluster()?,
        was_registered: before.members.iter().any(|member| member.key == key),
    })
}

struct Registry {
    settings: Settings,
    client: Client,
    request_timeout: Duration,
    /// The prefix of the new cluster's keys.
    folder: String,
    /// Failed attempts since the last success.
    failures: u32,
}

struct Entry {
    key: String,
    value: String,
    created: i64,
}

struct Listing {
    size: usize,
    /// The entries, the oldest first.
    members: Vec<Entry>,
    revision: i64,
}

impl Registry {
    async fn open(discovery: &Discovery) -> Result<Registry, String> {
        let settings = client_settings(discovery)?;
        let client = connect(&settings).await?;
        let folder = clean(&format!("{ROOT}/{}", discovery.token));
        Ok(Registry { settings, client, request_timeout: discovery.request_timeout, folder, failures: 0 })
    }

    /// Reads size and members, and retries until the service answers. Fails if the size is missing or invalid.
    async fn read(&mut self) -> Result<Listing, String> {
        loop {
            match self.try_to_read().await {
                Ok(listing) => {
                    self.failures = 0;
                    return listing;
                }
                Err(error) => self.pause("cluster status check", &error).await,
            }
        }
    }

    async fn try_to_read(&mut self) -> Result<Result<Listing, String>, CallError> {
        let key = format!("{}/_config/size", self.folder);
        let size = self.range(KeySpan::between(key.into(), None)).await?;
        let Some(size) = size.kvs.first() else {
            return Ok(Err("discovery: size key not found".to_string()));
        };
        let size = parse_int(&String::from_utf8_lossy(&size.value), 10).ok();
        let Some(size) = size.and_then(|size| usize::try_from(size).ok()).filter(|size| *size > 0) else {
            return Ok(Err("discovery: size key is bad".to_string()));
        };
        let members = self.range(self.members()).await?;
        let revision = members.header.map_or(0, |header| header.revision);
        let mut members: Vec<Entry> = members.kvs.iter().filter_map(entry).collect();
        members.sort_by_key(|member| member.created);
        Ok(Ok(Listing { size, members, revision }))
    }

    async fn range(&mut self, span: KeySpan) -> Result<pb::RangeResponse, CallError> {
        self.client.set_timeout(self.request_timeout);
        self.client.range(pb::RangeRequest { key: span.key, range_end: span.end, ..Default::default() }).await
    }

    fn members(&self) -> KeySpan {
        KeySpan::prefix(format!("{}/members", self.folder).into())
    }

    /// Tries until the service has confirmed the entry.
    async fn register(&mut self, key: &str, value: &str) {
        let request = pb::PutRequest {
            key: key.to_string().into(),
            value: value.to_string().into(),
            ..Default::default()
        };
        loop {
            self.client.set_timeout(self.request_timeout);
            match self.client.put(request.clone()).await {
                Ok(_) => break,
                Err(error) => self.pause("register member itself", &error).await,
            }
        }
        self.failures = 0;
        tracing::info!("memberKey" = key, "memberInfo" = value, "register member itself successfully");
    }

    /// Returns when an entry may have changed after this revision.
    async fn wait_for_change(&mut self, revision: i64) {
        let span = self.members();
        let client = match connect(&self.settings).await {
            Ok(client) => client,
            Err(error) => return self.pause("watch for peers", &error).await,
        };
        let mut watches = Watches::open(client);
        watches.watch(pb::WatchCreateRequest {
            key: span.key,
            range_end: span.end,
            start_revision: revision + 1,
            ..Default::default()
        });
        while let Some((_, update)) = watches.next().await {
            match update {
                Update::Reply(reply) if !reply.events.is_empty() => return,
                Update::Reply(reply) if reply.canceled => {
                    let error = reply.error.unwrap_or_default();
                    return self.pause("watch for peers", &error).await;
                }
                Update::Reply(_) | Update::Closed => {}
            }
        }
    }

    async fn pause(&mut self, step: &str, error: &(impl std::fmt::Display + ?Sized)) {
        self.failures += 1;
        let pause = Duration::from_secs(1 << self.failures.min(DOUBLINGS_MAX));
        tracing::warn!(reason = step, backoff = ?pause, %error, "retry connecting to discovery service");
        tokio::time::sleep(pause).await;
    }
}

impl Listing {
    /// Fails if other members have taken all places.
    fn check_place(&self, key: &str) -> Result<(), String> {
        let is_full = self.members.len() >= self.size;
        match is_full && self.members.iter().take(self.size).all(|member| member.key != key) {
            true => Err("discovery: cluster is full".to_string()),
            false => Ok(()),
        }
    }

    fn cluster(&self) -> Result<String, String> {
        let members: Vec<&str> = self.members.iter().take(self.size).map(|member| &*member.value).collect();
        let members = members.join(",");
        let is_valid = |pair: &str| pair.split_once('=').is_some_and(|(_, url)| urls::parse(url).is_ok());
        match members.split(',').all(is_valid) {
            true => Ok(members),
            false => Err("discovery: invalid peer URL".to_string()),
        }
    }
}

fn entry(pair: &KeyValue) -> Option<Entry> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_string();
    let entry = Entry { key: text(&pair.key), value: text(&pair.value), created: pair.create_revision };
    if entry.value.contains('=') {
        tracing::info!(
            "memberKey" = entry.key,
            "memberInfo" = entry.value,
            "found peer from discovery service"
        );
        return Some(entry);
    }
    tracing::warn!(
        "memberKey" = entry.key,
        "memberInfo" = entry.value,
        "invalid peer info returned from discovery service"
    );
    None
}

/// The path without empty and relative parts, as Go's `path.Join` makes it.
fn clean(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

async fn connect(settings: &Settings) -> Result<Client, String> {
    Client::open(settings, Timeout::None).await.map_err(Exit::reason)
}

fn client_settings(discovery: &Discovery) -> Result<Settings, String> {
    let Discovery { endpoints, files, user, password, .. } = discovery;
    let (name, password) = match user.split_once(':').filter(|_| password.is_empty()) {
        Some((name, password)) => (name.to_string(), password.to_string()),
        None => (user.clone(), password.clone()),
    };

    Ok(Settings {
        endpoints: endpoints.clone(),
        dial_timeout: discovery.dial_timeout,
        command_timeout: discovery.request_timeout,
        keepalive_time: discovery.keepalive_time,
        keepalive_timeout: discovery.keepalive_timeout,
        request_limit: 2 << 20,
        response_limit: 2 << 20,
        identity: Identity::user(name, password),
        tls: open_tls(files, discovery.insecure_transport).map_err(Exit::reason)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_become_keys_as_in_etcd() {
        for (token, key) in
            [("t", "/_etcd/registry/t"), ("a//b/", "/_etcd/registry/a/b"), ("../t", "/_etcd/t")]
        {
            assert_eq!(clean(&format!("{ROOT}/{token}")), key);
        }
    }

    #[test]
    fn the_first_members_form_the_cluster() {
        let entry = |key: &str, value: &str| Entry { key: key.into(), value: value.into(), created: 0 };
        let mut listing =
            Listing { size: 2, members: vec![entry("a", "a=http://a:1,a=http://a:2")], revision: 0 };
        assert_eq!(listing.check_place("c"), Ok(()));
        listing.members.extend([entry("b", "b=http://b:1"), entry("c", "c=nonsense")]);
        assert_eq!(listing.check_place("b"), Ok(()));
        assert_eq!(listing.check_place("c"), Err("discovery: cluster is full".to_string()));
        assert_eq!(listing.cluster().unwrap(), "a=http://a:1,a=http://a:2,b=http://b:1");
        listing.size = 3;
        assert_eq!(listing.cluster(), Err("discovery: invalid peer URL".to_string()));
    }
}
