//! Samples a client process, so that the rules can tell an idle process from a stalled process.

use std::sync::Arc;
use std::time::Duration;

use detcd_client_lints::record::{SECOND, Time};
use detcd_platform::{ThreadStats, thread_stats_of};
use rustix::process::{Pid, test_kill_process};

use super::session::Session;

const INTERVAL: Time = SECOND / 10;
/// The timer delay that is normal on an idle machine, and so does not count as a stall.
const JITTER: Time = INTERVAL / 10;

/// Records the stalls of a client until it exits. If its threads are unknown, only late samples show a stall.
pub async fn observe(session: Arc<Session>, client: usize, process: Option<u32>) {
    let (mut from, mut before) = (session.now(), sample(process).await);
    while let Some(earlier) = before {
        tokio::time::sleep(Duration::from_micros(INTERVAL)).await;
        let threads = sample(process).await;
        let now = session.now();
        let stalled_from = from + threads.as_ref().map_or(0, |threads| running_time(&earlier, threads));
        let client = &mut session.record().clients[client];
        client.stalls.extend((stalled_from + JITTER < now).then_some(stalled_from..now));
        if process.is_some() && threads.is_some() {
            client.alive_until = now;
        }
        (from, before) = (now, threads);
    }
}

/// The statistics of the process's threads, or `None` if it has exited.
async fn sample(process: Option<u32>) -> Option<Vec<ThreadStats>> {
    let Some(process) = process else { return Some(Vec::new()) };
    let threads = tokio::task::spawn_blocking(move || thread_stats_of(process)).await.ok()?;
    test_kill_process(Pid::from_raw(process.cast_signed())?).ok()?;
    (!matches!(threads[..], [ThreadStats { state: 'Z', .. }])).then_some(threads)
}

/// The process's progress between two samples: the least CPU time that a busy thread got, at most `INTERVAL`. Sleeping
/// threads are idle, not stalled, and do not count.
fn running_time(before: &[ThreadStats], now: &[ThreadStats]) -> Time {
    let advance = |thread: &ThreadStats| {
        let earlier = before.iter().find(|earlier| earlier.id == thread.id);
        earlier.map_or(0, |earlier| thread.cpu_ms.saturating_sub(earlier.cpu_ms) * 1_000)
    };
    now.iter().filter(|thread| !matches!(thread.state, 'S' | 'Z')).map(advance).fold(INTERVAL, Time::min)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_advances_as_far_as_its_slowest_busy_thread() {
        let thread = |id, state, cpu_ms| ThreadStats { id, state, name: String::new(), cpu_ms };
        let before = [thread(1, 'S', 50), thread(2, 'R', 50)];
        let cases =
            [('S', 50, INTERVAL), ('R', 900, INTERVAL), ('R', 60, 10_000), ('T', 50, 0), ('D', 50, 0)];
        for (state, cpu_ms, expected) in cases {
            assert_eq!(
                running_time(&before, &[thread(1, 'S', 50), thread(2, state, cpu_ms)]),
                expected,
                "{state}"
            );
        }
    }
}
