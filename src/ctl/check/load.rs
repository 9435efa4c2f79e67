//! The load of a check: many clients, each with its own connections and one write at a time.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::rc::Rc;
use std::time::{Duration, Instant};

use detcd_proto::etcdserverpb::PutRequest;
use tokio::sync::Mutex;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::task::{LocalSet, spawn_local};

use super::STEP_TIMEOUT;
use crate::cli::{Exit, write_err};
use crate::client::{Client, Settings, Timeout};

#[derive(Clone, Debug)]
pub struct Load {
    pub prefix: String,
    pub clients: usize,
    /// Length of a key after the prefix, in bytes.
    pub key_len: usize,
    pub value_len: usize,
}

/// The results of all writes.
#[derive(Debug, Default)]
pub struct Report {
    /// The latencies of the successful writes.
    pub latencies: Vec<Duration>,
    /// The number of failed writes by their error.
    pub errors: BTreeMap<String, u64>,
    pub took: Duration,
}

type Numbers = Rc<Mutex<Receiver<u64>>>;
type Shared = Rc<RefCell<Report>>;

impl Load {
    /// Writes a key for each number that `feed` sends.
    pub async fn run(
        &self,
        settings: &Settings,
        feed: impl AsyncFnOnce(Sender<u64>),
    ) -> Result<Report, Exit> {
        let mut clients = Vec::new();
        for _ in 0..self.clients {
            clients.push(Client::open(settings, Timeout::None).await?);
        }
        let (sender, numbers) = mpsc::channel(self.clients);
        let numbers: Numbers = Rc::new(Mutex::new(numbers));
        let report = Shared::default();
        let begin = Instant::now();
        let local = LocalSet::new();
        let writing = local.run_until(async {
            let start = |client| spawn_local(write(self.clone(), client, numbers.clone(), report.clone()));
            let tasks: Vec<_> = clients.into_iter().map(start).collect();
            feed(sender).await;
            for task in tasks {
                task.await.map_err(Exit::error)?;
            }
            Ok::<_, Exit>(())
        });
        tokio::select! {
            written = writing => written?,
            () = show_progress(&report) => {}
        }
        if std::io::stderr().is_terminal() {
            write_err(b"\r\x1b[K");
        }
        Ok(Report { took: begin.elapsed(), ..report.take() })
    }

    /// The write with this number. Consecutive numbers give keys that are spread over the whole range.
    fn request(&self, number: u64) -> PutRequest {
        let scattered = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let key = format!("{}{:0<width$}", self.prefix, format!("{scattered:016x}"), width = self.key_len);
        PutRequest { key: key.into(), value: vec![0; self.value_len].into(), ..Default::default() }
    }
}

/// One client: writes until there are no more numbers.
async fn write(load: Load, mut client: Client, numbers: Numbers, report: Shared) {
    loop {
        let next = numbers.lock().await.recv().await;
        let Some(number) = next else { return };
        let request = load.request(number);
        client.set_timeout(STEP_TIMEOUT);
        let begin = Instant::now();
        let answer = client.put(request).await;
        let mut report = report.borrow_mut();
        match answer {
            Ok(_) => report.latencies.push(begin.elapsed()),
            Err(error) => *report.errors.entry(error.to_string()).or_default() += 1,
        }
    }
}

/// Shows the number of writes on a terminal, without end.
async fn show_progress(report: &RefCell<Report>) {
    let is_terminal = std::io::stderr().is_terminal();
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        if is_terminal {
            write_err(format!("\r{} writes ", report.borrow().latencies.len()).as_bytes());
        }
    }
}

impl Report {
    /// Successful writes per second.
    pub fn rate(&self) -> f64 {
        self.latencies.len() as f64 / self.took.as_secs_f64()
    }

    /// The highest latency, in seconds.
    pub fn slowest(&self) -> f64 {
        self.latencies.iter().max().map_or(0.0, Duration::as_secs_f64)
    }

    /// The standard deviation of the latencies, in seconds. Not a number without a successful write.
    pub fn deviation(&self) -> f64 {
        let count = self.latencies.len() as f64;
        let seconds = || self.latencies.iter().map(Duration::as_secs_f64);
        let mean = seconds().sum::<f64>() / count;
        (seconds().map(|latency| (latency - mean).powi(2)).sum::<f64>() / count).sqrt()
    }

    /// The lines about failed writes; none if all succeeded.
    pub fn failures(&self) -> String {
        if self.errors.is_empty() {
            return String::new();
        }
        let lines = self.errors.iter().map(|(error, count)| format!("FAIL: ERROR({error}) -> {count}\n"));
        lines.fold("FAIL: too many errors\n".to_owned(), |text, line| text + &line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_differ_and_have_their_length() {
        let load = Load { prefix: "/p/".to_owned(), clients: 1, key_len: 256, value_len: 1024 };
        let keys: std::collections::BTreeSet<_> = (0..1000).map(|number| load.request(number).key).collect();
        assert_eq!(keys.len(), 1000);
        assert!(keys.iter().all(|key| key.len() == 3 + 256 && key.starts_with(b"/p/")));
        assert_eq!(load.request(1).value.len(), 1024);
    }

    #[test]
    fn a_report_sums_up_the_writes() {
        let latencies = [1, 3, 5, 7].map(Duration::from_secs).to_vec();
        let report = Report { latencies, took: Duration::from_secs(8), ..Default::default() };
        assert_eq!((report.rate(), report.slowest(), report.deviation()), (0.5, 7.0, 5f64.sqrt()));
        assert_eq!(report.failures(), "");
        let errors = [("full".to_owned(), 2), ("late".to_owned(), 1)].into();
        let text = Report { errors, ..Default::default() }.failures();
        assert_eq!(text, "FAIL: too many errors\nFAIL: ERROR(full) -> 2\nFAIL: ERROR(late) -> 1\n");
    }
}
