//! Certificates for a server and its clients, made by `openssl`.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::process;
use crate::Failure;

/// Timeout of one call of `openssl`.
const MAX: std::time::Duration = std::time::Duration::from_secs(30);

pub struct Certificates {
    folder: PathBuf,
}

impl Certificates {
    /// Writes an authority, a server certificate and a client certificate to `folder`.
    pub fn issue(folder: PathBuf) -> Result<Certificates, Failure> {
        std::fs::create_dir_all(&folder)?;
        sign(&folder, "ca", "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign\n")?;
        // The gateway of a real etcd is a client of its own server.
        sign(
            &folder,
            "server",
            "subjectAltName=IP:127.0.0.1,DNS:localhost\nextendedKeyUsage=serverAuth,clientAuth\n",
        )?;
        sign(&folder, "client", "extendedKeyUsage=clientAuth\n")?;
        Ok(Certificates { folder })
    }

    /// The flags of a server that demands certificates of its clients.
    pub fn flags(&self) -> [String; 4] {
        let file = |flag, name| format!("--{flag}={}", self.folder.join(name).display());
        [
            file("cert-file", "server.pem"),
            file("key-file", "server-key.pem"),
            file("trusted-ca-file", "ca.pem"),
            "--client-cert-auth".to_owned(),
        ]
    }

    /// The same flags for the peer port.
    pub fn peer_flags(&self) -> [String; 4] {
        self.flags().map(|flag| flag.replacen("--", "--peer-", 1))
    }

    /// The variables of the client programs.
    pub fn variables(&self) -> [(&'static str, PathBuf); 3] {
        [("ETCD_CACERT", "ca.pem"), ("ETCD_CERT", "client.pem"), ("ETCD_KEY", "client-key.pem")]
            .map(|(variable, name)| (variable, self.folder.join(name)))
    }
}

/// Makes the key and certificate `name` with these extensions. The authority signs its own. The subject has no common name,
/// since with one etcd's JSON gateway rejects a client while authentication is on.
fn sign(folder: &Path, name: &str, extensions: &str) -> Result<(), Failure> {
    std::fs::write(folder.join(format!("{name}.ext")), extensions)?;
    let [key, request, certificate, extensions] =
        ["-key.pem", ".csr", ".pem", ".ext"].map(|end| format!("{name}{end}"));
    let openssl = |args: &str, last: &[&str]| {
        let mut command = Command::new("openssl");
        command.current_dir(folder).args(args.split(' ')).args(last);
        process::step(&mut command, &folder.join("openssl.log"), MAX)
    };
    openssl(
        "req -new -nodes -newkey ec -pkeyopt ec_paramgen_curve:prime256v1",
        &["-subj", &format!("/O={name}"), "-keyout", &key, "-out", &request],
    )?;
    let issuer: &[&str] = match name {
        "ca" => &["-signkey", "ca-key.pem"],
        _ => &["-CA", "ca.pem", "-CAkey", "ca-key.pem", "-CAcreateserial"],
    };
    let files = ["-in", &request, "-extfile", &extensions, "-out", &certificate];
    openssl("x509 -req -days 2", &[issuer, &files].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_authority_signs_both_certificates() {
        let folder = std::env::temp_dir().join(format!("clients-certificates-{}", std::process::id()));
        let certificates = match Certificates::issue(folder.clone()) {
            Ok(certificates) => certificates,
            Err(Failure(why)) if why.starts_with("openssl: ") => return crate::skip(&why).unwrap(),
            Err(Failure(why)) => panic!("{why}"),
        };
        let [(_, authority), (_, client), _] = certificates.variables();
        let mut verify = Command::new("openssl");
        verify.args(["verify", "-x509_strict", "-CAfile"]).arg(authority).arg(client);
        let output = verify.arg(folder.join("server.pem")).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        std::fs::remove_dir_all(folder).unwrap();
    }
}
