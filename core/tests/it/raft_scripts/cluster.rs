//! A Raft cluster driven by a script. Each member has a separate clock, and messages stay queued until the script
//! delivers them.
//!
//! | command | effect |
//! |---|---|
//! | `cluster n=3 [spare=1] [disk=manual] [prevote=off] [bytes=N] [inflight=N] [uncommitted=N]` | members 1 to n are voters; spare members have not joined yet. By default a write is durable immediately |
//! | `node 2 terms=1,1,2 [term=2] [vote=1] [commit=1] [base=I/T]` | restarts member 2 with this log |
//! | `campaign 1` | fires member 1's election timer |
//! | `elect 1` | `campaign`, then `settle`, without output |
//! | `settle` | delivers messages and completes writes until the cluster is idle |
//! | `tick 1 300ms` | advances member 1's clock and fires its timers in order |
//! | `propose 1 a b` | proposes entries in one turn |
//! | `read 1 ctx=7` | requests a read index |
//! | `transfer 1 [to=2]` | transfers the leadership |
//! | `conf-change 1 v4 l5 r1 [explicit]`, `conf-change 1 leave` | adds a voter or learner, removes a member, or leaves the joint configuration |
//! | `deliver all`, `deliver 1->2 [first=N]`, `deliver 1->2,3` | delivers in send order; a named link takes one turn |
//! | `drop all`, `drop 1->2 [first=N]`, `repeat 1->2`, `queue` | drops, duplicates or prints queued messages |
//! | `append 1->2 term=3 prev=2/1 [terms=1,1] [commit=5]` | injects a `MsgApp` that member 1 could have sent earlier |
//! | `snap 1->2 term=3 at=2/1 [voters=1,2] [learners=] [outgoing=]` | injects a `MsgSnap` |
//! | `cut 3`, `heal 3` | starts or stops dropping newly sent messages from and to member 3 |
//! | `persist 2` | completes member 2's in-flight write (`disk=manual`) |
//! | `crash 2 [kept]`, `crash 2 torn`, `restart 2` | the in-flight write is lost, kept, or kept without its final hard state |
//! | `lost 1 2` | tells member 1 that its connection to member 2 broke |
//! | `gone 2` | gives member 2 evidence that its leader is gone |
//! | `checkpoint 1 [keep=N]` | snapshots the applied state, and compacts the log to the last N applied entries |
//! | `restore 3` | reports that the snapshot offered to member 3 is durable there |
//! | `shipped 1->3 at=5 [failed]` | reports the result of a snapshot transfer to member 1 |
//! | `status [1]` | prints the Raft status |
//! | `quietly COMMAND` | runs a command without output |
use super::show;
use crate::raft_machine::{Disk, Machine, Settings, tear_write, voters};
use bytes::Bytes;
use detcd_core::raft::Raft;
use detcd_core::{MemberId, Moment, SeededBugs, Span};
use detcd_proto::Message as _;
use detcd_proto::raftpb::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState, Entry, EntryType,
    HardState, Message, MessageType, Snapshot, SnapshotMetadata,
};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct Cluster {
    settings: Settings,
    nodes: BTreeMap<u64, Node>,
    initial_conf_state: ConfState,
    queue: Vec<Message>,
    isolated_members: BTreeSet<u64>,
    is_disk_manual: bool,
    output: String,
}

struct Node {
    machine: Machine,
    now: Moment,
    /// The last commit index printed for this member.
    printed_commit: u64,
    /// A snapshot that was offered and is not restored yet.
    offered_snapshot: Option<SnapshotMetadata>,
}

/// A parsed script command: its positional words in order, and its `name=value` arguments.
struct CommandArgs<'a> {
    positional: Vec<&'a str>,
    named: BTreeMap<&'a str, &'a str>,
}

