//! Reads the body of a peer's request as a byte stream. As in etcd, the read timeout applies to each read.
use crate::protocol::read_to_end::ReadToEnd;
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use std::time::Duration;
use tokio::time::timeout;

pub struct Reader {
    body: ReadToEnd,
    read: BytesMut,
    silence_max: Duration,
}

impl Reader {
    pub fn new(body: ReadToEnd, silence_max: Duration) -> Reader {
        Reader { body, read: BytesMut::new(), silence_max }
    }

    /// Reads the whole body. `None` on an error or timeout, or if it exceeds `bytes_max`.
    pub async fn whole(mut self, bytes_max: usize) -> Option<Bytes> {
        let mut whole = BytesMut::new();
        while let Some(bytes) = self.next().await.ok()? {
            if whole.len() + bytes.len() > bytes_max {
                return None;
            }
            whole.extend_from_slice(&bytes);
        }
        Some(whole.freeze())
    }

    /// Reads the next chunk; `None` at the end of the body.
    pub async fn next(&mut self) -> Result<Option<Bytes>, String> {
        if !self.read.is_empty() {
            return Ok(Some(self.read.split().freeze()));
        }
        loop {
            match timeout(self.silence_max, self.body.frame()).await {
                Err(_) => return Err("i/o timeout".to_string()),
                Ok(None) => return Ok(None),
                Ok(Some(Err(_))) => return Err("unexpected EOF".to_string()),
                Ok(Some(Ok(frame))) => {
                    if let Ok(data) = frame.into_data()
                        && !data.is_empty()
                    {
                        return Ok(Some(data));
                    }
                }
            }
        }
    }

    pub async fn exactly(&mut self, len: usize) -> Result<Bytes, String> {
        while self.read.len() < len {
            let before = std::mem::take(&mut self.read);
            let more = self.next().await?;
            self.read = before;
            match more {
                Some(more) => self.read.extend_from_slice(&more),
                None if self.read.is_empty() => return Err("EOF".to_string()),
                None => return Err("unexpected EOF".to_string()),
            }
        }
        Ok(self.read.split_to(len).freeze())
    }
}
