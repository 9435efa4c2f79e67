//! A read-only S3 server on loopback with a generated archive, for `cargo xtask archive --only month`.
//!
//! It is a separate program so that it can be optimised, and so that xtask builds without the core. It prints one line
//! of JSON when it is ready. `GET /requests` returns and resets its counters.
mod history;

use bytes::Bytes;
use history::{FILES_PER_DAY, History};
use percent_encoding::percent_decode_str;
use std::{
    error::Error,
    io::{self, BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    thread,
    time::{Duration, UNIX_EPOCH},
};

/// S3's limit for one page of a listing.
const PAGE_KEYS: usize = 1000;

struct Server {
    history: History,
    latency: Duration,
    lists: AtomicU64,
    gets: AtomicU64,
}

fn main() -> Result<(), Box<dyn Error>> {
    let numbers: Result<Vec<u64>, _> = std::env::args().skip(1).map(|arg| arg.parse()).collect();
    let Ok(&[days @ 1..=366, latency_ms]) = numbers.as_deref() else {
        return Err("usage: archive-mock DAYS LATENCY_MS".into());
    };
    let history = History::generate(days, UNIX_EPOCH.elapsed()?.as_millis() as u64)?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    // Half a day after a full copy is the average distance of a restore.
    let (address, files, old) =
        (listener.local_addr()?, days * FILES_PER_DAY, history.point(FILES_PER_DAY / 2));
    println!(r#"{{"address":"{address}","files":{files},"oldTime":{},"oldEntry":{}}}"#, old.time, old.index);
    let server =
        &Server { history, latency: Duration::from_millis(latency_ms), lists: 0.into(), gets: 0.into() };
    thread::scope(|scope| {
        for client in listener.incoming().flatten() {
            // A client that exits breaks its connections.
            scope.spawn(move || server.serve(&client).ok());
        }
    });
    Ok(())
}

impl Server {
    fn serve(&self, mut client: &TcpStream) -> io::Result<()> {
        client.set_nodelay(true)?;
        let mut lines = BufReader::new(client).lines().map_while(Result::ok);
        while let Some(request) = lines.next() {
            lines.find(String::is_empty);
            let ["GET", target, version] = request.split(' ').collect::<Vec<_>>()[..] else {
                return client.write_all(b"HTTP/1.1 405 Method Not Allowed\r\nConnection: close\r\n\r\n");
            };
            let (status, body) =
                self.respond(target).map_or(("404 Not Found", Bytes::new()), |body| ("200 OK", body));
            let head = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\nETag: \"0\"\r\n\r\n", body.len());
            thread::sleep(self.latency);
            client.write_all(&[head.as_bytes(), &body].concat())?;
            if version == "HTTP/1.0" {
                break;
            }
        }
        Ok(())
    }

    fn respond(&self, target: &str) -> Option<Bytes> {
        if target == "/requests" {
            Some(format!("{} {}", self.lists.swap(0, Relaxed), self.gets.swap(0, Relaxed)).into())
        } else if let Some((_, query)) = target.split_once('?') {
            self.lists.fetch_add(1, Relaxed);
            Some(self.list(query).into())
        } else {
            self.gets.fetch_add(1, Relaxed);
            self.history.get(target.splitn(3, '/').nth(2)?)
        }
    }

    /// ListObjectsV2, without delimiters.
    fn list(&self, query: &str) -> String {
        let parameter = |name: &str| {
            let value = query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
            percent_decode_str(value.unwrap_or_default()).decode_utf8_lossy().into_owned()
        };
        let (prefix, after) =
            (parameter("prefix"), parameter("start-after").max(parameter("continuation-token")));
        let objects = &self.history.objects;
        let rest = &objects[objects.partition_point(|(name, _)| *name < prefix || *name <= after)..];
        let matching = rest.partition_point(|(name, _)| name.starts_with(&prefix));
        let page = &rest[..parameter("max-keys").parse().unwrap_or(PAGE_KEYS).min(PAGE_KEYS).min(matching)];
        let mut xml = format!("<ListBucketResult><IsTruncated>{}</IsTruncated>", page.len() < matching);
        for (name, content) in page {
            xml += &format!(
                "<Contents><Key>{name}</Key><Size>{}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                content.size()
            );
        }
        if let Some((last, _)) = page.last().filter(|_| page.len() < matching) {
            xml += &format!("<NextContinuationToken>{last}</NextContinuationToken>");
        }
        xml + "</ListBucketResult>"
    }
}
