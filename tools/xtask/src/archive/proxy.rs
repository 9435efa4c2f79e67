//! A proxy in front of the S3 server, which makes it fail.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Health {
    Healthy,
    /// One request in ten fails: with an error, by a cut connection, or by losing its answer.
    Failing,
    /// Each request waits for ten seconds.
    Slow,
    /// No request is answered.
    Dead,
}

/// Its threads end with the process.
pub struct Proxy {
    pub address: String,
    pub counts: Arc<Counts>,
}

#[derive(Default)]
pub struct Counts {
    pub requests: AtomicU64,
    pub failed: AtomicU64,
    /// The bytes in the bodies of requests.
    pub uploaded: AtomicU64,
}

impl Proxy {
    pub fn start(server: &str, health: Health) -> Result<Proxy, String> {
        let listener = TcpListener::bind("127.0.0.1:0").map_err(|error| error.to_string())?;
        let address = listener.local_addr().map_err(|error| error.to_string())?.to_string();
        let (server, counts) = (server.to_owned(), Arc::<Counts>::default());
        let shared = counts.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let (server, counts) = (server.clone(), shared.clone());
                // A member that is killed breaks its connections.
                thread::spawn(move || pass(client, &server, health, &counts).ok());
            }
        });
        Ok(Proxy { address, counts })
    }
}

/// Serves the first request of a connection.
fn pass(mut client: TcpStream, server: &str, health: Health, counts: &Counts) -> io::Result<()> {
    let (mut reader, mut head, mut length) = (BufReader::new(&client), String::new(), 0);
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        if line.trim().is_empty() {
            break;
        }
        let told = line
            .to_ascii_lowercase()
            .strip_prefix("content-length:")
            .and_then(|text| text.trim().parse().ok());
        length = told.unwrap_or(length);
        head += &line;
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    counts.requests.fetch_add(1, Relaxed);
    counts.uploaded.fetch_add(length as u64, Relaxed);
    let failure = (health == Health::Failing).then(|| super::kills::random(30)).filter(|kind| *kind < 3);
    counts.failed.fetch_add(u64::from(failure.is_some()), Relaxed);
    match (health, failure) {
        (Health::Dead, _) => return io::copy(&mut client, &mut io::sink()).map(drop),
        (Health::Slow, _) => thread::sleep(Duration::from_secs(10)),
        (_, Some(0)) => {
            return client
                .write_all(b"HTTP/1.1 503 Slow Down\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        }
        (_, Some(1)) => return Ok(()),
        _ => {}
    }
    let mut server = TcpStream::connect(server)?;
    server.write_all(format!("{head}Connection: close\r\n\r\n").as_bytes())?;
    server.write_all(&body)?;
    if failure.is_some() {
        io::copy(&mut server, &mut io::sink())
    } else {
        io::copy(&mut server, &mut client)
    }
    .map(drop)
}
