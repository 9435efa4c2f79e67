//! Reads the body of a peer's request as a byte stream. As in etcd, the read timeout applies to each read.
use crate::protocol::drain::DrainOnDrop;
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use std::time::Duration;
use tokio::time::timeout;

pub struct BodyReader {
    body: DrainOnDrop,
    buffer: BytesMut,
    read_timeout: Duration,
}

impl BodyReader {
    pub fn new(body: DrainOnDrop, read_timeout: Duration) -> BodyReader {
        BodyReader { body, buffer: BytesMut::new(), read_timeout }
    }

    /// Reads the whole body. `None` on an error or timeout, or if it exceeds `bytes_max`.
    pub async fn read_to_end(mut self, bytes_max: usize) -> Option<Bytes> {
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
        if !self.buffer.is_empty() {
            return Ok(Some(self.buffer.split().freeze()));
        }
        loop {
            match timeout(self.read_timeout, self.body.frame()).await {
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

    pub async fn read_exact(&mut self, len: usize) -> Result<Bytes, String> {
        while self.buffer.len() < len {
            let buffered = std::mem::take(&mut self.buffer);
            let more = self.next().await?;
            self.buffer = buffered;
            match more {
                Some(more) => self.buffer.extend_from_slice(&more),
                None if self.buffer.is_empty() => return Err("EOF".to_string()),
                None => return Err("unexpected EOF".to_string()),
            }
        }
        Ok(self.buffer.split_to(len).freeze())
    }
}
