//! The client's side of HTTP/2 as far as gRPC needs it: frames and flow control, without a socket.
//!
//! Headers of responses are not decoded. A unary call that succeeds has a message, and one that fails has none.

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

/// A flag of DATA and HEADERS frames.
const END_STREAM: u8 = 1;
/// A flag of SETTINGS and PING frames.
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;

const INITIAL_WINDOW_SIZE: u16 = 4;
/// The window of both sides before any settings.
const DEFAULT_WINDOW: u32 = 65_535;
const WINDOW_MAX: u32 = i32::MAX as u32;
/// Every server accepts frames of this size.
const FRAME_MAX: usize = 16_384;
const FRAME_HEADER: usize = 9;

/// A connection with a default path for its calls.
pub struct Connection {
    /// Bytes to send.
    pub out: Vec<u8>,
    authority: String,
    path: &'static str,
    /// The paths in the server's HPACK table, oldest first.
    indexed_paths: Vec<&'static str>,
    is_ping_pending: bool,
    next_stream: u32,
    /// Bytes that the server accepts on this connection.
    window: i64,
    /// Bytes that the server accepts on a new stream.
    stream_window: i64,
    /// Bodies that did not fit into a window.
    waiting: Vec<Body>,
    /// Bytes received since the last WINDOW_UPDATE.
    received: u32,
}

struct Body {
    stream: u32,
    bytes: Vec<u8>,
    sent: usize,
    window: i64,
    is_last: bool,
}

/// A received frame.
#[derive(Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// The number of bytes that the frame took from the input.
    pub length: usize,
    /// The stream of the frame; 0 if it does not concern a call.
    pub stream: u32,
    /// Part of a response's body.
    pub data: &'a [u8],
    pub is_last: bool,
}

impl Connection {
    pub fn new(authority: &str, path: &'static str) -> Connection {
        let mut out = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        let mut settings = INITIAL_WINDOW_SIZE.to_be_bytes().to_vec();
        settings.extend(WINDOW_MAX.to_be_bytes());
        frame(&mut out, SETTINGS, 0, 0, &settings);
        frame(&mut out, WINDOW_UPDATE, 0, 0, &(WINDOW_MAX - DEFAULT_WINDOW).to_be_bytes());
        Connection {
            out,
            authority: authority.to_owned(),
            path,
            indexed_paths: Vec::new(),
            is_ping_pending: false,
            next_stream: 1,
            window: i64::from(DEFAULT_WINDOW),
            stream_window: i64::from(DEFAULT_WINDOW),
            waiting: Vec::new(),
            received: 0,
        }
    }

    /// Starts a call and returns its stream. `is_last`: the client sends nothing more on it.
    pub fn call(&mut self, body: &[u8], is_last: bool) -> u32 {
        self.call_path(self.path, body, is_last)
    }

    /// Like [`Connection::call`], for any method.
    pub fn call_path(&mut self, path: &'static str, body: &[u8], is_last: bool) -> u32 {
        let stream = self.next_stream;
        self.next_stream += 2;
        self.send_headers(stream, path);
        let mut state = Body { stream, bytes: Vec::new(), sent: 0, window: self.stream_window, is_last };
        if !state.send(body, &mut self.out, &mut self.window) {
            state.bytes = body.to_vec();
            self.waiting.push(state);
        }
        stream
    }

    /// Adds new headers to the server's HPACK table, and refers to known headers by index (RFC 7541 §2.3.3).
    fn send_headers(&mut self, stream: u32, path: &'static str) {
        const NEWEST_ENTRY: u8 = 0x80 | 62;
        // `:method: POST` and `:scheme: http`.
        let mut headers = Vec::with_capacity(8);
        headers.extend([0x83, 0x86]);
        match self.indexed_paths.iter().rev().position(|known| *known == path) {
            // The other three headers were added after the first path.
            Some(age) if age + 1 == self.indexed_paths.len() => headers.push(NEWEST_ENTRY + age as u8 + 3),
            Some(age) => headers.push(NEWEST_ENTRY + age as u8),
            None => {
                headers.push(0x44);
                string(&mut headers, path);
                self.indexed_paths.push(path);
            }
        }
        if stream == 1 {
            headers.push(0x41);
            string(&mut headers, &self.authority);
            headers.push(0x40);
            string(&mut headers, "te");
            string(&mut headers, "trailers");
            headers.push(0x5f);
            string(&mut headers, "application/grpc");
        } else {
            let content_type = NEWEST_ENTRY + self.indexed_paths.len() as u8 - 1;
            headers.extend([content_type + 2, content_type + 1, content_type]);
        }
        frame(&mut self.out, HEADERS, END_HEADERS, stream, &headers);
    }

