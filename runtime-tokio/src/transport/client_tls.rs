//! TLS for clients that connect more than once: a certificate can be renewed in the meantime.
use crate::{
    process::reload::FromFiles,
    transport::{
        socket::Stream,
        tls::{Client, ClientFiles},
    },
};
use std::{fmt, io, path::PathBuf, sync::Arc};

/// Reads its files again for a connection if they changed. Files that cannot be used, such as one that is half written, leave
/// the old content in use. Cheap to clone.
#[derive(Clone)]
pub struct ClientTls(Arc<FromFiles<Client, String>>);

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientTls")
    }
}

impl ClientTls {
    /// Errors have the texts of etcd's client.
    pub fn open(files: &ClientFiles) -> Result<ClientTls, String> {
        ClientTls::open_checked(files, |_| Ok(()))
    }

    /// Like `open`, but `check` runs before each reading of the files and can reject them.
    pub fn open_checked(
        files: &ClientFiles,
        check: impl Fn(&ClientFiles) -> Result<(), String> + Send + Sync + 'static,
    ) -> Result<ClientTls, String> {
        let names = [&files.cert, &files.key, &files.cacert];
        let names = names.into_iter().filter(|name| !name.is_empty()).map(PathBuf::from).collect();
        let files = files.clone();
        let read = move || check(&files).and_then(|()| Client::open(&files));
        Ok(ClientTls(Arc::new(FromFiles::open(names, read)?)))
    }

    /// Begins TLS on a connection to `authority`, a host with an optional port. `protocols`: for ALPN, by preference.
    pub async fn connect(&self, authority: &str, protocols: &[&str], stream: Stream) -> io::Result<Stream> {
        self.0.reload_and_log(false, "the TLS files for connections to servers");
        self.0.current().connect(authority, protocols, stream).await
    }
}
