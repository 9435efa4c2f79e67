mod pods;

use super::facts::*;
use super::finding::Severity;
use super::verdict::Report;
use super::{page, summary};
use crate::ctl::space::{Largest, Prefix, Usage};

fn member(number: u64) -> Member {
    let read = |milliseconds| Some(Read { milliseconds, error: None });
    Member {
        name: format!("m{number}"),
        id: format!("a{number}"),
        endpoint: format!("http://10.0.0.{number}:2379"),
        status: Some(Status {
            version: "3.7.1".to_owned(),
            leader: "a1".to_owned(),
            term: 4,
            committed_index: 120,
            applied_index: 120,
            revision: 90,
            db_bytes: 4_000_000,
            db_bytes_in_use: 3_000_000,
            quota_bytes: 2 << 30,
            errors: Vec::new(),
        }),
        linearizable_read: read(1.25),
        serializable_read: read(0.5),
        metrics: Some(Metrics {
            running_seconds: Some(86_400),
            wal_fsync: Some(Quantiles { count: 5000, p50_milliseconds: 1.0, p99_milliseconds: 4.0 }),
            leader_changes: Some(2),
            open_files: Some(30),
            open_files_max: Some(1024),
            ..Metrics::default()
        }),
        clock_ahead_seconds: Some(0),
        ..Member::default()
    }
}

/// Three healthy members.
pub fn healthy() -> Facts {
    let hash = Hash { hash: 7, compact_revision: 0 };
    Facts {
        time: "2026-01-02T03:04:05.678Z".to_owned(),
        members: [1, 2, 3].map(member).into(),
        hashes: Hashes {
            revision: 90,
            by_member: ["a1", "a2", "a3"].map(|id| (id.to_owned(), hash)).into(),
            error: None,
        },
        ..Facts::default()
    }
}

pub fn down(facts: &mut Facts, at: usize) {
    let Member { name, id, endpoint, peer_urls, .. } = facts.members[at].clone();
    let error = Some("connection refused".to_owned());
    facts.members[at] = Member { name, id, endpoint, peer_urls, error, ..Member::default() };
}

/// Changes a healthy cluster, and compares the verdict.
fn check(change: impl FnOnce(&mut Facts), verdict: &str) -> Report {
    let mut facts = healthy();
    change(&mut facts);
    let report = Report::new(facts);
    assert_eq!(report.verdict, verdict);
    assert_eq!(report.healthy, verdict.starts_with("healthy"));
    report
}

#[test]
fn the_verdict_names_the_most_important_finding_and_its_command() {
    check(|_| {}, "healthy: all 3 voting members answer, one of them can fail");
    check(|facts| facts.members.truncate(1), "healthy: the only member answers");
    let journal = "journalctl -u etcd -n 100";
    let dead = format!(
        "unhealthy: m2 does not answer at http://10.0.0.2:2379: connection refused; on m2: {journal}"
    );
    check(|facts| down(facts, 1), &dead);
    check(
        |facts| {
            down(facts, 1);
            facts.members[0].metrics.as_mut().unwrap().connected_peers.push("a2".to_owned());
        },
        "healthy, with a warning: m2 does not answer at http://10.0.0.2:2379: connection refused; but it is connected to \
         m1; try: etcdctl --endpoints http://10.0.0.2:2379 endpoint health",
    );
    let report = check(
        |facts| {
            down(facts, 1);
            down(facts, 2);
            facts.members[0].linearizable_read.as_mut().unwrap().error = Some("request timed out".to_owned());
        },
        "unhealthy: the cluster has no quorum and takes no writes: 1 of 3 voting members answers, 2 are needed; on m2 \
         and m3: systemctl start etcd",
    );
    assert_eq!(report.findings.len(), 4, "the failed read has the same cause: {:?}", report.findings);
    assert_eq!(
        report.findings[3].line(),
        "only if m2 and m3 can never come back: m1 has the newest data and can go on alone, and new members join it; on m1: \
         echo ETCD_FORCE_NEW_CLUSTER_ONCE=true >>/etc/default/etcd; systemctl restart etcd"
    );
    check(
        |facts| (0..3).for_each(|at| down(facts, at)),
        "unhealthy: no member answers: connection refused; try: etcdctl diagnose --endpoints HOST:2379,HOST:2379",
    );
    let refused = "etcdserver: user name is empty";
    let report = check(
        |facts| {
            facts.members.iter_mut().for_each(|member| {
                *member = Member { error: Some(refused.to_owned()), ..Member::default() };
            })
        },
        "unhealthy: the cluster does not answer without a valid user; try: etcdctl diagnose --user NAME",
    );
    assert_eq!(report.findings.len(), 1, "{:?}", report.findings);
    let alarm = Alarm { member: "a3".to_owned(), alarm: "NOSPACE".to_owned() };
    let report = check(
        |facts| {
            down(facts, 1);
            facts.alarms.insert(alarm);
        },
        "unhealthy: m3 has no space left, and the cluster takes no writes (alarm NOSPACE); try: etcdctl compaction 90; \
         etcdctl defrag --cluster; etcdctl alarm disarm",
    );
    assert_eq!(report.findings[1].line(), dead.strip_prefix("unhealthy: ").unwrap());
}

