//! `elect`: campaigns and leads until interrupted, or observes an election.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use bytes::Bytes;
use clap::Args;
use detcd_proto::etcdserverpb::{RangeRequest, RangeResponse};
use detcd_proto::v3electionpb::{CampaignRequest, LeaderRequest, ResignRequest};

use super::context::Context;
use super::globals::Options;
use super::print::{Printer, Reply};
use super::session::Session;
use crate::cli::Exit;
use crate::client::{CallError, Client, Timeout};

/// The TTL of the session's lease in seconds, as in etcdctl.
const TTL: i64 = 60;

/// Campaigns in an election among clients, or follows its winners
#[derive(Args, Debug)]
#[command(override_usage = "etcdctl elect [options] <election-name> [proposal]")]
pub struct ElectArgs {
    /// The election's name, and the value to proclaim as leader
    #[arg(value_name = "NAME")]
    words: Vec<OsString>,
    /// Observe the election without campaigning
    #[arg(short, long)]
    listen: bool,
}

impl ElectArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let mut words = self.words.into_iter().map(|word| Bytes::from(word.into_vec()));
        let (name, proposal) = match (words.next(), words.next(), words.next()) {
            (Some(name), proposal, None) => (name, proposal),
            _ => {
                return Err(Exit::bad_args(
                    "elect takes one election name argument and an optional proposal argument",
                ));
            }
        };
        match (self.listen, proposal) {
            (true, Some(_)) => Err(Exit::bad_args("proposal given but -l is set")),
            (false, None) => Err(Exit::bad_args("no proposal argument but -l not set")),
            (true, None) => observe(name, context).await,
            (false, Some(proposal)) => campaign(name, proposal, context).await,
        }
    }
}

async fn observe(name: Bytes, context: &Context) -> Result<(), Exit> {
    let Options { settings, printer, .. } = context.options()?;
    let mut session = Session::open(&settings, TTL, Exit::interrupted).await?;
    let mut client = Client::open(&settings, Timeout::None).await?;
    tokio::select! {
        lost = print_leaders(&mut client, name, &printer) => Err(lost),
        held = session.hold() => if held { Ok(()) } else { Err(Exit::interrupted("elect: observer lost")) },
    }
}

/// Prints every leader; reopens the stream when it breaks.
async fn print_leaders(client: &mut Client, name: Bytes, printer: &Printer) -> Exit {
    loop {
        let lost = match client.observe(LeaderRequest { name: name.clone() }).await {
            Ok(mut leaders) => loop {
                match leaders.message().await {
                    Ok(Some(leader)) => {
                        let pair = RangeResponse {
                            header: leader.header,
                            kvs: leader.kv.into_iter().collect(),
                            ..Default::default()
                        };
                        if let Err(exit) = printer.print(Reply::Get(&pair)) {
                            return exit;
                        }
                    }
                    Ok(None) => break CallError::stream_over(),
                    Err(status) => break CallError::from_status(&status),
                }
            },
            Err(error) => error,
        };
        if lost.ends_stream() {
            return Exit::interrupted("elect: observer lost");
        }
        tokio::time::sleep(super::lease::PAUSE).await;
    }
}

async fn campaign(name: Bytes, proposal: Bytes, context: &Context) -> Result<(), Exit> {
    let Options { settings, printer, .. } = context.options()?;
    let mut session = Session::open(&settings, TTL, Exit::interrupted).await?;
    let elected = session
        .unless_interrupted(async |client, lease| {
            client.campaign(CampaignRequest { name, lease, value: proposal }).await
        })
        .await
        .map_err(Exit::interrupted)?;
    let leader = elected.leader.unwrap_or_default();
    let request = RangeRequest { key: leader.key.clone(), ..Default::default() };
    let pair = session.client.range(request).await.map_err(Exit::interrupted)?;
    printer.print(Reply::Get(&pair))?;
    if !session.hold().await {
        return Err(Exit::interrupted("elect: session expired"));
    }
    let resign = ResignRequest { leader: Some(leader) };
    session.client.resign(resign).await.map_err(Exit::interrupted)?;
    Ok(())
}
