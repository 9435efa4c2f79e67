//! Blocking calls of one method, for loads whose own speed is not measured.

use std::collections::BTreeMap;

use crate::{Socket, http2};

pub struct Client {
    socket: Socket,
    http: http2::Connection,
    path: &'static str,
}

impl Client {
    pub fn connect(address: &str, path: &'static str) -> Result<Client, String> {
        Ok(Client { socket: Socket::connect(address)?, http: http2::Connection::new(address, path), path })
    }

    /// Sends all messages of a call. Returns those of its response, which has none if the call failed.
    pub fn try_call(&mut self, body: &[u8]) -> Result<Vec<u8>, String> {
        let stream = self.http.call(body, true);
        let (mut response, mut is_complete) = (Vec::new(), false);
        while !is_complete {
            self.socket.exchange(&mut self.http, |frame| {
                if frame.stream == stream {
                    response.extend_from_slice(frame.data);
                    is_complete |= frame.is_last;
                }
                Ok(())
            })?;
        }
        Ok(response)
    }

    /// Like [`Client::try_call`], but a failed call is an error.
    pub fn call(&mut self, body: &[u8]) -> Result<Vec<u8>, String> {
        let response = self.try_call(body)?;
        if response.is_empty() { Err(format!("{} failed", self.path)) } else { Ok(response) }
    }

    /// Makes a call for each body, with up to `in_flight` at the same time.
    pub fn call_all(
        &mut self,
        mut bodies: impl Iterator<Item = Vec<u8>>,
        in_flight: usize,
    ) -> Result<(), String> {
        // Whether each open call has received a message.
        let mut open = BTreeMap::new();
        loop {
            for body in bodies.by_ref().take(in_flight - open.len()) {
                open.insert(self.http.call(&body, true), false);
            }
            if open.is_empty() {
                return Ok(());
            }
            self.socket.exchange(&mut self.http, |frame| {
                if let Some(has_message) = open.get_mut(&frame.stream) {
                    *has_message |= !frame.data.is_empty();
                }
                let has_failed = frame.is_last && open.remove(&frame.stream) == Some(false);
                if has_failed { Err(format!("{} failed", self.path)) } else { Ok(()) }
            })?;
        }
    }
}

/// Watch streams on one connection. Unless [`Watches::receive`] is called, the client does not read.
pub struct Watches {
    client: Client,
    /// The incomplete response of each stream.
    received: BTreeMap<u32, Vec<u8>>,
    pub created: u64,
    pub events: u64,
}

impl Watches {
    pub fn connect(address: &str) -> Result<Watches, String> {
        let client = Client::connect(address, crate::messages::WATCH)?;
        Ok(Watches { client, received: BTreeMap::new(), created: 0, events: 0 })
    }

    /// Opens a stream with these create requests.
    pub fn open(&mut self, requests: &[u8]) -> Result<(), String> {
        let Client { socket, http, .. } = &mut self.client;
        self.received.insert(http.call(requests, false), Vec::new());
        socket.send(http)
    }

    /// Waits for frames, and counts the responses that they complete.
    pub fn receive(&mut self) -> Result<(), String> {
        let Client { socket, http, .. } = &mut self.client;
        socket.exchange(http, |frame| {
            let Some(bytes) = self.received.get_mut(&frame.stream) else { return Ok(()) };
            bytes.extend_from_slice(frame.data);
            let mut has_ended = frame.is_last;
            crate::messages::watched(bytes, |response| {
                self.created += u64::from(response.is_created);
                self.events += response.events;
                has_ended |= response.is_canceled;
            })?;
            if has_ended { Err("the server has ended a watch".to_owned()) } else { Ok(()) }
        })
    }
}
