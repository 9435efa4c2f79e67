//! `top kill`: ends a call or a connection.

use clap::Args;
use detcd_proto::detcdpb::TerminateRequest;
use serde_json::json;

use super::cluster::Cluster;
use super::id::Id;
use super::sample::{MemberLoad, escape};
use crate::cli::{Exit, write_out};

const AFTER_HELP: &str = "\
A write that was already proposed may still take effect. The client can reconnect; --client-limits-file on the members \
holds it back for good.

Exit codes: 0 ended, 1 not found or not permitted, 2 not found while a member is unreachable, 128 invalid ID.";

/// Ends a running call, or closes a connection
#[derive(Args, Debug)]
#[command(override_usage = "etcdctl top kill [options] <ID>", after_help = AFTER_HELP)]
pub struct KillArgs {
    /// An ID that `etcdctl top` shows: 5f3a9c21 for a connection, 5f3a9c21/17 for a call
    #[arg(value_name = "ID")]
    words: Vec<String>,
}

impl KillArgs {
    pub async fn run(self, mut cluster: Cluster, is_json: bool) -> Result<(), Exit> {
        let id = self.words.first().filter(|_| self.words.len() == 1).and_then(|word| Id::parse(word));
        let id = id.ok_or_else(|| {
            Exit::bad_args("top kill takes one ID that top shows, such as 5f3a9c21 (a connection) or 5f3a9c21/17 (a call)")
        })?;
        let noun = if id.call == 0 { "connection" } else { "call" };
        let mut members = cluster.first_sample().await?;
        // No member lists an idle connection, and then all members are asked.
        let lists_it = |member: &MemberLoad| {
            member.flows.iter().any(|flow| flow.source.connection == Some(Id { call: 0, ..id }))
        };
        if members.iter().any(lists_it) {
            members.retain(lists_it);
        }
        let mut failures = Vec::new();
        for MemberLoad { name, endpoint, error, .. } in members {
            let Some(client) = cluster.client(&endpoint).filter(|_| error.is_none()) else {
                failures.push(format!("{name}: {}", error.unwrap_or_default()));
                continue;
            };
            match client.terminate(TerminateRequest { connection_id: id.connection, call_id: id.call }).await
            {
                Ok(response) if !response.found => {}
                Ok(_) if is_json => {
                    return write_out(
                        format!("{}\n", json!({"ended": noun, "id": id, "member": name})).as_bytes(),
                    );
                }
                Ok(_) => return write_out(format!("Ended {noun} {id} on member {name}\n").as_bytes()),
                Err(error) => failures.push(format!("{name}: {}", escape(error.message()))),
            }
        }
        Err(match failures.is_empty() {
            true => Exit::error(format!("{noun} {id} not found; it may have ended already")),
            false => Exit::bad_connection(format!(
                "{noun} {id} not found on the members that responded; {}",
                failures.join("; ")
            )),
        })
    }
}