impl<'a> CommandArgs<'a> {
    fn parse(line: &'a str) -> CommandArgs<'a> {
        let (named, positional): (Vec<&str>, Vec<&str>) =
            line.split_whitespace().partition(|word| word.contains('='));
        CommandArgs { positional, named: named.into_iter().filter_map(|word| word.split_once('=')).collect() }
    }

    fn member(&self, at: usize) -> u64 {
        self.positional[at].parse().expect("a member's number")
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.named.get(name).map(|value| value.parse().expect("a number"))
    }

    /// Parses the argument `name` as `index/term`; `(0, 0)` if it is absent.
    fn index_and_term(&self, name: &str) -> (u64, u64) {
        let Some(text) = self.named.get(name) else { return (0, 0) };
        let (index, term) = text.split_once('/').expect("index/term");
        (index.parse().expect("an index"), term.parse().expect("a term"))
    }

    /// Builds one entry for each term in the `terms=` argument, starting at index `after + 1`.
    fn entries(&self, after: u64) -> Vec<Entry> {
        let terms = self.named.get("terms").copied().unwrap_or_default().split(',');
        let entry = |(term, index): (&str, u64)| Entry {
            term: term.parse().expect("a term"),
            index,
            data: Some(Bytes::from(format!("{index}.{term}"))),
            ..Entry::default()
        };
        terms.filter(|term| !term.is_empty()).zip(after + 1..).map(entry).collect()
    }
}

impl Cluster {
    pub fn new(bugs: SeededBugs) -> Cluster {
        let settings = Settings {
            message_bytes_max: 1 << 20,
            inflight_messages_max: 16,
            uncommitted_bytes_max: 1 << 20,
            bugs,
            ..Settings::default()
        };
        Cluster { settings, ..Cluster::default() }
    }

    /// Runs a script command and returns its output.
    pub fn run_command(&mut self, line: &str) -> String {
        self.output.clear();
        self.dispatch_command(line);
        std::mem::take(&mut self.output)
    }

    fn dispatch_command(&mut self, line: &str) {
        let args = CommandArgs::parse(line);
        let rest = &args.positional[1..];
        match args.positional[0] {
            "quietly" => {
                self.dispatch_command(line.split_once(' ').expect("a command").1);
                self.output.clear();
            }
            "cluster" => self.init_cluster(&args),
            "node" => self.restart_with_log(&args),
            "campaign" => self.campaign(args.member(1)),
            "elect" => {
                self.campaign(args.member(1));
                self.run_until_idle();
                self.output.clear();
            }
            "settle" => self.run_until_idle(),
            "tick" => {
                let millis = rest[1].trim_end_matches("ms").parse().expect("milliseconds");
                self.tick(args.member(1), Span::millis(millis));
            }
            "propose" => {
                let data: Vec<Bytes> = rest[1..].iter().map(|word| Bytes::from(word.to_string())).collect();
                self.turn(args.member(1), |raft, _| {
                    let results = data.into_iter().map(|data| raft.propose(EntryType::EntryNormal, data));
                    results.filter_map(Result::err).map(|error| error.to_string()).collect()
                });
            }
            "read" => {
                let ctx = args.number("ctx").expect("ctx=");
                self.turn(args.member(1), |raft, _| error(raft.read_index(ctx)));
            }
            "gone" => self.turn(args.member(1), |raft, now| {
                raft.suspect_leader(now);
                Vec::new()
            }),
            "transfer" => {
                let to = args.number("to").map(MemberId);
                self.turn(args.member(1), |raft, now| error(raft.transfer_leadership(now, to).map(|_| ())));
            }
            "conf-change" => {
                let (kind, data) =
                    (EntryType::EntryConfChangeV2, parse_conf_change(&rest[1..]).encode_to_vec());
                self.turn(args.member(1), |raft, _| error(raft.propose(kind, Bytes::from(data))));
            }
            "deliver" if rest == ["all"] => self.deliver_all(),
            "deliver" => {
                for (from, to) in parse_links(rest[0]) {
                    let messages = self.take_messages(from, to, args.number("first"));
                    self.deliver(to, messages);
                }
            }
            "drop" if rest == ["all"] => self.queue.clear(),
            "drop" => {
                for (from, to) in parse_links(rest[0]) {
                    self.take_messages(from, to, args.number("first"));
                }
            }
            "repeat" => {
                for (from, to) in parse_links(rest[0]) {
                    let again: Vec<Message> = self.queued_on_link(from, to).cloned().collect();
                    self.queue.extend(again);
                }
            }
            "queue" => {
                for message in &self.queue {
                    self.output.push_str(&format!("{}\n", show::message(message)));
                }
            }
            "append" => self.inject_append(rest[0], &args),
            "snap" => self.inject_snapshot(rest[0], &args),
            "cut" => self.isolated_members.extend([args.member(1)]),
            "heal" => {
                self.isolated_members.remove(&args.member(1));
            }
            "persist" => self.persist(args.member(1)),
            "crash" => {
                let (kept, is_torn) = (rest.contains(&"kept"), rest.contains(&"torn"));
                self.machine(args.member(1)).crash(|write| match (kept, is_torn) {
                    (true, _) => Some(write),
                    (false, true) => Some(tear_write(write, usize::MAX)),
                    (false, false) => None,
                });
            }
            "restart" => self.start(args.member(1)),
            "lost" => {
                let peer = MemberId(args.member(2));
                self.turn(args.member(1), |raft, _| {
                    raft.report_unreachable(peer);
                    Vec::new()
                });
            }
            "checkpoint" => self.checkpoint(args.member(1), args.number("keep").unwrap_or(0)),
            "restore" => {
                let Some(snapshot) = self.node(args.member(1)).offered_snapshot.take() else {
                    return self.output.push_str("nothing to restore\n");
                };
                self.turn(args.member(1), |raft, now| {
                    let is_done = raft.restore(now, &snapshot);
                    (!is_done).then(|| "it is not needed any more".to_string()).into_iter().collect()
                });
            }
            "shipped" => {
                let (index, complete) = (args.number("at").expect("at="), !rest.contains(&"failed"));
                for (from, to) in parse_links(rest[0]) {
                    self.turn(from, |raft, _| {
                        raft.report_snapshot(MemberId(to), index, complete);
                        Vec::new()
                    });
                }
            }
            "status" => {
                let only_member = rest.first().map(|_| args.member(1));
                self.print_status(only_member);
            }
            other => panic!("no such command: {other}"),
        }
    }