    /// Sends a PING, unless the previous PING is unacknowledged.
    pub fn ping(&mut self) {
        if !std::mem::replace(&mut self.is_ping_pending, true) {
            frame(&mut self.out, PING, 0, 0, &[0; 8]);
        }
    }

    /// Reads the next frame of `input`; None if it is not complete yet.
    pub fn read<'a>(&mut self, input: &'a [u8]) -> Result<Option<Frame<'a>>, String> {
        let Some((&[a, b, c, kind, flags, s0, s1, s2, s3], rest)) = input.split_first_chunk() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes([0, a, b, c]);
        let Some(payload) = rest.get(..length as usize) else { return Ok(None) };
        let stream = u32::from_be_bytes([s0 & 0x7f, s1, s2, s3]);
        let mut read = Frame { length: FRAME_HEADER + payload.len(), stream: 0, data: &[], is_last: false };
        match kind {
            DATA => {
                self.count_received(length);
                read.data = if flags & PADDED == 0 { payload } else { unpadded(payload)? };
                (read.stream, read.is_last) = (stream, flags & END_STREAM != 0);
            }
            HEADERS => (read.stream, read.is_last) = (stream, flags & END_STREAM != 0),
            RST_STREAM => return Err(format!("the server has reset a call, code {}", number(payload)?)),
            GOAWAY => return Err("the server closes the connection".to_owned()),
            SETTINGS if flags & ACK == 0 => self.apply_settings(payload),
            PING if flags & ACK == 0 => frame(&mut self.out, PING, ACK, 0, payload),
            PING => self.is_ping_pending = false,
            WINDOW_UPDATE => {
                let more = i64::from(number(payload)?);
                if stream == 0 {
                    self.window += more;
                }
                for body in self.waiting.iter_mut().filter(|body| body.stream == stream) {
                    body.window += more;
                }
                self.send_waiting();
            }
            _ => {}
        }
        Ok(Some(read))
    }

    /// Counts received bytes, and reopens the window when half of it is used.
    fn count_received(&mut self, bytes: u32) {
        self.received += bytes;
        if self.received > WINDOW_MAX / 2 {
            frame(&mut self.out, WINDOW_UPDATE, 0, 0, &self.received.to_be_bytes());
            self.received = 0;
        }
    }

    fn apply_settings(&mut self, payload: &[u8]) {
        for setting in payload.chunks_exact(6) {
            if let &[a, b, c, d, e, f] = setting
                && u16::from_be_bytes([a, b]) == INITIAL_WINDOW_SIZE
            {
                let window = i64::from(u32::from_be_bytes([c, d, e, f]));
                for body in &mut self.waiting {
                    body.window += window - self.stream_window;
                }
                self.stream_window = window;
            }
        }
        frame(&mut self.out, SETTINGS, ACK, 0, &[]);
        self.send_waiting();
    }

    fn send_waiting(&mut self) {
        for mut body in std::mem::take(&mut self.waiting) {
            let bytes = std::mem::take(&mut body.bytes);
            if !body.send(&bytes, &mut self.out, &mut self.window) {
                body.bytes = bytes;
                self.waiting.push(body);
            }
        }
    }
}

impl Body {
    /// Sends as much of `bytes`, the whole body, as the windows allow. Returns whether that was all.
    fn send(&mut self, bytes: &[u8], out: &mut Vec<u8>, window: &mut i64) -> bool {
        while self.sent < bytes.len() {
            let rest = &bytes[self.sent..];
            let allowed = usize::try_from((*window).min(self.window)).unwrap_or(0);
            let part = &rest[..rest.len().min(allowed).min(FRAME_MAX)];
            if part.is_empty() {
                return false;
            }
            let is_end = self.is_last && part.len() == rest.len();
            frame(out, DATA, if is_end { END_STREAM } else { 0 }, self.stream, part);
            self.sent += part.len();
            *window -= part.len() as i64;
            self.window -= part.len() as i64;
        }
        true
    }
}

fn frame(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    let length = u32::try_from(payload.len()).expect("a frame is small").to_be_bytes();
    out.extend_from_slice(&length[1..]);
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(payload);
}

/// A string of a header block, of less than 127 bytes.
fn string(out: &mut Vec<u8>, text: &str) {
    assert!(text.len() < 127, "{text} is too long for a header");
    out.push(text.len() as u8);
    out.extend_from_slice(text.as_bytes());
}

fn number(payload: &[u8]) -> Result<u32, String> {
    let bytes = payload.first_chunk().ok_or("a frame is too short")?;
    Ok(u32::from_be_bytes(*bytes))
}

