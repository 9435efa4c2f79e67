//! `member add`.

use std::ffi::OsString;

use clap::Args;
use detcd_proto::etcdserverpb::{Member, MemberAddRequest};

use super::peer_urls;
use crate::cli::{Exit, write_out};
use crate::client::Timeout;
use crate::ctl::context::Context;
use crate::ctl::print::{Format, Reply};
use crate::go;

/// Registers a new member, which you then start
///
/// The simple format also prints the settings with which to start the member.
#[derive(Args, Debug)]
#[command(override_usage = "etcdctl member add <member name> [options]")]
pub struct AddArgs {
    /// Where peers will reach the member: URLs, separated by commas
    #[arg(long = "peer-urls", default_value = "")]
    peer_urls: String,
    /// Join without a vote, until `member promote`
    #[arg(long)]
    learner: bool,
    /// Succeed without a change if a member has these peer URLs already
    #[arg(long)]
    if_missing: bool,
    /// The new member's --name
    #[arg(value_name = "MEMBER NAME")]
    words: Vec<OsString>,
}

/// The errors for a member that exists. Its ID is taken if the same URLs were added within the same second.
const EXISTS: [&str; 2] = ["etcdserver: Peer URLs already exists", "etcdserver: member ID already exist"];

impl AddArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let name = match self.words.as_slice() {
            [] => return Err(Exit::bad_args("member name not provided")),
            [name] => name.to_string_lossy().into_owned(),
            words => return Err(Exit::bad_args(too_many(words))),
        };
        let urls = peer_urls(&self.peer_urls)?;
        let (mut client, printer) = context.connect(Timeout::Command).await?;
        let request = MemberAddRequest { peer_urls: urls, is_learner: self.learner };
        let response = match client.member_add(request).await {
            Err(error) if self.if_missing && EXISTS.contains(&error.to_string().as_str()) => return Ok(()),
            response => response?,
        };
        printer.print(Reply::MemberAdd(&response))?;
        if printer.format == Format::Simple {
            let id = response.member.map_or(0, |member| member.id);
            write_out(start_lines(&name, id, &self.peer_urls, &response.members).as_bytes())?;
        }
        Ok(())
    }
}

fn too_many(words: &[OsString]) -> String {
    let mut text = "too many arguments".to_owned();
    for word in words {
        let word = word.to_string_lossy();
        if word.to_lowercase().starts_with("http") {
            text += &format!(", did you mean --peer-urls={word}");
        }
    }
    text
}

/// The settings for the new member as shell variables.
pub fn start_lines(name: &str, id: u64, urls: &str, members: &[Member]) -> String {
    let mut cluster = Vec::new();
    for member in members {
        let known = if member.id == id { name } else { &member.name };
        cluster.extend(member.peer_urls.iter().map(|url| format!("{known}={url}")));
    }
    let quote = |text: &str| go::quote(text.as_bytes());
    format!(
        "\nETCD_NAME={}\nETCD_INITIAL_CLUSTER={}\nETCD_INITIAL_ADVERTISE_PEER_URLS={}\n\
         ETCD_INITIAL_CLUSTER_STATE=\"existing\"\n",
        quote(name),
        quote(&cluster.join(",")),
        quote(urls),
    )
}