    fn init_cluster(&mut self, args: &CommandArgs<'_>) {
        *self = Cluster { output: std::mem::take(&mut self.output), ..Cluster::new(self.settings.bugs) };
        self.is_disk_manual = args.named.get("disk") == Some(&"manual");
        let Settings { message_bytes_max, inflight_messages_max, uncommitted_bytes_max, .. } = self.settings;
        self.settings.pre_vote = args.named.get("prevote") != Some(&"off");
        self.settings.message_bytes_max =
            args.number("bytes").map_or(message_bytes_max, |bytes| bytes as usize);
        self.settings.inflight_messages_max = args
            .number("inflight")
            .map_or(inflight_messages_max, |inflight_messages_max| inflight_messages_max as usize);
        self.settings.uncommitted_bytes_max = args.number("uncommitted").unwrap_or(uncommitted_bytes_max);
        let n = args.number("n").expect("n=");
        self.initial_conf_state = voters(1..=n);
        for member in 1..=n + args.number("spare").unwrap_or(0) {
            self.start_with_disk(member, Disk::default());
        }
    }

    fn restart_with_log(&mut self, args: &CommandArgs<'_>) {
        let base = args.index_and_term("base");
        let entries = args.entries(base.0);
        let last_term = entries.last().map_or(base.1, |entry| entry.term);
        let hard_state = HardState {
            term: args.number("term").unwrap_or(last_term),
            vote: args.number("vote").unwrap_or(0),
            commit: args.number("commit").unwrap_or(0),
        };
        self.start_with_disk(args.member(1), Disk { base, entries, hard_state, snapshot: None });
    }

    fn start_with_disk(&mut self, member: u64, disk: Disk) {
        let machine = Machine { disk, ..Machine::default() };
        let node =
            Node { machine, now: Moment(0) + Span::secs(1), printed_commit: 0, offered_snapshot: None };
        self.nodes.insert(member, node);
        self.start(member);
    }

    fn start(&mut self, member: u64) {
        let node = self.nodes.get_mut(&member).expect("a member of this cluster");
        let raft = node.machine.disk.start(member, &self.initial_conf_state, self.settings, member, node.now);
        node.machine.raft = Some(raft);
        (node.printed_commit, node.offered_snapshot) = (0, None);
        self.turn(member, |_, _| Vec::new());
    }

    fn checkpoint(&mut self, member: u64, keep: u64) {
        let machine = self.machine(member);
        let raft = machine.raft.as_ref().expect("it runs");
        let index = raft.status().applied;
        let term = raft.entry_term(index).expect("the last applied entry is held");
        let snapshot = SnapshotMetadata { conf_state: raft.conf_state(), index, term };
        machine.disk.store_checkpoint(snapshot.clone());
        self.turn(member, |raft, _| {
            raft.register_snapshot(snapshot);
            raft.evict_upto(index.saturating_sub(keep));
            Vec::new()
        });
        let machine = self.machine(member);
        machine.disk.compact_log(machine.raft.as_ref().expect("it runs").base().0);
    }

