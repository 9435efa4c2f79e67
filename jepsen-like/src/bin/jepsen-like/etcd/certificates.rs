//! Certificates for spawned servers: a CA, one certificate for all members, and one for all clients.

use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};

use super::address::{ClientFiles, ClientTls};
use crate::util::at_path;

/// The client certificate's common name. With authentication enabled, calls without a token run as this user, whom
/// `diff`'s workloads create and delete, and the JSON gateway rejects every call.
const CLIENT: &str = "u1";

/// The subject alternative names of the members' certificate. They also identify a member when it dials a peer.
const HOSTS: [&str; 2] = ["127.0.0.1", "localhost"];

#[derive(Debug)]
pub struct Certificates {
    folder: PathBuf,
    pub client: ClientTls,
}

impl Certificates {
    /// Writes new certificates and their keys to `folder`.
    pub fn issue(folder: &Path) -> Result<Certificates, String> {
        std::fs::create_dir_all(folder).map_err(at_path(folder))?;
        write_all(folder).map_err(|error| format!("certificates in {}: {error}", folder.display()))?;
        let file = |name| Some(folder.join(name));
        let files =
            ClientFiles { cacert: file("ca.pem"), cert: file("client.pem"), key: file("client-key.pem") };
        Ok(Certificates { folder: folder.to_owned(), client: files.open()? })
    }

    /// The flags that make a member require mutual TLS of clients and peers.
    pub fn flags(&self) -> Vec<String> {
        let side = |prefix| {
            let file = |flag, name| format!("--{prefix}{flag}={}", self.folder.join(name).display());
            [
                file("cert-file", "member.pem"),
                file("key-file", "member-key.pem"),
                file("trusted-ca-file", "ca.pem"),
                format!("--{prefix}client-cert-auth"),
            ]
        };
        [side(""), side("peer-")].concat()
    }
}

fn write_all(folder: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let mut authority = params("jepsen-like")?;
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate()?;
    std::fs::write(folder.join("ca.pem"), authority.self_signed(&key)?.pem())?;
    let issuer = Issuer::new(authority, key);

    let mut member = params("member")?;
    member.subject_alt_names = CertificateParams::new(HOSTS.map(str::to_owned))?.subject_alt_names;
    // A member needs `ClientAuth` to dial its peers. etcd's JSON gateway also dials its own member.
    member.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let mut client = params(CLIENT)?;
    client.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    for (name, params) in [("member", member), ("client", client)] {
        let key = KeyPair::generate()?;
        std::fs::write(folder.join(format!("{name}.pem")), params.signed_by(&key, &issuer)?.pem())?;
        std::fs::write(folder.join(format!("{name}-key.pem")), key.serialize_pem())?;
    }
    Ok(())
}

/// rcgen's period of validity is centuries long, so a member whose clock jumps accepts the certificates.
fn params(common_name: &str) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}
