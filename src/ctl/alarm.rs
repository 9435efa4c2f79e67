//! `alarm`: lists and disarms alarms.

use std::ffi::OsString;

use clap::Subcommand;
use detcd_proto::etcdserverpb::alarm_request::AlarmAction;
use detcd_proto::etcdserverpb::{AlarmRequest, AlarmResponse};

use super::context::{Context, Words};
use super::print::Reply;
use crate::cli::Exit;
use crate::client::{Client, Timeout};

/// Shows and clears the NOSPACE and CORRUPT alarms
#[derive(Debug, Subcommand)]
pub enum AlarmCommand {
    /// Shows each raised alarm with its member
    List(Words),
    /// Clears every alarm; an alarm returns if its cause remains
    Disarm(Words),
    #[command(external_subcommand)]
    #[expect(dead_code, reason = "clap needs a field for the arguments")]
    Unknown(Vec<OsString>),
}

impl AlarmCommand {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        match self {
            AlarmCommand::List(args) => {
                reject_args("list", &args.words)?;
                let (mut client, printer) = context.connect(Timeout::Command).await?;
                let response = client.alarm(AlarmRequest::default()).await?;
                printer.print(Reply::Alarm(&response))
            }
            AlarmCommand::Disarm(args) => {
                reject_args("disarm", &args.words)?;
                let (mut client, printer) = context.connect(Timeout::Command).await?;
                let response = disarm_all(&mut client).await?;
                printer.print(Reply::Alarm(&response))
            }
            AlarmCommand::Unknown(_) => context.show_help("alarm"),
        }
    }
}

/// Disarms each alarm by itself, as the API requires. As in etcdctl, the result has no header.
async fn disarm_all(client: &mut Client) -> Result<AlarmResponse, Exit> {
    let mut ended = AlarmResponse::default();
    for alarm in client.alarm(AlarmRequest::default()).await?.alarms {
        let action = AlarmAction::Deactivate.into();
        let request = AlarmRequest { action, member_id: alarm.member_id, alarm: alarm.alarm };
        ended.alarms.extend(client.alarm(request).await?.alarms);
    }
    Ok(ended)
}

fn reject_args(command: &str, words: &[OsString]) -> Result<(), Exit> {
    if words.is_empty() {
        return Ok(());
    }
    Err(Exit::bad_args(format!("alarm {command} command accepts no arguments")))
}
