//! TLS for clients that reconnect, and so must pick up renewed certificates.
use crate::{
    process::reload::Reloadable,
    transport::{
        socket::Stream,
        tls::{Client, ClientFiles},
    },
};
use std::{fmt, io, path::PathBuf, sync::Arc};

/// A TLS client that reloads changed files before each connection. If a file is invalid, for example half written, the
/// old content stays in use. Cheap to clone.
#[derive(Clone)]
pub struct ClientTls(Arc<Reloadable<Client, String>>);

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientTls")
    }
}

impl ClientTls {
    /// Loads the TLS files. Error messages match etcd's client.
    pub fn open(files: &ClientFiles) -> Result<ClientTls, String> {
        ClientTls::open_checked(files, |_| Ok(()))
    }

    /// Loads the TLS files. `check` runs before each load and reload, and can reject them.
    pub fn open_checked(
        files: &ClientFiles,
        check: impl Fn(&ClientFiles) -> Result<(), String> + Send + Sync + 'static,
    ) -> Result<ClientTls, String> {
        let names = [&files.cert, &files.key, &files.cacert];
        let names = names.into_iter().filter(|name| !name.is_empty()).map(PathBuf::from).collect();
        let files = files.clone();
        let read = move || check(&files).and_then(|()| Client::open(&files));
        Ok(ClientTls(Arc::new(Reloadable::open(names, read)?)))
    }

    /// Performs the TLS handshake with `authority`, a host with an optional port. `protocols` is the ALPN list, in
    /// order of preference.
    pub async fn connect(&self, authority: &str, protocols: &[&str], stream: Stream) -> io::Result<Stream> {
        self.0.reload_and_log(false, "the TLS files for connections to servers");
        self.0.current().connect(authority, protocols, stream).await
    }
}
