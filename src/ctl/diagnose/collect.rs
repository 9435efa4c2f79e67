//! Asks the members, all at once and with a timeout for each question. Changes nothing, and writes nothing to the log of the
//! cluster: alarms come with the status, and the member list from the member's own state.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{io, slice};

use detcd_proto::detcdpb::TopRequest;
use detcd_proto::etcdserverpb as pb;
use detcd_runtime_tokio::process::clock;
use detcd_runtime_tokio::transport::tls::go_error_message;
use tokio::time::{Instant, timeout};

use super::facts::{Alarm, Command, Facts, Hash, Hashes, Member, Prefixes, Read, Status, milliseconds};
use super::metrics::Page;
use crate::cli::Exit;
use crate::client::{Address, CallError, Client, Identity, Settings, Timeout, error::PERMISSION_DENIED};
use crate::ctl::endpoint::ask_all;
use crate::ctl::top::{Heaviest, MemberLoad};
use crate::ctl::{http, space};
use crate::go;

/// The number of reads for a median, and the time after which a slow member gets no more.
const READS: usize = 5;
const READS_TIME: Duration = Duration::from_millis(500);

/// Larger keyspaces are not hashed, because that delays other requests of etcd.
const HASHED_BYTES_MAX: i64 = 512 << 20;

/// Limits of the search for large prefixes.
const KEYS_BYTES_MAX: u64 = 64 << 20;
const KEYS_TIME: Duration = Duration::from_secs(10);
const PREFIXES: usize = 15;

const LOAD_WINDOW_MS: u64 = 10_000;

/// An endpoint's answers.
struct Answer {
    member: Member,
    cluster_id: u64,
    /// The alarms of the whole cluster, as this endpoint reports them.
    alarms: Vec<Alarm>,
    client: Option<Client>,
    /// The member list; empty if the endpoint does not give it.
    list: Vec<pb::Member>,
    load: Option<MemberLoad>,
}

/// Collects the facts. `cluster`: whether to ask the members that `--endpoints` does not name.
pub async fn collect(settings: &Settings, cluster: bool, with_keys: bool) -> Result<Facts, Exit> {
    let nanos = clock::wall_nanos();
    let command = Command {
        version: env!("CARGO_PKG_VERSION"),
        endpoints: settings.endpoints.clone(),
        cluster,
        has_variable: std::env::var_os("ETCDCTL_ENDPOINTS").is_some(),
        dial_timeout: go::format_duration(settings.dial_timeout),
        command_timeout: go::format_duration(settings.command_timeout),
        user: match &settings.identity {
            Identity::User { name, .. } => name.clone(),
            Identity::Token(_) => "(token)".to_owned(),
            Identity::Anonymous => String::new(),
        },
        tls: settings.tls.is_some(),
    };

    let mut answers = ask_all(settings, settings.endpoints.clone(), ask).await?;
    let id = main_cluster(&answers);
    mark_others(&mut answers, id);
    let is_ours = |answer: &&mut Answer| answer.cluster_id == id && !answer.list.is_empty();
    let list = answers.iter_mut().find(is_ours);
    let list = list.map(|answer| std::mem::take(&mut answer.list)).unwrap_or_default();
    if cluster {
        let missing = missing(&list, &answers);
        answers.extend(ask_all(settings, missing, ask).await?);
        mark_others(&mut answers, id);
    }
    let mut answers = arrange(answers, &list, cluster);
    let hashes = hashes(settings, &mut answers).await;
    let prefixes = if with_keys { Some(prefixes(&mut answers).await) } else { None };
    let ours = answers.iter_mut().filter(|answer| answer.member.other_cluster.is_none());
    let alarms = ours.flat_map(|answer| std::mem::take(&mut answer.alarms)).collect();
    let ours = answers.iter_mut().filter(|answer| answer.member.other_cluster.is_none());
    let loads = Vec::from_iter(ours.filter_map(|answer| answer.load.take()));
    Ok(Facts {
        time: clock::rfc3339(nanos, 3),
        command,
        platform: Default::default(),
        cluster_id: if id == 0 { String::new() } else { hex(id) },
        members: answers.into_iter().map(|answer| answer.member).collect(),
        alarms,
        hashes,
        prefixes,
        heaviest_client: Heaviest::find(&loads, with_keys),
        logs: Vec::new(),
    })
}

