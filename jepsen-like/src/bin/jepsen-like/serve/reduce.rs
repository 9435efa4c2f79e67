//! Minimizes the faults of a failure by delta debugging. A real application is not deterministic, so the result may
//! still contain unnecessary faults.

/// A reduction gives up after this many passing runs.
const RUNS_MAX: usize = 120;
/// The initial number of chunks. Three chunks and the empty set keep four jobs busy.
const PARTS: usize = 3;

/// Returns the smallest failing set found, if it is smaller than `faults`. `fails` runs several sets in parallel, and
/// returns the faults injected in the first failing run, or an error that aborts the search.
pub async fn reduce<T: Clone + PartialEq, E>(
    faults: &[T],
    jobs: usize,
    mut fails: impl AsyncFnMut(&[Vec<T>]) -> Result<Option<Vec<T>>, E>,
) -> Result<Option<Vec<T>>, E> {
    let (mut best, mut tried, mut parts) = (faults.to_vec(), Vec::new(), PARTS);
    'rounds: while !best.is_empty() {
        let size = best.len().div_ceil(parts);
        let rest = |from: usize| [&best[..from], &best[best.len().min(from + size)..]].concat();
        let all = [Vec::new()].into_iter().chain(best.chunks(size).map(<[T]>::to_vec));
        let mut candidates = Vec::new();
        for set in all.chain((0..best.len()).step_by(size).map(rest)) {
            if set.len() < best.len() && !tried.contains(&set) && !candidates.contains(&set) {
                candidates.push(set);
            }
        }
        for batch in candidates.chunks(jobs) {
            if tried.len() >= RUNS_MAX {
                break 'rounds;
            }
            tried.extend_from_slice(batch);
            if let Some(fewer) = fails(batch).await? {
                // Other sets of this batch may also fail, so they must not be remembered as passing.
                tried.truncate(tried.len() - batch.len());
                parts = if fewer.len() <= size { PARTS } else { parts.saturating_sub(1).max(2) };
                best = fewer;
                continue 'rounds;
            }
        }
        if size == 1 {
            break;
        }
        parts *= 2;
    }
    Ok((best.len() < faults.len()).then_some(best))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reduces `count` faults, of which a failure needs `needed`. Returns the result and the number of runs.
    async fn reduced(count: u32, needed: &[u32], jobs: usize) -> (Option<Vec<u32>>, usize) {
        let (faults, mut runs) = ((0..count).collect::<Vec<_>>(), 0);
        let fails = async |sets: &[Vec<u32>]| {
            runs += sets.len();
            Ok::<_, ()>(sets.iter().find(|set| needed.iter().all(|fault| set.contains(fault))).cloned())
        };
        (reduce(&faults, jobs, fails).await.unwrap(), runs)
    }

    #[tokio::test]
    async fn exactly_the_needed_faults_stay() {
        for jobs in [1, 2, 4, 8] {
            for needed in [&[][..], &[0], &[23], &[39], &[3, 30], &[17, 18]] {
                assert_eq!(reduced(40, needed, jobs).await.0.as_deref(), Some(needed), "{jobs} jobs");
            }
        }
    }

    #[tokio::test]
    async fn a_failure_that_needs_all_or_never_returns_is_not_reduced() {
        assert_eq!(reduced(0, &[], 4).await, (None, 0));
        assert_eq!(reduced(1, &[0], 4).await, (None, 1));
        assert_eq!(reduced(3, &[0, 1, 2], 4).await.0, None);
        let (result, runs) = reduced(500, &[500], 4).await;
        assert!(result.is_none() && runs < RUNS_MAX + 4, "{runs}");
    }
}
