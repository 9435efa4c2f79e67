//! Properties of greedy and polite clients, and their common checks of the accounting.
mod client;
pub mod limits;
pub mod overload;
pub mod reads;
pub mod writes;

use super::rig::{Check, Node, Rig, ensure, ensure_eq, varied};
pub use client::Client;
use detcd_core::Span;
use detcd_proto::detcdpb::{TopRequest, TopResponse, Usage};

/// Longer than any script.
const WINDOW: Span = Span::secs(3_600);

async fn top(node: &Node) -> Check<TopResponse> {
    Ok(node.top(TopRequest { window_ms: WINDOW.as_millis() }).await?)
}

/// Calls, bytes in, bytes out, refusals and reports.
fn sums(usages: impl Iterator<Item = Usage>) -> [u64; 5] {
    let counters = usages.map(|it| [it.calls, it.bytes_in, it.bytes_out, it.refused, it.over_limit]);
    counters.fold([0; 5], |sums, more| std::array::from_fn(|at| sums[at] + more[at]))
}

async fn check_ranks_first(client: &Client) -> Check {
    // A report brings the summary up to date.
    top(&client.node).await?;
    let ranking = client.node.load_summary(varied("load_summary.window", WINDOW)).clients;
    ensure_eq("the most expensive client", ranking.first().map(|(name, _)| &**name), Some(&client.name))
}

/// `clients` are all clients that the member has had, and they have no running call.
async fn check_accounts_and_leave(rig: &Rig, node: &Node, mut clients: Vec<Client>) -> Check {
    clients.retain(|client| client.node.config().me.id == node.config().me.id);
    let report = top(node).await?;
    ensure_eq("running calls", report.call_count, 0)?;
    let reported = sums(report.flows.iter().filter_map(|flow| flow.usage));
    ensure_eq("the sums of top", reported, sums(clients.iter().map(|client| *client.usage.borrow())))?;
    let summary = node.load_summary(WINDOW);
    let [.., refused, over_limit] = reported;
    ensure_eq(
        "the metrics of refusals",
        (summary.shed + summary.refused, summary.over_limit),
        (refused, over_limit),
    )?;
    let has_merged_clients = summary.clients.iter().any(|(name, _)| name.is_empty());
    for (name, usage) in summary.clients.iter().filter(|(name, _)| !name.is_empty()) {
        let own =
            sums(clients.iter().filter(|client| client.name == **name).map(|client| *client.usage.borrow()));
        let shown = sums([*usage].into_iter());
        let is_part = has_merged_clients && shown.iter().zip(own).all(|(shown, own)| *shown <= own);
        ensure(format_args!("{name} has the usage {own:?}, not {shown:?}"), shown == own || is_part)?;
    }
    drop(clients);
    rig.until("the member forgets its clients", || {
        let summary = node.load_summary(varied("load_summary.window", Span::ZERO));
        summary.tracked + summary.writes_waiting == 0 && !summary.sharing_writes && !summary.sharing_reads
    })
    .await
}
