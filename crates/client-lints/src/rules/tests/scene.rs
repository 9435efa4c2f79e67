//! Builds records by hand.

use bytes::Bytes;

use crate::record::{
    Answer, Call, Change, Delivered, Edit, Pair, Put, Record, Renewal, RenewalStream, Request, SECOND, Span,
    Time, Watch, Write,
};
use crate::{Level, RULES, check};

pub const LEASE: i64 = 0x77;

/// Builds a record. Times are in tenths of a second.
pub struct Scene {
    pub record: Record,
    revision: i64,
}

pub fn at(tenths: u64) -> Time {
    tenths * SECOND / 10
}

pub fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub fn put(key: &str, value: &str, lease: i64) -> Edit {
    Edit { span: Span::of(&bytes(key)), put: Some(Put { value: bytes(value), lease }) }
}

pub fn everything_below(prefix: &str) -> Span {
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().unwrap() += 1;
    Span { key: bytes(prefix), end: end.into() }
}

/// Three clients, each with the connection of its own number, for twenty seconds.
impl Default for Scene {
    fn default() -> Scene {
        let mut record = Record { end: at(200), ..Record::default() };
        for name in ["a", "b", "c"] {
            let client = record.client(name.to_owned());
            record.connected(client);
        }
        Scene { record, revision: 0 }
    }
}

impl Scene {
    pub fn call(&mut self, tenths: u64, client: usize, request: Request, answer: Answer) -> &mut Call {
        let (at, text) = (at(tenths), format!("{request:?}"));
        let answer = Answer { revision: self.revision, succeeded: true, ..answer };
        let told = Some((at + 1_000, Delivered::Answer));
        self.record.calls.push(Call {
            client,
            member: None,
            at,
            request,
            text,
            caller: None,
            answer: Some(answer),
            told,
        });
        self.record.calls.last_mut().unwrap()
    }

    pub fn write(&mut self, tenths: u64, client: usize, write: Write) -> &mut Call {
        self.revision += 1;
        let changes =
            write.edits.iter().map(|edit| Change { key: edit.span.key.clone(), put: edit.put.clone() });
        let answer = Answer { changes: changes.collect(), ..Answer::default() };
        self.call(tenths, client, Request::Write(write), answer)
    }

    pub fn put(&mut self, tenths: u64, client: usize, key: &str, value: &str) -> &mut Call {
        self.write(tenths, client, Write { edits: vec![put(key, value, 0)], ..Write::default() })
    }

    /// Deletes a prefix, with a response that does not name the keys.
    pub fn clear(&mut self, tenths: u64, client: usize, prefix: &str) {
        self.revision += 1;
        let span = everything_below(prefix);
        let write = Write { edits: vec![Edit { span: span.clone(), put: None }], ..Write::default() };
        self.call(tenths, client, Request::Write(write), Answer { cleared: vec![span], ..Answer::default() });
    }

    pub fn revoke(&mut self, tenths: u64, client: usize) {
        self.revision += 1;
        self.call(tenths, client, Request::Revoke { lease: LEASE }, Answer::default());
    }

    pub fn attach(&mut self, tenths: u64, client: usize, key: &str, lease: i64) {
        self.write(tenths, client, Write { edits: vec![put(key, "up", lease)], ..Write::default() });
    }

    pub fn guarded(&mut self, tenths: u64, client: usize, key: &str, value: &str) -> &mut Call {
        self.write(
            tenths,
            client,
            Write {
                is_guarded: true,
                compared: vec![Span::of(&bytes(key))],
                edits: vec![put(key, value, 0)],
                ..Write::default()
            },
        )
    }

    pub fn get(&mut self, tenths: u64, client: usize, key: &str, value: &str) {
        let request =
            Request::Read { span: Span::of(&bytes(key)), revision: 0, is_complete: true, created_max: 0 };
        let found = vec![Pair { key: bytes(key), value: bytes(value) }];
        self.call(tenths, client, request, Answer { found, ..Answer::default() });
    }