#[test]
fn only_an_outvoted_member_is_to_be_replaced() {
    let unclear = "unhealthy: members hold different data, and it is not clear which is right \
                   (alarm CORRUPT); try: etcdctl endpoint hashkv --cluster";
    let outvoted = "unhealthy: m2 holds other data than a majority (alarm CORRUPT), and may have the only copy of some \
                    writes, so save a snapshot of it first; try: \
                    etcdctl member replace a2 http://HOST:2380 --remove-first";
    // The hash of each member, and the alarm's member.
    for (hashes, blamed, verdict) in [
        ([7, 8, 7], "a2", outvoted),
        ([8, 7, 7], "a2", unclear),
        ([7, 8, 9], "a2", unclear),
        ([7, 8, 9], "0", unclear),
    ] {
        let change = |facts: &mut Facts| {
            facts.command.cluster = true;
            let hashes = hashes.map(|hash| Hash { hash, compact_revision: 0 });
            facts.hashes.by_member = ["a1", "a2", "a3"].map(str::to_owned).into_iter().zip(hashes).collect();
            facts.alarms.insert(Alarm { member: blamed.to_owned(), alarm: "CORRUPT".to_owned() });
        };
        check(change, verdict);
    }
}

#[test]
fn a_member_with_a_cluster_of_its_own_learns_the_way_back() {
    let stray = |facts: &mut Facts| {
        facts.members[2].other_cluster = Some("c9".to_owned());
        facts.members[2].peer_urls = vec!["http://10.0.0.3:2380".to_owned()];
        // It has little in its log, and leads itself.
        let status = facts.members[2].status.as_mut().unwrap();
        (status.leader, status.applied_index) = ("a3".to_owned(), 5);
        facts.members[0].status.as_mut().unwrap().committed_index = 90_000;
        facts.members[0].status.as_mut().unwrap().applied_index = 90_000;
        facts.members[1].status.as_mut().unwrap().applied_index = 90_000;
    };
    let report = check(
        stray,
        "unhealthy: m3 has begun a cluster of its own (c9): its data directory was empty and its --initial-cluster wrong. \
         Stop it, set its data directory aside, and start it with the settings that this prints; try: etcdctl --endpoints \
         http://10.0.0.1:2379 member replace a3 http://10.0.0.3:2380 --remove-first",
    );
    assert_eq!(report.findings.len(), 1, "{:?}", report.findings);
    assert_eq!(super::verdict::summary(&report.facts), "2 of 3 voting members answer, none of them can fail");
    assert!(summary(&report).contains("│ other cluster │"), "{}", summary(&report));
    let with_variable = |facts: &mut Facts| {
        stray(facts);
        facts.command.has_variable = true;
    };
    let mut facts = healthy();
    with_variable(&mut facts);
    let command = &Report::new(facts).findings[0].command;
    assert!(
        command.starts_with("ETCDCTL_ENDPOINTS=http://10.0.0.1:2379 etcdctl member replace a3 "),
        "{command}"
    );
    check(
        |facts| facts.members[2].other_cluster = Some("c9".to_owned()),
        "unhealthy: m3 belongs to another cluster (c9); try: etcdctl --endpoints http://10.0.0.3:2379 member list",
    );
}