    fn machine(&mut self, member: u64) -> &mut Machine {
        &mut self.node(member).machine
    }

    fn node(&mut self, member: u64) -> &mut Node {
        self.nodes.get_mut(&member).expect("a member of this cluster")
    }

    fn campaign(&mut self, member: u64) {
        let node = self.node(member);
        let due = node.machine.raft.as_ref().expect("it runs").deadline();
        assert_ne!(due, Moment(u64::MAX), "it never campaigns");
        node.now = node.now.max(due);
        self.turn(member, |raft, now| {
            raft.tick(now);
            Vec::new()
        });
    }

    fn tick(&mut self, member: u64, span: Span) {
        let end = self.node(member).now + span;
        loop {
            let node = self.node(member);
            let due = node.machine.raft.as_ref().expect("it runs").deadline();
            if due > end {
                node.now = end;
                return;
            }
            node.now = node.now.max(due);
            self.turn(member, |raft, now| {
                raft.tick(now);
                Vec::new()
            });
        }
    }

    /// Runs one turn of a member: passes it `input`, then executes and prints everything that Raft emits.
    fn turn(&mut self, member: u64, input: impl FnOnce(&mut Raft, Moment) -> Vec<String>) {
        let now = self.node(member).now;
        let Some(mut raft) = self.machine(member).raft.take() else {
            self.output.push_str(&format!("{member}: is down\n"));
            return;
        };
        for error in input(&mut raft, now) {
            self.output.push_str(&format!("{member}: refuses: {error}\n"));
        }
        loop {
            raft.flush(now);
            for note in raft.take_notes() {
                self.output.push_str(&format!("{member}: {note}\n"));
            }
            for message in raft.take_messages() {
                self.send(*message);
            }
            if let Some(snapshot) = raft.take_received_snapshot() {
                self.output.push_str(&format!("{member}: wants {}\n", show::snapshot(&snapshot)));
                self.node(member).offered_snapshot = Some(snapshot);
            }
            let mut again = false;
            if let Some(write) = raft.take_write() {
                self.output.push_str(&format!("{member}: {}\n", show::write(&write)));
                self.machine(member).write_in_flight = Some(write);
                if !self.is_disk_manual {
                    let number = self.machine(member).complete_write().expect("a write was started");
                    raft.on_persisted(now, number);
                    again = true;
                }
            }
            if raft.commit() > self.node(member).printed_commit {
                self.node(member).printed_commit = raft.commit();
                self.output.push_str(&format!("{member}: commit {}\n", raft.commit()));
            }
            if let Some(index) = raft.take_restored_index() {
                self.output.push_str(&format!("{member}: jumps to {index}\n"));
            }
            self.apply(member, &mut raft, now);
            for (ctx, index) in raft.take_read_states() {
                self.output.push_str(&format!("{member}: may read ctx={ctx} at {index}\n"));
            }
            if !again && raft.deadline() > Moment(0) {
                break;
            }
            raft.tick(now);
        }
        self.machine(member).raft = Some(raft);
    }

    fn apply(&mut self, member: u64, raft: &mut Raft, now: Moment) {
        loop {
            let batch = raft.take_committed(1 << 20);
            if batch.is_empty() {
                return;
            }
            for entry in batch {
                self.output.push_str(&format!("{member}: applies {}\n", show::entry(&entry)));
                if entry.r#type == EntryType::EntryConfChangeV2 as i32 {
                    let change = ConfChangeV2::decode(entry.data.unwrap_or_default()).expect("a change");
                    raft.apply_conf_change(now, &change);
                }
            }
        }
    }

    fn send(&mut self, message: Message) {
        let lost =
            self.isolated_members.contains(&message.from) || self.isolated_members.contains(&message.to);
        self.output.push_str(&format!("{}{}\n", show::message(&message), if lost { " (lost)" } else { "" }));
        if !lost {
            self.queue.push(message);
        }
    }

    fn deliver_all(&mut self) {
        for _ in 0..1000 {
            if self.queue.is_empty() {
                return;
            }
            let message = self.queue.remove(0);
            self.deliver(message.to, vec![message]);
        }
        panic!("the messages never end");
    }

    fn inject_append(&mut self, link: &str, args: &CommandArgs<'_>) {
        let (index, log_term) = args.index_and_term("prev");
        for (from, to) in parse_links(link) {
            let message = Message {
                r#type: MessageType::MsgApp as i32,
                from,
                to,
                term: args.number("term").expect("term="),
                index,
                log_term,
                entries: args.entries(index),
                commit: args.number("commit").unwrap_or(0),
                ..Message::default()
            };
            self.deliver(to, vec![message]);
        }
    }