    pub fn list(&mut self, tenths: u64, prefix: &str) {
        let request =
            Request::Read { span: everything_below(prefix), revision: 0, is_complete: true, created_max: 0 };
        self.call(tenths, 1, request, Answer::default());
    }

    pub fn grant(&mut self, tenths: u64, ttl: i64) {
        self.call(tenths, 1, Request::Grant { ttl }, Answer { lease: LEASE, ttl, ..Answer::default() });
    }

    pub fn lock(&mut self, tenths: u64, client: usize, lease: i64) -> Bytes {
        self.revision += 1;
        let key = bytes(&format!("lock/{lease:x}"));
        let answer = Answer { key: key.clone(), ..Answer::default() };
        self.call(tenths, client, Request::Acquire { name: bytes("lock"), lease }, answer);
        key
    }

    pub fn unlock(&mut self, tenths: u64, client: usize, key: Bytes) {
        self.call(tenths, client, Request::Release { key }, Answer::default());
    }

    /// A renewal on a stream of its own number.
    pub fn renew(&mut self, tenths: u64, stream: usize, ttl: i64) {
        while self.record.streams.len() <= stream {
            self.record.streams.push(RenewalStream { connection: 1, end: None });
        }
        let told = Some((at(tenths), ttl));
        self.record.renewals.push(Renewal { stream, lease: LEASE, at: at(tenths), told });
    }

    /// A watch of `config/` that begins with the next revision.
    pub fn watch(&mut self, tenths: u64, start: i64) -> &mut Watch {
        let (created, received) =
            if start > 0 { (self.revision, start - 1) } else { (self.revision, self.revision) };
        self.record.watches.push(Watch {
            connection: 1,
            at: at(tenths),
            caller: None,
            span: everything_below("config/"),
            start,
            is_filtered: false,
            created: Some(created),
            received,
            end: None,
        });
        self.record.watches.last_mut().unwrap()
    }

    /// The rules of all findings. A question has its mark.
    #[track_caller]
    pub fn has(&self, expected: &[&str]) {
        assert_findings(&self.record, expected);
        // Leases do expire during a stall. Nothing else may depend on the machine's load.
        if !self.record.calls.iter().any(|call| matches!(call.request, Request::Grant { .. })) {
            assert_findings(&overloaded(self.record.clone()), expected);
        }
    }
}

#[track_caller]
fn assert_findings(record: &Record, expected: &[&str]) {
    let findings = check(record);
    let mark = |level| if level == Level::Question { "?" } else { "" };
    let rules: Vec<String> = findings.iter().map(|one| format!("{}{}", one.rule, mark(one.level))).collect();
    assert_eq!(rules, expected, "{findings:#?}");
    assert!(findings.iter().all(|finding| RULES.contains(&finding.rule)));
}

/// The same record on a machine that stalls for 100 s after each tenth of a second.
fn overloaded(mut record: Record) -> Record {
    const STALL: Time = 100 * SECOND;
    let delayed = |time: Time| time + time / at(1) * STALL;
    let ends = Vec::from_iter((1..=record.end / at(1)).map(|tenth| delayed(at(tenth))));
    let mut times = vec![&mut record.end];
    for client in &mut record.clients {
        let own = client.stalls.iter().map(|stall| delayed(stall.start)..delayed(stall.end));
        client.stalls = own.chain(ends.iter().map(|end| end - STALL..*end)).collect();
        times.push(&mut client.alive_until);
    }
    for call in &mut record.calls {
        times.extend([&mut call.at].into_iter().chain(call.told.as_mut().map(|told| &mut told.0)));
    }
    for watch in &mut record.watches {
        times.extend([&mut watch.at].into_iter().chain(watch.end.as_mut().map(|end| &mut end.0)));
    }
    times.extend(record.renewals.iter_mut().map(|renewal| &mut renewal.at));
    times.extend(record.connections.iter_mut().filter_map(|connection| connection.end.as_mut()));
    times.into_iter().for_each(|time| *time = delayed(*time));
    record
}

/// The application hears of a timeout, though the write was applied.
pub fn lose(call: &mut Call) {
    call.told = Some((call.at + 1_000, Delivered::Error("etcdserver: request timed out".to_owned())));
}
