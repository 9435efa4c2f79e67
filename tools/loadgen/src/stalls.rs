//! Heavy clients, each of which could stall a server's other clients. The probe measures by how much.

use std::time::{Duration, Instant};

use crate::Random;
use crate::client::{Client, Watches};
use crate::messages::{self, BATCH_KEYS, Request};
use crate::probe::{self, Probed};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Heavy {
    /// Eight clients ask for the ten highest values.
    Sorted,
    /// One transaction of 32 such ranges.
    SortedTxn,
    /// A watcher for every 60th key, from revision 1.
    History,
    /// 300 streams watch everything from revision 1, and never read.
    Unread,
    /// Deletes all keys with `prev_kv` under 100 watchers, of which three read.
    Delete,
    /// Revokes a lease that all keys are attached to.
    Revoke,
    /// Renews leases on one stream, as many as other cases have keys.
    Renewals,
    /// 3,000 puts in flight.
    Puts,
    /// 100 lists of all keys in flight.
    Lists,
    /// No heavy client: the probe's latency on a quiet server.
    Absent,
}

/// A heavy client for an empty server.
pub struct Stall {
    pub address: String,
    pub heavy: Heavy,
    pub keys: u32,
    pub value_bytes: usize,
    /// How long a client that repeats its work goes on.
    pub time: Duration,
    /// Time for the server to finish the background work that filling it has caused.
    pub rest: Duration,
}

/// The lease of [`Heavy::Revoke`].
const LEASE: u64 = 1;
const LEASE_SECONDS: u64 = 3600;

impl Heavy {
    pub const ALL: [(&str, Heavy); 10] = [
        ("stall-sorted", Heavy::Sorted),
        ("stall-txn", Heavy::SortedTxn),
        ("stall-history", Heavy::History),
        ("stall-unread", Heavy::Unread),
        ("stall-delete", Heavy::Delete),
        ("stall-revoke", Heavy::Revoke),
        ("stall-renewals", Heavy::Renewals),
        ("share-puts", Heavy::Puts),
        ("share-lists", Heavy::Lists),
        ("quiet", Heavy::Absent),
    ];
}

impl Stall {
    /// Fills the server, and runs the heavy client beside the probe. Returns the result of each.
    pub fn run(&self) -> Result<(Probed, Result<(), String>), String> {
        self.fill()?;
        std::thread::sleep(self.rest);
        probe::beside(&self.address, || self.work(Instant::now() + self.time))
    }

    fn client(&self, path: &'static str) -> Result<Client, String> {
        Client::connect(&self.address, path)
    }

    fn batches(&self) -> u32 {
        self.keys.div_ceil(BATCH_KEYS)
    }

    fn fill(&self) -> Result<(), String> {
        let leases = match self.heavy {
            Heavy::Renewals => self.keys.into(),
            Heavy::Revoke => LEASE,
            _ => 0,
        };
        self.client(messages::GRANT)?
            .call_all((1..=leases).map(|id| messages::grant(id, LEASE_SECONDS)), 200)?;
        if self.heavy == Heavy::Renewals {
            return Ok(());
        }
        let mut random = Random::new(1, self.value_bytes);
        let batch = |number| messages::batch(number, leases, || random.value().to_vec());
        self.client(Request::Batch.path())?.call_all((0..self.batches()).map(batch), 8)
    }

    fn work(&self, end: Instant) -> Result<(), String> {
        let is_running = || Instant::now() < end;
        match self.heavy {
            Heavy::Sorted => {
                let ranges = std::iter::repeat_with(messages::sorted).take_while(|_| is_running());
                self.client(Request::Range.path())?.call_all(ranges, 8)
            }
            Heavy::Puts => {
                let mut random = Random::new(2, self.value_bytes);
                let put = || {
                    let mut body = Vec::new();
                    Request::Put.write(&mut body, random.below(self.keys), random.value());
                    body
                };
                self.client(Request::Put.path())?
                    .call_all(std::iter::repeat_with(put).take_while(|_| is_running()), 3000)
            }
            Heavy::Lists => {
                let lists = std::iter::repeat_with(messages::list).take_while(|_| is_running());
                self.client(Request::Range.path())?.call_all(lists, 100)
            }
            Heavy::Absent => {
                std::thread::sleep(self.time);
                Ok(())
            }
            Heavy::SortedTxn => self.client(Request::Txn.path())?.call(&messages::sorted_txn(32)).map(drop),
            Heavy::History => {
                let creates: Vec<_> = (0..self.keys).step_by(60).map(messages::watch_history).collect();
                let mut watches = Watches::connect(&self.address)?;
                watches.open(&creates.concat())?;
                while watches.events == 0 || watches.events < creates.len() as u64 && is_running() {
                    watches.receive()?;
                }
                Ok(())
            }
            Heavy::Unread => {
                let mut watches = Watches::connect(&self.address)?;
                for _ in 0..300 {
                    watches.open(&messages::watch_all(1, true))?;
                    std::thread::sleep(self.time / 600);
                }
                std::thread::sleep(self.time / 2);
                Ok(())
            }
            Heavy::Delete => self.delete_under_watchers(),
            Heavy::Revoke => self.client(messages::REVOKE)?.call(&messages::lease(LEASE)).map(drop),
            Heavy::Renewals => {
                let renewals: Vec<u8> = (1..=self.keys.into()).flat_map(messages::lease).collect();
                let mut client = self.client(messages::RENEW)?;
                while is_running() {
                    let renewed = messages::renewed(&client.call(&renewals)?)?;
                    if renewed != self.keys {
                        return Err(format!("{renewed} of {} leases were renewed", self.keys));
                    }
                }
                Ok(())
            }
        }
    }

    fn delete_under_watchers(&self) -> Result<(), String> {
        let watch = |streams, prev_kv| {
            let mut watches = Watches::connect(&self.address)?;
            (0..streams).try_for_each(|_| watches.open(&messages::watch_all(0, prev_kv)))?;
            while watches.created < streams {
                watches.receive()?;
            }
            Ok::<_, String>(watches)
        };
        // etcd encodes a response for each stream: with previous values, the unread responses would take gigabytes.
        let (mut reading, _unread) = (watch(3, true)?, watch(97, false)?);
        self.client(messages::DELETE)?.call(&messages::delete_all())?;
        while reading.events < 3 * u64::from(self.batches() * BATCH_KEYS) {
            reading.receive()?;
        }
        Ok(())
    }
}
