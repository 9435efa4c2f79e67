//! The generated certificates of `--auto-tls` and `--peer-auto-tls`.
use crate::{
    process::{clock, log::log},
    transport::socket::go_error_message,
};
use detcd_driver::Level;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose,
    date_time_ymd,
};
use std::{
    fs,
    io::Write as _,
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    time::Duration,
};

const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The files of a generated certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelfSignedFiles {
    pub cert: PathBuf,
    pub key: PathBuf,
}

/// Generates a self-signed certificate for `hosts` in `dir`. Like etcd, reuses an existing certificate.
pub fn ensure_self_signed(
    dir: &Path,
    hosts: &[String],
    validity_years: u32,
) -> Result<SelfSignedFiles, String> {
    if validity_years == 0 {
        return Err("selfSignedCertValidity is invalid,it should be greater than 0".to_string());
    }
    let files = SelfSignedFiles { cert: dir.join("cert.pem"), key: dir.join("key.pem") };
    if files.cert.exists() && files.key.exists() {
        return Ok(files);
    }
    let (cert, key) = generate(hosts, validity_years).map_err(|error| error.to_string())?;
    let write = |path: &Path, text: &str, mode| {
        let mut options = fs::OpenOptions::new();
        let file = options.write(true).create(true).truncate(true).mode(mode).open(path);
        let written = file.and_then(|mut file| file.write_all(text.as_bytes()));
        written.map_err(|error| format!("open {}: {}", path.display(), go_error_message(&error)))
    };
    // This may create the data directory as a parent, so all new directories get its mode, 0700.
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created.map_err(|error| format!("mkdir {}: {}", dir.display(), go_error_message(&error)))?;
    write(&files.key, &key, 0o600)?;
    write(&files.cert, &cert, 0o644)?;
    log(
        Level::Warn,
        format_args!(
            "generated a self-signed certificate: {} (valid for {validity_years} years)",
            files.cert.display()
        ),
    );
    Ok(files)
}

/// Generates a self-signed certificate and its key, both in PEM.
fn generate(hosts: &[String], validity_years: u32) -> Result<(String, String), rcgen::Error> {
    let mut params = CertificateParams::new(hosts.to_vec())?;
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "etcd");
    let now = Duration::from_nanos(clock::wall_nanos());
    params.not_before = date_time_ymd(1970, 1, 1) + Duration::from_secs(now.as_secs());
    params.not_after = params.not_before + YEAR * validity_years;
    // Mark the certificate as a CA, so that clients can use it as their CA file.
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate()?;
    Ok((params.self_signed(&key)?.pem(), key.serialize_pem()))
}