#[test]
fn a_full_disk_is_named_as_the_cause() {
    let full = |facts: &mut Facts, by_metric: bool| {
        facts.members[1].metrics.as_mut().unwrap().is_disk_full = by_metric;
        let status = facts.members[1].status.as_mut().unwrap();
        status.errors.push(detcd_driver::DISK_FULL.to_owned());
        status.applied_index = 1;
        let error = Some("context deadline exceeded".to_owned());
        facts.members[1].linearizable_read = Some(Read { error, ..Read::default() });
    };
    for by_metric in [true, false] {
        let report = check(
            |facts| full(facts, by_metric),
            "unhealthy: the disk of m2 is full: it stores nothing new, and goes on by itself once there is space; on m2: df -h",
        );
        assert_eq!(report.findings.len(), 1, "the rest follows from it: {:?}", report.findings);
    }
}

#[test]
fn a_compaction_may_not_be_enough_for_the_quota() {
    let verdict = |is_complete| {
        let mut facts = healthy();
        facts.alarms.insert(Alarm { member: "a3".to_owned(), alarm: "NOSPACE".to_owned() });
        facts.members[2].status.as_mut().unwrap().db_bytes_in_use = 2 << 30;
        facts.prefixes = Some(Prefixes { is_complete, ..Prefixes::default() });
        Report::new(facts).verdict
    };
    let caution = "; if it comes back, keys fill the quota: ";
    assert!(verdict(false).contains(caution) && !verdict(true).contains(caution), "{}", verdict(false));
}

#[test]
fn a_member_that_has_not_started_has_no_address() {
    let waits = |facts: &mut Facts| {
        let error = Some("the member has not started yet".to_owned());
        facts.members.push(Member { id: "a4".to_owned(), error, ..Member::default() });
    };
    check(
        waits,
        "unhealthy: a4 does not answer: the member has not started yet; on a4: journalctl -u etcd -n 100",
    );
}

#[test]
fn the_members_data_is_compared_after_the_same_compaction() {
    let other = |facts: &mut Facts, compact_revision| {
        facts.hashes.by_member.insert("a2".to_owned(), Hash { hash: 8, compact_revision });
    };
    check(|facts| other(facts, 5), "healthy: all 3 voting members answer, one of them can fail");
    check(
        |facts| other(facts, 0),
        "unhealthy: members hold different data at revision 90; try: etcdctl endpoint hashkv --cluster --rev 90",
    );
}

#[test]
fn limits_are_warnings() {
    let warning = |change: fn(&mut Member), text: &str| {
        let mut facts = healthy();
        change(&mut facts.members[2]);
        let found = Report::new(facts).findings;
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].severity == Severity::Warning && found[0].text == text, "{found:?}");
    };
    let slow = |member: &mut Member| {
        member.metrics.as_mut().unwrap().wal_fsync =
            Some(Quantiles { count: 5000, p50_milliseconds: 2.0, p99_milliseconds: 31.0 });
    };
    warning(slow, "the disk of m3 is slow: WAL fsync p99 is 31 ms");
    warning(|member| member.clock_ahead_seconds = Some(9), "the clock of m3 is 9 s ahead of that of m1");
    // The other two agree.
    warning(|member| member.clock_ahead_seconds = Some(-3600), "the clock of m3 is 60 min behind that of m2");
    warning(
        |member| member.status.as_mut().unwrap().db_bytes = 1_000_000_000,
        "997 MB of the database file of m3 are free",
    );
    let expires = |member: &mut Member| {
        let certificates = &mut member.metrics.as_mut().unwrap().certificates;
        certificates.insert("/etc/it's.crt".to_owned(), 86_400 * 3);
    };
    warning(expires, "/etc/it's.crt of m3 expires in 3 days");
    let mut facts = healthy();
    expires(&mut facts.members[0]);
    assert_eq!(Report::new(facts).findings[0].command, r"openssl x509 -noout -dates -in '/etc/it'\''s.crt'");
}

#[test]
fn text_of_users_stays_text_on_the_page() {
    const KEY: &str = "/<script>alert(1)</script>&\"'";
    let escaped = "/&lt;script&gt;alert(1)&lt;/script&gt;&amp;&quot;&#39;";
    let mut facts = healthy();
    let usage = Usage { keys: 1, bytes: 2, versions: 3 };
    let by_bytes = vec![Prefix { prefix: KEY.to_owned(), usage }];
    facts.prefixes =
        Some(Prefixes { largest: Largest { by_bytes, ..Largest::default() }, ..Prefixes::default() });
    facts.members[1].name = KEY.to_owned();
    facts.members[1].endpoint = KEY.to_owned();
    facts.members[1].error = Some(KEY.to_owned());
    let text = KEY.to_owned();
    let message =
        Message { level: text.clone(), text: text.clone(), fields: text.clone(), ..Message::default() };
    facts.logs.push(Log { file: text.clone(), messages: vec![message], tail: vec![text] });
    let report = Report::new(facts);
    let page = page::page(&report);
    assert!(!page.contains("<script") && page.matches(escaped).count() > 10, "{page}");
    let json: serde_json::Value = serde_json::to_value(&report).unwrap();
    assert_eq!(json["prefixes"]["by_bytes"][0]["prefix"], KEY);
}

