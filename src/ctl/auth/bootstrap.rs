//! `auth bootstrap`: enables authentication with a root password from a file, from any state that an earlier run left.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use detcd_core::ClientError;
use detcd_proto::etcdserverpb::{AuthUserAddRequest, AuthenticateRequest};

use crate::cli::{Exit, error_line, write_out};
use crate::client::{CallError, Client, Identity, Settings, Timeout};
use crate::ctl::context::Context;
use crate::go;

const ROOT: &str = "root";
/// bcrypt's limit.
const PASSWORD_BYTES_MAX: usize = 72;
/// Bounds the read of a wrong file.
const FILE_BYTES_MAX: u64 = 4096;
/// The chart sets a variable and no flag, because its values may name the image of an earlier release.
const DOMAIN_VARIABLE: &str = "DETCD_PEER_DOMAIN";
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Creates the user and role root and enables authentication; safe to repeat
#[derive(Args, Debug)]
pub struct BootstrapArgs {
    /// File with root's password; a trailing newline is ignored
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// How long to retry while the cluster is unavailable
    #[arg(long, default_value = "10m", value_parser = go::parse_duration, value_name = "TIME")]
    wait: Duration,
}

pub async fn run(context: &Context, args: BootstrapArgs) -> Result<(), Exit> {
    let path = args.password_file.ok_or_else(|| Exit::bad_args("auth bootstrap requires --password-file"))?;
    let file = go::quote(path.as_os_str().as_encoded_bytes());
    let password =
        read_password(&path).map_err(|cause| Exit::bad_args(format!("--password-file {file}: {cause}")))?;
    // No step needs a token: the login is open to all, and the other steps run while authentication is off.
    let settings = Settings { identity: Identity::Anonymous, ..context.options()?.settings };
    let mut addresses = settings.addresses()?;
    let domain = std::env::var(DOMAIN_VARIABLE).ok().filter(|domain| !domain.is_empty());
    // A check of one endpoint says nothing about the others.
    let used = if domain.is_some() { addresses.len().min(1) } else { addresses.len() };
    let mut bootstrap =
        Bootstrap { password, domain, timeout: settings.command_timeout, has_deleted_user: false };
    let (start, mut reported) = (Instant::now(), String::new());
    loop {
        let mut client = Client::open_at(&addresses[..used], &settings, Timeout::Command).await?;
        let error = match bootstrap.attempt(&mut client).await {
            Ok(message) => return write_out(message.as_bytes()),
            Err(error) => error,
        };
        if error.is(ClientError::AuthFailed.text()) {
            return Err(Exit::error(format!(
                "authentication is already enabled, and root has another password than {file}: put the current \
                 password into the file, or change it with `etcdctl --user root user passwd root`"
            )));
        }
        if error.is(ClientError::NoPasswordUser.text()) {
            return Err(Exit::error(
                "authentication is already enabled, and root was created with --no-password: run `etcdctl auth \
                 disable` with root's certificate first",
            ));
        }
        let wait = go::format_duration(args.wait);
        if start.elapsed() >= args.wait {
            return Err(Exit::error(format!("the cluster was not ready within --wait={wait}: {error}")));
        }
        if reported != error.message() {
            error_line!("Waiting up to {wait} for the cluster: {error}");
            reported = error.message().to_owned();
        }
        // A member that accepts connections but has no leader must not get every attempt.
        if !addresses.is_empty() {
            addresses.rotate_left(1);
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

struct Bootstrap {
    password: String,
    /// The DNS domain of a peer URL of the intended cluster. A stale DNS record can lead to another cluster.
    domain: Option<String>,
    /// `--command-timeout`. It restarts before each call that runs bcrypt.
    timeout: Duration,
    /// A run deletes root at most once, so that concurrent runs cannot undo each other's work for ever.
    has_deleted_user: bool,
}

impl Bootstrap {
    /// Succeeds only after a login with the password. Returns the line to print.
    async fn attempt(&mut self, client: &mut Client) -> Result<&'static str, CallError> {
        match self.log_in(client).await {
            Err(error) if error.is_auth_off() => {}
            result => return result.map(|()| "Authentication is already enabled\n"),
        }
        if let Some(domain) = &self.domain {
            let (members, end) =
                (client.member_list(Default::default()).await?.members, format!(".{domain}:"));
            if !members.iter().flat_map(|member| &member.peer_urls).any(|url| url.contains(&end)) {
                return Err(CallError::unavailable(format!(
                    "no member has a peer URL in {DOMAIN_VARIABLE}={domain}"
                )));
            }
        }
        // An existing root is replaced: its password cannot be checked while authentication is off, and a password
        // change has no effect on a --no-password user. The server refuses the deletion once authentication is on.
        if !self.has_deleted_user {
            tolerate(client.user_delete(ROOT).await, ClientError::UserNotFound)?;
            self.has_deleted_user = true;
        }
        client.set_timeout(self.timeout);
        let user =
            AuthUserAddRequest { name: ROOT.into(), password: self.password.clone(), ..Default::default() };
        tolerate(client.user_add(user).await, ClientError::UserAlreadyExist)?;
        tolerate(client.role_add(ROOT).await, ClientError::RoleAlreadyExist)?;
        client.user_grant_role(ROOT, ROOT).await?;
        client.auth_enable().await?;
        self.log_in(client).await.map(|()| "Authentication Enabled\n")
    }

    async fn log_in(&self, client: &mut Client) -> Result<(), CallError> {
        client.set_timeout(self.timeout);
        let request = AuthenticateRequest { name: ROOT.into(), password: self.password.clone() };
        client.authenticate(request).await.map(drop)
    }
}

fn tolerate<T>(result: Result<T, CallError>, harmless: ClientError) -> Result<(), CallError> {
    match result {
        Err(error) if !error.is(harmless.text()) => Err(error),
        _ => Ok(()),
    }
}

/// The errors never quote the file's content.
fn read_password(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    read.map_err(|error| error.to_string())?;
    let text = str::from_utf8(&bytes).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or("the file is binary or UTF-16, but must be UTF-8 text")?;
    match text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']) {
        "" => Err("the password is empty".into()),
        password if password.contains(['\r', '\n']) => Err("the file has more than one line".into()),
        password if password.len() > PASSWORD_BYTES_MAX => {
            Err(format!("the password is longer than {PASSWORD_BYTES_MAX} bytes"))
        }
        password => Ok(password.into()),
    }
}
