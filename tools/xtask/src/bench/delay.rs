//! A TCP proxy that adds a round-trip time.
//!
//! Two threads serve all connections. Followers close dozens of connections when they give up a silent leader. If each
//! had threads, their exits would hold the process's mmap lock, and delay a new connection by up to 70 ms.
//! tokio's timers would round each delay up by a millisecond.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::AsRawFd as _;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};

const LISTENER: Token = Token(usize::MAX);

struct Delivery {
    due: Instant,
    to: Arc<TcpStream>,
    /// Empty at the end of the stream.
    bytes: Vec<u8>,
}

/// Forwards the connections to `front` to `back`, for as long as this process lives.
pub fn start(front: &str, back: String, rtt: Duration) -> io::Result<()> {
    let (listener, (sender, receiver)) = (TcpListener::bind(front)?, mpsc::channel());
    let send = move |delivery| sender.send(delivery).expect("the writer outlives the reader");
    thread::spawn(move || read(&listener, &back, rtt, send).expect("the proxy has enough file descriptors"));
    thread::spawn(move || write(&receiver));
    Ok(())
}

/// The sockets block. So each event gets one call, and the socket is registered again for whatever remains.
fn read(listener: &TcpListener, back: &str, rtt: Duration, send: impl Fn(Delivery)) -> io::Result<()> {
    let (mut poll, mut events) = (Poll::new()?, Events::with_capacity(256));
    let (mut directions, mut buffer) = (BTreeMap::new(), vec![0; 64 << 10]);
    poll.registry().register(&mut SourceFd(&listener.as_raw_fd()), LISTENER, Interest::READABLE)?;
    loop {
        // Only a signal makes it fail, and then there are no events.
        poll.poll(&mut events, None).ok();
        let (registry, now) = (poll.registry(), Instant::now());
        for token in events.iter().map(mio::event::Event::token) {
            if token == LISTENER {
                let (client, established_at) = (Arc::new(listener.accept()?.0), now + rtt);
                registry.reregister(&mut SourceFd(&listener.as_raw_fd()), token, Interest::READABLE)?;
                let Ok(server) = TcpStream::connect(back).map(Arc::new) else {
                    send(Delivery { due: established_at, to: client, bytes: Vec::new() });
                    continue;
                };
                for (from, to) in [(client.clone(), server.clone()), (server, client)] {
                    let fd = from.as_raw_fd();
                    to.set_nodelay(true).ok();
                    registry.register(&mut SourceFd(&fd), Token(fd as usize), Interest::READABLE)?;
                    directions.insert(Token(fd as usize), (from, to, established_at));
                }
                continue;
            }
            let (from, to, established_at) = &directions[&token];
            let len = from.as_ref().read(&mut buffer).unwrap_or(0);
            send(Delivery {
                due: now.max(*established_at) + rtt / 2,
                to: to.clone(),
                bytes: buffer[..len].to_vec(),
            });
            if len > 0 {
                registry.reregister(&mut SourceFd(&from.as_raw_fd()), token, Interest::READABLE)?;
            } else {
                registry.deregister(&mut SourceFd(&from.as_raw_fd()))?;
                directions.remove(&token);
            }
        }
    }
}

fn write(deliveries: &mpsc::Receiver<Delivery>) {
    // The number keeps deliveries with equal times in order.
    let mut queue = BTreeMap::<(Instant, u64), Delivery>::new();
    for number in 0.. {
        while let Some(first) = queue.first_entry().filter(|first| first.get().due <= Instant::now()) {
            let Delivery { to, bytes, .. } = first.remove();
            if bytes.is_empty() || to.as_ref().write_all(&bytes).is_err() {
                to.shutdown(Shutdown::Both).ok();
            }
        }
        let wait = queue.keys().next().map(|(due, _)| due.saturating_duration_since(Instant::now()));
        match deliveries.recv_timeout(wait.unwrap_or(Duration::MAX)) {
            Ok(delivery) => drop(queue.insert((delivery.due, number), delivery)),
            Err(mpsc::RecvTimeoutError::Timeout) => {}
            Err(mpsc::RecvTimeoutError::Disconnected) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_arrives_whole_and_a_refusal_closes_the_connection() {
        let (front, back) =
            (detcd_test_cluster::unused_address().unwrap(), detcd_test_cluster::unused_address().unwrap());
        start(&front, back.clone(), Duration::from_millis(5)).unwrap();
        assert_eq!(TcpStream::connect(&front).unwrap().read(&mut [0]).unwrap(), 0);

        let (server, sent) =
            (TcpListener::bind(back).unwrap(), Vec::from_iter((0..100_000_u32).flat_map(u32::to_be_bytes)));
        TcpStream::connect(&front).unwrap().write_all(&sent).unwrap();
        let mut received = Vec::new();
        server.accept().unwrap().0.read_to_end(&mut received).unwrap();
        assert!(received == sent);
    }
}