#[test]
fn a_page_and_a_summary_show_each_member() {
    let report = check(
        |facts| down(facts, 1),
        "unhealthy: m2 does not answer at http://10.0.0.2:2379: connection refused; on m2: \
         journalctl -u etcd -n 100",
    );
    let page = page::page(&report);
    for part in [
        "<title>etcd: unhealthy</title>",
        "<h1>✗ Unhealthy</h1><p>m2 does not answer",
        "<small>etcd, 2026-01-02 03:04:05 UTC</small>",
        "<dt>Quorum<dd>2 of 3 voting members answer, none of them can fail\n",
        "<h3>m1 <small>leader</small></h3>",
        "<h3>m2 <small>no answer</small></h3>\n<dl><dt class=problem>No answer<dd>connection refused",
        "<dt>WAL fsync<dd>fine: p50 1.0 ms, p99 4.0 ms (limit 10 ms)\n",
        "<dt>Database<dd>4.0 MB, 3.0 MB in use\n<dt>Quota<dd>2.1 GB, 0 % used\n",
    ] {
        assert!(page.contains(part), "{part} in {page}");
    }
    let text = summary(&report);
    assert!(text.contains("│     m1 │    leader │   3.7.1 │    4 │  4.0 MB │ 2.1 GB │ 1.2 ms │"), "{text}");
    assert!(text.contains("│     m2 │ no answer │         │"), "{text}");
}

#[test]
fn a_member_with_less_or_another_history_is_never_told_to_go_on_alone() {
    let advice = |change: &dyn Fn(&mut [&mut Status; 2])| {
        let mut facts = Facts { hashes: Hashes::default(), ..healthy() };
        down(&mut facts, 0);
        let [_, one, two] = &mut facts.members[..] else { panic!() };
        for member in [&mut *one, &mut *two] {
            member.linearizable_read.as_mut().unwrap().error = Some("request timed out".to_owned());
        }
        change(&mut [one, two].map(|member| member.status.as_mut().unwrap()));
        let findings = Report::new(facts).findings;
        let forced = findings.iter().filter(|finding| finding.command.contains("FORCE"));
        (forced.map(|finding| finding.place.clone()).collect::<Vec<_>>(), findings)
    };
    let ahead = |status: &mut Status| (status.committed_index, status.applied_index) = (500, 500);
    assert_eq!(advice(&|[one, _]| ahead(one)).0, ["m2"]);
    // Elections make entries and no revisions.
    let (forced, findings) = advice(&|[one, _]| {
        ahead(one);
        one.revision = 4;
    });
    assert!(
        forced.is_empty() && findings.last().unwrap().text.contains("different histories"),
        "{findings:?}"
    );
    assert!(advice(&|both| both.iter_mut().for_each(|status| status.revision = 1)).0.is_empty());
    let (forced, _) = advice(&|[one, two]| {
        ahead(one);
        two.errors.push(format!("{}a2", detcd_driver::PEER_LOST_DATA));
    });
    assert_eq!(forced, ["m3"]);
    let (forced, findings) =
        advice(&|[one, _]| one.errors.push(format!("{}a1", detcd_driver::OLD_DATA_ELSEWHERE)));
    assert_eq!(forced, ["m1"]);
    assert!(findings[0].text.starts_with("the cluster has two histories: the old data is on m1,"));
}

#[test]
fn the_page_shows_backend_commits_only_if_they_are_not_the_wal_fsyncs() {
    for is_separate in [false, true] {
        let mut facts = healthy();
        let metrics = facts.members[0].metrics.as_mut().unwrap();
        let mut commit = metrics.wal_fsync.unwrap();
        commit.p99_milliseconds += if is_separate { 1.0 } else { 0.0 };
        metrics.backend_commit = Some(commit);
        assert_eq!(page::page(&Report::new(facts)).contains("Backend commit"), is_separate);
    }
}
