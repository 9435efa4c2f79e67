//! `lease timetolive`.

use std::ffi::OsString;

use clap::Args;
use detcd_proto::etcdserverpb::LeaseTimeToLiveRequest;

use crate::cli::Exit;
use crate::client::Timeout;
use crate::ctl::context::Context;
use crate::ctl::print::Reply;

/// Shows a lease's granted and remaining time
#[derive(Args, Debug)]
#[command(override_usage = "etcdctl lease timetolive [options] <lease id>")]
pub struct TimeToLiveArgs {
    /// The lease's ID in hexadecimal
    #[arg(value_name = "ID")]
    words: Vec<OsString>,
    /// Also list the lease's keys
    #[arg(long)]
    keys: bool,
}

impl TimeToLiveArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let [word] = self.words.as_slice() else {
            return Err(Exit::bad_args("lease timetolive command needs lease ID as argument"));
        };
        let (mut client, printer) = context.connect(Timeout::None).await?;
        let request = LeaseTimeToLiveRequest { id: super::parse_id(word)?, keys: self.keys };
        let response = client.lease_time_to_live(request).await.map_err(Exit::bad_connection)?;
        printer.print(Reply::TimeToLive { response: &response, with_keys: self.keys })
    }
}