/// The ID of the cluster that most endpoints serve; in a tie, of the one with more members. 0 if none answers.
fn main_cluster(answers: &[Answer]) -> u64 {
    let size = |id| answers.iter().filter(|answer| answer.cluster_id == id).count();
    let known = answers.iter().rev().filter(|answer| answer.cluster_id != 0);
    known
        .max_by_key(|answer| (size(answer.cluster_id), answer.list.len()))
        .map_or(0, |answer| answer.cluster_id)
}

fn mark_others(answers: &mut [Answer], id: u64) {
    for answer in answers.iter_mut().filter(|answer| ![0, id].contains(&answer.cluster_id)) {
        answer.member.other_cluster = Some(hex(answer.cluster_id));
    }
}

fn hex(id: u64) -> String {
    format!("{id:x}")
}

/// An endpoint of each started member that did not answer and was not asked at one of its URLs.
fn missing(list: &[pb::Member], answers: &[Answer]) -> Vec<String> {
    let is_known = |member: &pb::Member| answers.iter().any(|answer| is_of(&answer.member, member));
    let unknown = list.iter().filter(|member| !is_known(member));
    unknown.filter_map(|member| member.client_urls.first().cloned()).collect()
}

/// Whether the endpoint is this member, by the ID of its answer or else by its URL. In another cluster it can have another ID.
fn is_of(asked: &Member, listed: &pb::Member) -> bool {
    let host =
        |url: &str| url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/').to_owned();
    let is_there = || listed.client_urls.iter().any(|url| host(url) == host(&asked.endpoint));
    match asked.id.as_str() {
        "" => is_there(),
        id => id == hex(listed.id) || asked.other_cluster.is_some() && is_there(),
    }
}

/// One answer for each member, by name, then the other endpoints. `cluster`: whether members without an
/// answer belong to the result.
fn arrange(mut answers: Vec<Answer>, list: &[pb::Member], cluster: bool) -> Vec<Answer> {
    let mut arranged = Vec::new();
    for listed in list {
        let (mut own, others): (Vec<_>, Vec<_>) =
            answers.into_iter().partition(|answer| is_of(&answer.member, listed));
        answers = others;
        // If a member has several endpoints, prefer one that answers.
        own.sort_by_key(|answer| answer.member.status.is_none());
        let mut answer = match own.into_iter().next() {
            Some(answer) => answer,
            None if cluster => Answer::failed("", "the member has not started yet: it has no client URLs"),
            None => continue,
        };
        answer.member.id = hex(listed.id);
        answer.member.name.clone_from(&listed.name);
        answer.member.peer_urls.clone_from(&listed.peer_urls);
        answer.member.is_learner = listed.is_learner;
        arranged.push(answer);
    }
    arranged.sort_by(|one, other| one.member.name.cmp(&other.member.name));
    arranged.extend(answers);
    arranged
}

impl Answer {
    fn failed(endpoint: &str, error: impl ToString) -> Answer {
        let member =
            Member { endpoint: endpoint.to_owned(), error: Some(error.to_string()), ..Member::default() };
        Answer { member, cluster_id: 0, alarms: Vec::new(), client: None, list: Vec::new(), load: None }
    }
}

