//! Calls that visit the whole state, on members whose every poll is metered.
use super::{
    rig::{Check, Node, Rig, Shared, ensure, occupy_pool},
    setup::grant_leases,
};
use detcd_core::{ClientError, Span};
use detcd_driver::sync::latch::Latch;
use detcd_proto::etcdserverpb::{self as pb, request_op::Request};
use detcd_runtime_sim::{Rng, Thread, observer};
use detcd_testkit::{
    property::Property,
    requests::{delete, get_all, put, txn},
};
use futures_util::{
    FutureExt as _, TryFutureExt as _,
    future::{BoxFuture, try_join},
};
use std::{
    mem::take,
    sync::{Arc, Mutex},
    task::{Context, Wake},
};

pub const PROPERTY: Property = Property {
    name: "job-slices",
    rule: "a long call runs on the worker pool, and yields after each slice of records or of time, and no sooner",
    share: 50,
    expected: &[],
    play: |context| Rig::play(context, 2, play),
};

/// The number of keys, and of leases.
const RECORDS: u64 = 48;
/// A step searches and advances several trees.
const VISITS_PER_RECORD_MAX: u64 = 10;
/// Polls that prepare a job, or visit the rows of the members and the metadata.
const EXTRA_POLLS_MAX: u64 = 4;

type Call<'a> = BoxFuture<'a, Result<(), ClientError>>;

/// The number of records that each poll of a worker has visited.
#[derive(Clone, Default)]
struct Polls(Arc<Shared<Vec<u64>>>);

observer! {
    impl Observer for Polls (&mut self, _) {
        Worked { task, work, .. } if task.thread == Thread::Worker => { self.0.lock().push(work.records) }
    }
}

async fn play(rig: &Rig, rng: &mut Rng) -> Check {
    let (mut config, polls, slice, is_slow) =
        (rig.config(2), Polls::default(), rng.between(4, 8), rng.coin());
    let limits = &mut config.limits;
    (limits.reads.inline_records, limits.reads.slice_pairs) = (slice as usize, slice as usize);
    // Either the clock or the step count ends a time slice after `slice` steps.
    (limits.pool.hash_step, limits.pool.layout_step, limits.pool.steps) =
        (1, 1, if is_slow { 1_000 } else { slice as usize });
    let step_time = is_slow.then_some(Span(limits.pool.time_slice.0 / slice) + Span::micros(1));
    rig.enter(|world| {
        (0..2).for_each(|slot| world.set_work_cost(slot, 0));
        world.add_observer(polls.clone());
    });
    let [_, follower] = rig.boot_all(&config).await?;
    grant_leases(&follower, RECORDS as i64).await?;
    let puts = (0..RECORDS).map(|number| pb::PutRequest { lease: 1, ..put(number, 1) });
    follower.txn(txn(puts.map(Request::RequestPut))).await?;
    rig.enter(|world| world.overrides.clock_read = step_time);
    for (method, call) in long_calls(&follower) {
        call.await?;
        let polls = take(&mut *polls.0.lock());
        // A backend file has the keys and the leases.
        let slices = if matches!(method, "hash" | "snapshot") { 2 * RECORDS } else { RECORDS } / slice;
        ensure(
            format_args!("{method} takes {slices} slices of {slice} records, not {polls:?}"),
            (slices..=slices + EXTRA_POLLS_MAX).contains(&(polls.len() as u64))
                && polls.iter().all(|visits| *visits <= VISITS_PER_RECORD_MAX * slice),
        )?;
    }
    check_queued_reads(rig, &follower).await?;
    let (running, latch) = (occupy_pool(&follower, 0), Latch::default());
    let offload = |node: Node| async move { node.offload(async {}).await };
    check_wakers(|| offload(follower.clone()).boxed(), || drop(running)).await?;
    let wait = |latch: Latch| async move { latch.wait().map(Ok).await };
    check_wakers(|| wait(latch.clone()).boxed(), || latch.open()).await
}

fn long_calls(node: &Node) -> Vec<(&'static str, Call<'_>)> {
    macro_rules! calls {
        ($($method:ident($($request:expr)?)),* $(,)?) => {
            vec![$((stringify!($method), node.$method($($request)?).map_ok(drop).boxed())),*]
        };
    }
    calls! {
        hash(), hash_kv(Default::default()), snapshot(), range(get_all()), range_encoded(get_all()),
        txn(txn([Request::RequestRange(get_all())])), lease_leases(),
        lease_time_to_live(pb::LeaseTimeToLiveRequest { id: 1, keys: true }), delete_range(delete(0, RECORDS, true)),
    }
}

/// A read needs only the keyspace. If it held the state update, the serving thread might have to free that.
async fn check_queued_reads(rig: &Rig, node: &Node) -> Check {
    let request = pb::RangeRequest { revision: 2, serializable: true, ..get_all() };
    let (running, update) = (occupy_pool(node, 0), Arc::downgrade(&node.latest()));
    let mut reads =
        try_join(node.range(request.clone()), node.txn(txn([Request::RequestRange(request)]))).boxed();
    ensure("long reads wait for the pool", (&mut reads).now_or_never().is_none())?;
    node.put(put(0, 1)).await?;
    rig.until("queued reads release a state update", || update.strong_count() == 0).await?;
    drop(running);
    Ok(reads.await.map(drop)?)
}

/// A task that only its waker keeps alive.
struct AbandonedTask {
    _call: Mutex<Call<'static>>,
}

impl Wake for AbandonedTask {
    fn wake(self: Arc<Self>) {}
}

/// A queue must drop each waker that it no longer needs, and outside its lock: that can cancel another waiter.
async fn check_wakers(wait: impl Fn() -> Call<'static>, release: impl FnOnce()) -> Check {
    let ([mut cancelled, mut moved, mut woken], mut tasks) = ([wait(), wait(), wait()], Vec::new());
    for call in [&mut cancelled, &mut moved, &mut woken] {
        let mut other = wait();
        ensure("a call waits", (&mut other).now_or_never().is_none())?;
        let task = Arc::new(AbandonedTask { _call: other.into() });
        tasks.push(Arc::downgrade(&task));
        ensure("a later call waits", call.poll_unpin(&mut Context::from_waker(&task.into())).is_pending())?;
    }
    ensure("a call waits in another task", (&mut moved).now_or_never().is_none())?;
    drop(cancelled);
    ensure("only a current waker is kept", tasks.iter().map(|task| task.strong_count()).eq([0, 0, 1]))?;
    release();
    Ok(moved.await.and(woken.await)?)
}
