//! The JSON of `GET /version`.
use detcd_driver::Versions;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub struct VersionJson {
    #[serde(rename = "etcdserver")]
    server: String,
    #[serde(rename = "etcdcluster")]
    cluster: String,
    #[serde(default)]
    storage: String,
}

impl From<VersionJson> for Versions {
    fn from(VersionJson { server, cluster, storage }: VersionJson) -> Versions {
        Versions { server, cluster, storage }
    }
}

impl From<Versions> for VersionJson {
    fn from(Versions { server, cluster, storage }: Versions) -> VersionJson {
        VersionJson { server, cluster, storage }
    }
}