    fn inject_snapshot(&mut self, link: &str, args: &CommandArgs<'_>) {
        let (index, term) = args.index_and_term("at");
        let ids = |name| {
            let list = args.named.get(name).copied().unwrap_or_default();
            let ids = list.split(',').filter(|id| !id.is_empty());
            ids.map(|id| id.parse().expect("a member's number")).collect()
        };
        let conf_state = ConfState {
            voters: ids("voters"),
            learners: ids("learners"),
            voters_outgoing: ids("outgoing"),
            ..ConfState::default()
        };
        for (from, to) in parse_links(link) {
            let metadata = SnapshotMetadata { conf_state: conf_state.clone(), index, term };
            let message = Message {
                r#type: MessageType::MsgSnap as i32,
                from,
                to,
                term: args.number("term").expect("term="),
                snapshot: Some(Snapshot { data: None, metadata }),
                ..Message::default()
            };
            self.deliver(to, vec![message]);
        }
    }

    fn run_until_idle(&mut self) {
        loop {
            self.deliver_all();
            let writing = self.nodes.iter().find(|(_, node)| node.machine.write_in_flight.is_some());
            let Some(member) = writing.map(|(member, _)| *member) else { return };
            self.persist(member);
        }
    }

    fn deliver(&mut self, to: u64, messages: Vec<Message>) {
        if messages.is_empty() {
            return self.output.push_str("nothing to deliver\n");
        }
        self.turn(to, |raft, now| {
            for message in messages {
                raft.step(now, MemberId(message.from), Box::new(message));
            }
            Vec::new()
        });
    }

    fn queued_on_link(&self, from: u64, to: u64) -> impl Iterator<Item = &Message> {
        self.queue.iter().filter(move |message| (message.from, message.to) == (from, to))
    }

    fn take_messages(&mut self, from: u64, to: u64, first: Option<u64>) -> Vec<Message> {
        let mut remaining = first.unwrap_or(u64::MAX);
        let mut messages = Vec::new();
        self.queue.retain(|message| {
            let matches = (message.from, message.to) == (from, to) && remaining > 0;
            if matches {
                remaining -= 1;
                messages.push(message.clone());
            }
            !matches
        });
        messages
    }

    fn persist(&mut self, member: u64) {
        let Some(number) = self.machine(member).complete_write() else {
            return self.output.push_str("nothing to persist\n");
        };
        self.turn(member, |raft, now| {
            raft.on_persisted(now, number);
            Vec::new()
        });
    }

    fn print_status(&mut self, only_member: Option<u64>) {
        for (member, node) in &self.nodes {
            if only_member.is_some_and(|only_member| only_member != *member) {
                continue;
            }
            let Some(raft) = &node.machine.raft else {
                self.output.push_str(&format!("{member}: is down\n"));
                continue;
            };
            let terms: Vec<u64> = (raft.base().0 + 1..=raft.last_index())
                .map(|index| raft.entry_term(index).expect("it holds it"))
                .collect();
            self.output.push_str(&show::status(&raft.status(), &terms));
        }
    }
}

fn error<E: std::fmt::Display>(result: Result<(), E>) -> Vec<String> {
    result.err().map(|error| error.to_string()).into_iter().collect()
}

/// Parses `1->2` or `1->2,3` into `(from, to)` pairs.
fn parse_links(text: &str) -> Vec<(u64, u64)> {
    let (from, to) = text.split_once("->").expect("1->2");
    let from = from.parse().expect("a sender");
    to.split(',').map(|to| (from, to.parse().expect("a receiver"))).collect()
}

fn parse_conf_change(args: &[&str]) -> ConfChangeV2 {
    let mut change = ConfChangeV2::default();
    for word in args {
        let kind = match &word[..1] {
            _ if *word == "explicit" => {
                change.transition = ConfChangeTransition::JointExplicit as i32;
                continue;
            }
            _ if *word == "leave" => continue,
            "v" => ConfChangeType::ConfChangeAddNode,
            "l" => ConfChangeType::ConfChangeAddLearnerNode,
            "r" => ConfChangeType::ConfChangeRemoveNode,
            other => panic!("no such change: {other}"),
        };
        let node_id = word[1..].parse().expect("a member");
        change.changes.push(ConfChangeSingle { r#type: kind as i32, node_id });
    }
    change
}
