//! `endpoint health`: makes a linearizable read and checks for alarms.

use detcd_proto::etcdserverpb::{AlarmRequest, AlarmType, RangeRequest};
use tokio::time::Instant;

use crate::cli::Exit;
use crate::client::{CallError, Client, Settings, error::PERMISSION_DENIED};
use crate::ctl::print::{Health, Printer, Reply};

/// Checks all endpoints concurrently and prints them in order.
pub async fn run(settings: &Settings, printer: &Printer, endpoints: Vec<String>) -> Result<(), Exit> {
    let list = super::ask_all(settings, endpoints, check).await?;
    printer.print(Reply::Health(&list))?;
    if list.iter().all(Health::is_healthy) { Ok(()) } else { Err(Exit::error("unhealthy cluster")) }
}

async fn check(settings: &Settings, endpoint: String) -> Health {
    let mut client = match super::open(settings, &endpoint).await {
        Ok(client) => client,
        Err(exit) => return Health { endpoint, took: None, error: exit.reason() },
    };
    let start = Instant::now();
    let read = client.range(RangeRequest { key: "health".into(), ..RangeRequest::default() }).await;
    let took = Some(start.elapsed());
    let error = match read {
        Ok(_) => alarms(&mut client).await,
        // Permissions are checked after consensus, so the cluster is healthy.
        Err(error) if error.is(PERMISSION_DENIED) => alarms(&mut client).await,
        Err(error) => Err(error.to_string()),
    };
    Health { endpoint, took, error: error.err().unwrap_or_default() }
}

/// Fails if an alarm is active.
async fn alarms(client: &mut Client) -> Result<(), String> {
    let asked: Result<_, CallError> = client.alarm(AlarmRequest::default()).await;
    let Ok(response) = asked else { return Err("Unable to fetch the alarm list".to_owned()) };
    if response.alarms.is_empty() {
        return Ok(());
    }
    let name = |alarm: AlarmType| match alarm {
        AlarmType::Nospace => "NOSPACE ",
        AlarmType::Corrupt => "CORRUPT ",
        AlarmType::None => "UNKNOWN ",
    };
    Err(response.alarms.iter().fold("Active Alarm(s): ".to_owned(), |text, alarm| text + name(alarm.alarm())))
}