fn unpadded(payload: &[u8]) -> Result<&[u8], String> {
    let (&padding, rest) = payload.split_first().ok_or("a padded frame is empty")?;
    let length = rest.len().checked_sub(padding.into()).ok_or("a frame's padding is too long")?;
    Ok(&rest[..length])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The type, flags, stream and length of each frame.
    fn frames(mut bytes: &[u8]) -> Vec<(u8, u8, u32, usize)> {
        let mut found = Vec::new();
        while let Some((&[a, b, c, kind, flags, s0, s1, s2, s3], rest)) = bytes.split_first_chunk() {
            let length = u32::from_be_bytes([0, a, b, c]) as usize;
            found.push((kind, flags, u32::from_be_bytes([s0, s1, s2, s3]), length));
            bytes = &rest[length..];
        }
        found
    }

    fn connection() -> Connection {
        let mut connection = Connection::new("h", "/p");
        connection.out.clear();
        connection
    }

    #[test]
    fn a_large_body_waits_for_the_windows() {
        let mut connection = connection();
        assert_eq!(connection.call(&[7; 70_000], true), 1);
        let sent: usize = frames(&connection.out).iter().filter(|it| it.0 == DATA).map(|it| it.3).sum();
        assert_eq!(sent, 65_535);
        connection.out.clear();

        let mut update = Vec::new();
        frame(&mut update, WINDOW_UPDATE, 0, 1, &10_000_u32.to_be_bytes());
        assert!(connection.read(&update).unwrap().is_some());
        assert!(connection.out.is_empty(), "the connection's window is still closed");
        update.clear();
        frame(&mut update, WINDOW_UPDATE, 0, 0, &10_000_u32.to_be_bytes());
        assert!(connection.read(&update).unwrap().is_some());
        assert_eq!(frames(&connection.out), [(DATA, END_STREAM, 1, 4_465)]);
    }

    #[test]
    fn settings_change_the_window_of_waiting_bodies() {
        let mut connection = connection();
        connection.window = 1 << 20;
        connection.call(&[7; 70_000], false);
        connection.out.clear();
        let mut settings = Vec::new();
        frame(&mut settings, SETTINGS, 0, 0, &[0, 4, 0, 1, 0x11, 0x70]);
        assert!(connection.read(&settings).unwrap().is_some());
        assert_eq!(frames(&connection.out), [(SETTINGS, ACK, 0, 0), (DATA, 0, 1, 4_465)]);
    }

    #[test]
    fn responses_are_read_frame_by_frame() {
        let mut connection = connection();
        let mut input = Vec::new();
        frame(&mut input, HEADERS, END_HEADERS, 1, b"headers");
        frame(&mut input, DATA, PADDED, 1, &[2, b'a', b'b', 0, 0]);
        frame(&mut input, PING, 0, 0, b"12345678");
        frame(&mut input, HEADERS, END_HEADERS | END_STREAM, 1, b"trailers");
        let (mut at, mut read) = (0, Vec::new());
        while let Some(frame) = connection.read(&input[at..]).unwrap() {
            at += frame.length;
            read.push((frame.stream, frame.data, frame.is_last));
        }
        assert_eq!(at, input.len());
        assert_eq!(read, [(1, &b""[..], false), (1, b"ab", false), (0, b"", false), (1, b"", true)]);
        assert_eq!(frames(&connection.out), [(PING, ACK, 0, 8)]);
        assert_eq!(connection.read(&input[..12]), Ok(None));
    }

    #[test]
    fn a_second_path_shifts_the_header_indexes() {
        let mut connection = connection();
        let [_, same, new, first, second] = ["/p", "/p", "/q", "/p", "/q"].map(|path| {
            connection.call_path(path, &[], false);
            std::mem::take(&mut connection.out).split_off(FRAME_HEADER + 2)
        });
        let indexed = |indexes: [u8; 4]| indexes.map(|index| 0x80 | index);
        assert_eq!(same, indexed([65, 64, 63, 62]));
        assert_eq!(new, [0x44, 2, b'/', b'q', 0x80 | 65, 0x80 | 64, 0x80 | 63]);
        assert_eq!(first, indexed([66, 65, 64, 63]));
        assert_eq!(second, indexed([62, 65, 64, 63]));
    }

    #[test]
    fn a_reset_is_an_error() {
        let mut input = Vec::new();
        frame(&mut input, RST_STREAM, 0, 1, &[0, 0, 0, 8]);
        assert_eq!(connection().read(&input), Err("the server has reset a call, code 8".to_owned()));
    }
}
