//! Streams buffer, read, prepay and close between sweeps. A stall ends exactly at its timeout, and nothing leaks.
use detcd_core::{Config, Moment, Span};
use detcd_driver::{ByteSemaphore, Charge, StreamAccount, UnreadBudget, Waiter};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::{Stage, same};
use std::sync::Arc;

/// The stall timeout, in sweeps.
const STALL_SWEEPS: u64 = 3;

/// Locks its account when a charge is released, as a watch stream does.
struct Reentrant(Arc<StreamAccount>);

impl Waiter for Reentrant {
    fn on_granted(&self, _: Charge) {
        self.0.note_progress();
    }
}

pub fn check(rng: &mut Rng) -> Result<(), String> {
    let config = Config { election_timeout: Span(STALL_SWEEPS), ..Stage::config(0, 1) };
    let budget = Arc::new(UnreadBudget::new(&config));
    for _ in 0..20 {
        check_stream(&budget, rng)?;
        same(
            "the accounts and bytes of closed streams",
            (budget.account_count(), budget.used_bytes()),
            (0, 0),
        )?;
    }
    Ok(())
}

fn check_stream(budget: &Arc<UnreadBudget>, rng: &mut Rng) -> Result<(), String> {
    let (account, prepayments) = (budget.open_account(1), ByteSemaphore::default());
    prepayments.set_limits((1, 1));
    let waiter = Arc::new(Reentrant(account.clone()));
    let (mut queued, mut buffered, mut is_prepaid, mut stalled_sweeps) = (0, 0, false, 0);
    account.on_cancel(|| {});
    for now in 0..20 {
        match rng.below(8) {
            0 => queued = rng.below(2),
            1 => buffered = rng.below(2),
            2 if !is_prepaid => {
                account.replace_prepaid_charge(prepayments.try_acquire(1, 1));
                prepayments.enqueue(1, 1, Arc::downgrade(&waiter) as _);
                is_prepaid = true;
            }
            3 => {
                account.note_progress();
                stalled_sweeps = 0;
            }
            _ => {}
        }
        account.set_queued_bytes(queued);
        account.set_transport_bytes(buffered);
        let has_unread = queued + buffered > 0;
        stalled_sweeps = if has_unread || is_prepaid { stalled_sweeps + 1 } else { 0 };
        let is_over = stalled_sweeps > STALL_SWEEPS;
        same(
            format_args!(
                "cancellations, prepaid and buffered bytes after a stall of {stalled_sweeps} sweeps"
            ),
            [budget.sweep(Moment(now), true), prepayments.usage().0, budget.used_bytes()],
            [is_over && has_unread, is_prepaid && !is_over, buffered > 0 && !is_over].map(u64::from),
        )?;
        if is_over {
            break;
        }
    }
    Ok(())
}
