//! The ports and settings with which the driver starts and stops this server.
use crate::{config::Settings, go::format_time, urls};
use detcd_archive::Store;
use detcd_core::{Member, MemberId, SeededBugs, Span};
use detcd_driver::{
    ArchiveTarget, Connections, Versions,
    startup::{ArchiveRestore, BootstrapRole, Files, Flags, ForceMode, Host, JoinConfig, RemoteCluster},
};
use detcd_runtime_tokio::{
    BoxedFuture,
    disk::OsFileSystem,
    peer::{self, Dialer},
    process::{clock, log::log_line, stop::Stop},
};
use std::{net::IpAddr, pin::Pin, sync::Arc, time::Duration};
use tokio::task::JoinHandle;

pub const FILES: Files =
    Files { file_system: &OsFileSystem, log: &log_line, bugs: SeededBugs::NONE, memory_budget: &|| None };

type Answer<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

pub struct Machine(pub Dialer);

impl Host for Machine {
    fn wall_ms(&self) -> u64 {
        clock::wall_nanos() / 1_000_000
    }

    fn format_time(&self, ms: u64) -> String {
        format_time(ms)
    }

    fn sleep(&self, span: Span) -> BoxedFuture<()> {
        Box::pin(tokio::time::sleep(Duration::from_nanos(span.as_nanos())))
    }

    fn members<'a>(&'a self, url: &'a str, asker: BootstrapRole) -> Answer<'a, Option<RemoteCluster>> {
        Box::pin(peer::member_list(url, asker, &self.0))
    }

    fn versions<'a>(
        &'a self,
        members: &'a [Member],
        asker: BootstrapRole,
    ) -> Answer<'a, Vec<(MemberId, Versions)>> {
        Box::pin(peer::versions(members, asker, &self.0))
    }

    fn are_same_urls(&self, one: &[String], other: &[String]) -> Result<bool, String> {
        urls::same(one, other)
    }
}

/// With the feature gate `SetMemberLocalAddr`, the first advertised peer address that other machines can reach.
pub fn source_address(settings: &Settings) -> Option<IpAddr> {
    if !settings.gates.is_on("SetMemberLocalAddr") {
        return None;
    }
    let hosts = settings.advertise_peer_urls.iter().filter_map(|url| urls::split(urls::authority(url)));
    let mut addresses = hosts.filter_map(|(host, _)| host.parse::<IpAddr>().ok());
    let found = addresses.find(|address| !address.is_loopback() && !address.is_unspecified());
    match found {
        Some(address) => tracing::info!(LocalAddr = %address, "setting member local address"),
        None => tracing::warn!(
            "advertise-peer-urls" = ?settings.advertise_peer_urls,
            "unable to set a member local address due to lack of suitable local addresses"
        ),
    }
    found
}

pub fn flags<'a>(settings: &'a Settings, archive_restore: Option<&'a ArchiveRestore>) -> Flags<'a> {
    let force = match (settings.force_new_cluster, settings.force_new_cluster_once) {
        (true, _) => ForceMode::Always,
        (false, true) => ForceMode::Once,
        (false, false) => ForceMode::Never,
    };
    let (data_dir, wal_dir) = (&settings.data_dir, settings.wal_dir.as_deref());
    Flags { data_dir, wal_dir, archive_restore, force, peer_urls: &settings.advertise_peer_urls }
}

/// Call it once the data directory is in place.
pub fn archive_target(
    settings: &Settings,
    store: Option<Arc<dyn Store>>,
) -> Result<Option<ArchiveTarget>, String> {
    let Some((archive, store)) = settings.archive.as_ref().zip(store) else { return Ok(None) };
    // A restore and a file-level copy create this directory anew. A rename and a remount keep its inode and birth time.
    let path = settings.data_dir.join("member");
    FILES.create_dir_all(&path)?;
    let metadata =
        FILES.metadata(&path).map_err(|error| format!("cannot stat {}: {error}", path.display()))?;
    let mut checksum = flate2::Crc::new();
    checksum.update(
        format!("{} {} {}", metadata.inode, metadata.birth_time.unwrap_or(0), settings.name).as_bytes(),
    );
    Ok(Some(ArchiveTarget { store, settings: archive.settings, directory: checksum.sum() }))
}

pub fn archive_restore(settings: &Settings) -> Result<Option<ArchiveRestore>, String> {
    let Some(archive) = settings.archive.as_ref().filter(|archive| archive.restores()) else {
        return Ok(None);
    };
    Ok(Some(ArchiveRestore {
        store: archive.store(true)?,
        location: archive.location.to_string(),
        must_exist: archive.must_exist,
        interval: archive.settings.interval,
        members: settings.bootstrap(),
    }))
}

pub fn joining(settings: &Settings) -> Result<JoinConfig, String> {
    let is_new_cluster = settings.initial_cluster_is_new;
    Ok(JoinConfig {
        name: settings.name.clone(),
        initial_cluster: if is_new_cluster { settings.bootstrap() } else { settings.listed() }?,
        is_new_cluster,
        max_learners: settings.max_learners,
    })
}

/// The tasks that serve the client ports, and the signal that ends them and those of the peer port.
pub struct Ports {
    pub stop: Stop,
    pub clients: Vec<JoinHandle<()>>,
}

impl Connections for Ports {
    fn drain(&mut self) {
        self.stop.drain();
    }

    async fn wait_until_drained(&mut self) {
        ended(&mut self.clients).await;
    }

    fn close_all(&mut self) {
        self.stop.close_connections();
    }
}

pub async fn ended(tasks: &mut Vec<JoinHandle<()>>) {
    while let Some(task) = tasks.last_mut() {
        // A task that panicked has ended too.
        task.await.ok();
        tasks.pop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_address_is_an_advertised_address_and_needs_its_gate() {
        let source = |gates: &str, urls: &str| {
            let flags = [format!("--feature-gates={gates}"), format!("--initial-advertise-peer-urls={urls}")];
            source_address(&Settings::from_args(&[&flags[0], &flags[1]]).unwrap())
        };
        let (gate, urls) = ("SetMemberLocalAddr=true", "http://127.0.0.1:1,http://[fd00::1]:1,http://a:1");
        assert_eq!(source(gate, urls), "fd00::1".parse().ok());
        assert_eq!(source(gate, "http://0.0.0.0:1,http://a:1"), None);
        assert_eq!(source("AllAlpha=true", urls), None);
    }
}