async fn ask(settings: &Settings, endpoint: String) -> Answer {
    let address = match Address::parse(&endpoint) {
        Ok(address) => address,
        Err(exit) => return Answer::failed(&endpoint, exit.reason()),
    };
    // A plain connection fails at once with its reason; gRPC would try again until the timeout.
    let stream = match http::connect(settings, &address).await {
        Ok(stream) => stream,
        Err(error) => return Answer::failed(&endpoint, go_error_message(&error)),
    };
    let fetching = async {
        let page = timeout(settings.command_timeout, http::get(settings, &address, stream, "/metrics")).await;
        let page = page.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        (
            page.map_err(|error| format!("/metrics: {}", go_error_message(&error))),
            clock::wall_nanos() / 1_000_000_000,
        )
    };
    let asking = async {
        let mut client = Client::open_at(slice::from_ref(&address), settings, Timeout::Command)
            .await
            .map_err(Exit::reason)?;
        let status = client.status().await.map_err(|error| error.to_string())?;
        Ok::<_, String>((client, status))
    };
    let ((page, now), asked) = tokio::join!(fetching, asking);
    let (mut client, status) = match asked {
        Ok(asked) => asked,
        Err(error) => {
            // Only the request for metrics names a failed TLS handshake.
            let cause = page.err().map(|cause| format!(" ({cause})")).unwrap_or_default();
            let mut answer = Answer::failed(&endpoint, format!("{error}{cause}"));
            answer.member.is_connected = true;
            return answer;
        }
    };
    let header = status.header.unwrap_or_default();
    let mut member = Member {
        id: hex(header.member_id),
        endpoint,
        is_learner: status.is_learner,
        is_connected: true,
        ..Member::default()
    };
    let (mut status, alarms) = of_status(status);
    match page.as_deref().map_err(ToString::to_string).and_then(Page::parse) {
        Ok(page) => {
            let now = now.cast_signed();
            let date = page.date();
            member.clock_ahead_seconds = date.map(|date| date - now);
            member.metrics = Some(page.metrics(date.unwrap_or(now)));
            if status.quota_bytes == 0 {
                status.quota_bytes = page.quota();
            }
        }
        Err(error) => member.metrics_error = Some(error),
    }
    member.status = Some(status);
    // Before the reads, which would count as load.
    client.set_timeout(settings.command_timeout);
    let load = client.top(TopRequest { window_ms: LOAD_WINDOW_MS }).await.ok();
    let load = load.map(|response| MemberLoad::new(&member.id, &member.endpoint, &response));
    member.serializable_read = Some(read(&mut client, settings, true).await);
    if !member.is_learner {
        member.linearizable_read = Some(read(&mut client, settings, false).await);
    }
    client.set_timeout(settings.command_timeout);
    let list = client.member_list(pb::MemberListRequest { linearizable: false }).await;
    let list = list.map(|response| response.members).unwrap_or_default();
    Answer { member, cluster_id: header.cluster_id, alarms, client: Some(client), list, load }
}

fn of_status(status: pb::StatusResponse) -> (Status, Vec<Alarm>) {
    let header = status.header.unwrap_or_default();
    // A status lists alarms among its errors, as `memberID:1 alarm:NOSPACE `.
    let alarm = |text: &String| {
        let (member, alarm) = text.trim().strip_prefix("memberID:")?.split_once(" alarm:")?;
        Some(Alarm { member: hex(member.parse().ok()?), alarm: alarm.to_owned() })
    };
    let alarms = status.errors.iter().filter_map(alarm).collect();
    let status = Status {
        version: status.version,
        leader: if status.leader == 0 { String::new() } else { hex(status.leader) },
        term: status.raft_term,
        committed_index: status.raft_index,
        applied_index: status.raft_applied_index,
        revision: header.revision,
        db_bytes: status.db_size,
        db_bytes_in_use: status.db_size_in_use,
        quota_bytes: status.db_size_quota,
        errors: status.errors.iter().filter(|text| alarm(text).is_none()).cloned().collect(),
    };
    (status, alarms)
}

async fn read(client: &mut Client, settings: &Settings, serializable: bool) -> Read {
    let begin = Instant::now();
    let mut times = Vec::new();
    while times.len() < READS && (times.is_empty() || begin.elapsed() < READS_TIME) {
        client.set_timeout(settings.command_timeout);
        let start = Instant::now();
        let request = pb::RangeRequest { key: "health".into(), serializable, ..Default::default() };
        match client.range(request).await {
            Ok(_) => {}
            // Permissions are checked after consensus.
            Err(error) if error.is(PERMISSION_DENIED) => {}
            Err(error) => return Read { error: Some(error.to_string()), ..Read::default() },
        }
        times.push(start.elapsed());
    }
    times.sort();
    Read { milliseconds: milliseconds(times[times.len() / 2].as_secs_f64()), error: None }
}

