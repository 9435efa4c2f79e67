//! `lease keep-alive`: renews a lease once, or until it expires.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use detcd_proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tonic::Streaming;

use crate::cli::{Exit, write_out};
use crate::client::{CallError, Client, Timeout, error};
use crate::ctl::context::Context;
use crate::ctl::globals::Options;
use crate::ctl::print::{Format, Printer, Reply};

/// Pause after a broken stream.
pub const PAUSE: Duration = Duration::from_millis(500);

/// Renews a lease until interrupted
#[derive(Args, Debug)]
#[command(override_usage = "etcdctl lease keep-alive [options] <lease id>")]
pub struct KeepAliveArgs {
    /// The lease's ID in hexadecimal
    #[arg(value_name = "ID")]
    words: Vec<OsString>,
    /// Renew one time, then exit
    #[arg(long)]
    once: bool,
}

impl KeepAliveArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let [word] = self.words.as_slice() else {
            return Err(Exit::bad_args("lease keep-alive command needs lease ID as argument"));
        };
        let id = super::parse_id(word)?;
        let Options { settings, printer, .. } = context.options()?;
        let client = Client::open(&settings, Timeout::None).await?;
        if self.once {
            return once(client, id, &printer).await;
        }
        keep(client, id, settings.dial_timeout, |response| printer.print(Reply::KeepAlive(response))).await?;
        print_expired(id, &printer)
    }
}

async fn once(mut client: Client, id: i64, printer: &Printer) -> Result<(), Exit> {
    let response = loop {
        match renew_once(&mut client, id).await {
            Ok(response) => break response,
            Err(error) if error.ends_stream() => return Err(Exit::bad_connection(error)),
            Err(_) => sleep(PAUSE).await,
        }
    };
    if response.ttl <= 0 {
        return Err(Exit::bad_connection(error::LEASE_NOT_FOUND));
    }
    printer.print(Reply::KeepAlive(&response))
}

async fn renew_once(client: &mut Client, id: i64) -> Result<LeaseKeepAliveResponse, CallError> {
    let (_, mut stream) = open(client, id).await?;
    receive(&mut stream).await
}

/// Renews the lease after each third of its TTL, and reopens the stream when it breaks. Returns when the lease has expired
/// or is revoked.
pub async fn keep(
    mut client: Client,
    id: i64,
    dial_timeout: Duration,
    report: impl Fn(&LeaseKeepAliveResponse) -> Result<(), Exit>,
) -> Result<(), Exit> {
    // The TTL is unknown before the first response.
    let mut deadline = Instant::now() + dial_timeout + Duration::from_secs(1);
    loop {
        let opened = timeout_at(deadline, open(&mut client, id)).await;
        if let Ok(Ok((requests, mut stream))) = opened {
            while let Ok(Ok(response)) = timeout_at(deadline, receive(&mut stream)).await {
                let Some(ttl) = u64::try_from(response.ttl).ok().filter(|ttl| *ttl > 0) else {
                    return Ok(());
                };
                report(&response)?;
                let now = Instant::now();
                deadline = now + Duration::from_secs(ttl);
                sleep_until(now + Duration::from_secs(ttl) / 3).await;
                requests.send(LeaseKeepAliveRequest { id }).ok();
            }
        }
        if Instant::now() >= deadline {
            return Ok(());
        }
        sleep(PAUSE).await;
    }
}

fn print_expired(id: i64, printer: &Printer) -> Result<(), Exit> {
    match printer.format {
        Format::Simple => write_out(format!("lease {id:016x} expired or revoked.\n").as_bytes()),
        Format::Json | Format::Fields | Format::Table | Format::Protobuf => Ok(()),
    }
}

/// Opens a stream and sends the first request.
async fn open(
    client: &mut Client,
    id: i64,
) -> Result<(UnboundedSender<LeaseKeepAliveRequest>, Streaming<LeaseKeepAliveResponse>), CallError> {
    let (requests, outgoing) = unbounded_channel();
    requests.send(LeaseKeepAliveRequest { id }).ok();
    let stream = client.lease_keep_alive(outgoing).await?;
    Ok((requests, stream))
}

async fn receive(
    stream: &mut Streaming<LeaseKeepAliveResponse>,
) -> Result<LeaseKeepAliveResponse, CallError> {
    match stream.message().await {
        Ok(Some(response)) => Ok(response),
        Ok(None) => Err(CallError::stream_over()),
        Err(status) => Err(CallError::from_status(&status)),
    }
}