/// Hashes the members' keyspaces one after the other, at the last revision that all of them have.
async fn hashes(settings: &Settings, answers: &mut [Answer]) -> Hashes {
    let statuses = || answers.iter().filter_map(|answer| answer.member.own_status());
    let revision = statuses().map(|status| status.revision).min().unwrap_or(0);
    let largest = statuses().map(|status| status.db_bytes_in_use).max().unwrap_or(0);
    let mut hashes = Hashes { revision, by_member: BTreeMap::new(), error: None };
    if statuses().count() < 2 {
        return hashes;
    }
    if largest > HASHED_BYTES_MAX {
        hashes.error = Some("the keyspace is too large to hash it on the side".to_owned());
        return hashes;
    }
    for Answer { member, client, .. } in answers {
        let Some(client) = client.as_mut().filter(|_| member.other_cluster.is_none()) else { continue };
        client.set_timeout(settings.command_timeout);
        match client.hash_kv(pb::HashKvRequest { revision }).await {
            Ok(pb::HashKvResponse { hash, compact_revision, .. }) => {
                hashes.by_member.insert(member.id.clone(), Hash { hash, compact_revision });
            }
            Err(error) => hashes.error = Some(format!("{}: {error}", member.label())),
        }
    }
    hashes
}

/// Finds the largest prefixes. Reads from a follower if there is one, to spare the leader.
async fn prefixes(answers: &mut [Answer]) -> Prefixes {
    let is_able = |answer: &&mut Answer| answer.client.is_some() && answer.member.other_cluster.is_none();
    let mut able: Vec<&mut Answer> = answers.iter_mut().filter(is_able).collect();
    able.sort_by_key(|answer| answer.member.is_leader());
    let Some(client) = able.into_iter().next().and_then(|answer| answer.client.as_mut()) else {
        return Prefixes { error: Some("no member answers".to_owned()), ..Prefixes::default() };
    };
    let (largest, read) = space::largest(client, KEYS_TIME, KEYS_BYTES_MAX, PREFIXES).await;
    let error = read.as_ref().err().map(CallError::to_string);
    Prefixes { largest, is_complete: read.unwrap_or(false), error }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(endpoint: &str, id: u64) -> Answer {
        let mut answer = Answer::failed(endpoint, "refused");
        if id != 0 {
            answer.member.id = hex(id);
            answer.member.status = Some(Status::default());
        }
        answer
    }

    #[test]
    fn each_member_is_asked_and_shown_once() {
        let listed = |id, url: &str| pb::Member {
            id,
            name: format!("m{id}"),
            client_urls: Some(url).filter(|url| !url.is_empty()).map(str::to_owned).into_iter().collect(),
            ..Default::default()
        };
        let list =
            [listed(1, "http://a:1"), listed(2, "http://b:1/"), listed(3, "http://c:1"), listed(4, "")];
        let asked = || vec![answer("x:1", 0), answer("b:1", 0), answer("localhost:1", 1), answer("a:1", 1)];
        assert_eq!(missing(&list, &asked()), ["http://c:1"]);
        let shown = |cluster| {
            let arranged = arrange(asked(), &list, cluster);
            arranged.iter().map(|answer| answer.member.label().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(shown(true), ["m1", "m2", "m3", "m4", "x:1"]);
        assert_eq!(shown(false), ["m1", "m2", "x:1"]);
    }

    #[test]
    fn a_member_of_another_cluster_is_known_by_its_url() {
        let listed =
            |id, url: &str| pb::Member { id, client_urls: vec![url.to_owned()], ..Default::default() };
        let list = [listed(1, "http://a:1"), listed(2, "http://b:1"), listed(3, "http://c:1")];
        let of = |cluster_id, endpoint, id, list: &[pb::Member]| Answer {
            cluster_id,
            list: list.to_vec(),
            ..answer(endpoint, id)
        };
        let mut answers = vec![of(8, "c:1", 9, &list[2..]), of(7, "a:1", 1, &list)];
        assert_eq!(main_cluster(&answers), 7, "it has more members");
        mark_others(&mut answers, 7);
        let arranged = arrange(answers, &list, true);
        let others: Vec<_> = arranged.iter().map(|answer| answer.member.other_cluster.as_deref()).collect();
        assert_eq!(others, [None, None, Some("8")]);
        assert_eq!(arranged[2].member.id, "3", "its ID in this cluster");
        assert_eq!(main_cluster(&[]), 0);
    }

    #[test]
    fn alarms_are_told_from_other_errors() {
        let errors = ["etcdserver: no leader", "memberID:17 alarm:NOSPACE "].map(str::to_owned);
        let response = pb::StatusResponse { errors: errors.to_vec(), ..Default::default() };
        let (status, alarms) = of_status(response);
        assert_eq!(status.errors, errors[..1]);
        assert_eq!(alarms, [Alarm { member: "11".to_owned(), alarm: "NOSPACE".to_owned() }]);
    }
}
