//! Where reads run: on the serving thread, as a brief job or as a long job. The script occupies the slots of long jobs.
use super::{
    rig::{Check, Node, Rig, ensure, ensure_eq, occupy_pool},
    setup::{snapshot_of, view_after},
};
use detcd_core::{Config, MemoryBudget, Span};
use detcd_proto::etcdserverpb::{self as pb, range_request::SortTarget};
use detcd_runtime_sim::Rng;
use detcd_testkit::{
    property::Property,
    requests::{get, get_all, key, put},
};
use futures_util::{FutureExt as _, future::try_join_all};

pub const PROPERTY: Property = Property {
    name: "read-placement",
    rule: "a light read never waits for heavy reads, and a read that may need the disk leaves the serving thread",
    share: 20,
    expected: &[],
    play: |context| Rig::play(context, 1, play),
};

/// The keys below this number come from a checkpoint, so their values are mmapped. As many keys follow on the heap.
const COLD_KEYS: u64 = 16;
const VALUE_BYTES: usize = 300;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Place {
    Inline,
    BriefJob,
    LongJob,
}

async fn play(rig: &Rig, rng: &mut Rng) -> Check {
    let memory = rng.coin().then(|| MemoryBudget::from_limit(1 << 30));
    let mut config = Config { cold_from_bytes: Some(0), memory, ..rig.config(1) };
    let limits = &mut config.limits;
    (limits.pool.jobs, limits.reads.inline_records) = (1, 8 + rng.index(4));
    (limits.reads.after_cache_miss, limits.reads.slice_bytes) = (1 + rng.index(3), 500 + rng.index(500));
    let view = view_after(&config, (0..COLD_KEYS).map(|number| put(number, VALUE_BYTES)));
    rig.restore(0, &config, &snapshot_of(view))?;
    let (node, limits) = (rig.boot(0, &config).await?, config.limits);
    try_join_all((COLD_KEYS..2 * COLD_KEYS).map(|number| node.put(put(number, 0)))).await?;
    // The number of further reads that must check the page cache, which has no value in the simulator.
    let mut wary_reads = 0_usize;
    for _ in 0..40 {
        let (is_cold, is_slow, limit) = (rng.permille(300), rng.permille(200), rng.between(1, 3));
        let first = rng.below(8) + if is_cold { 0 } else { COLD_KEYS };
        let page = pb::RangeRequest { limit: limit as i64, ..get_all() };
        let light = if is_cold { Place::BriefJob } else { Place::Inline };
        let (request, expected) = match rng.below(9) {
            0 => (pb::RangeRequest { limit: *rng.pick(&[0, 13]), ..page }, Place::LongJob),
            1 => (pb::RangeRequest { revision: COLD_KEYS as i64, ..page }, Place::LongJob),
            2 => (
                pb::RangeRequest { sort_target: SortTarget::Mod.into(), sort_order: 2, ..page },
                Place::LongJob,
            ),
            3 => (pb::RangeRequest { key: key(first), ..page }, light),
            4 => (pb::RangeRequest { range_end: key(first + limit), ..get(first) }, light),
            _ => (get(first), if wary_reads == 0 { Place::Inline } else { light }),
        };
        let clock_read = if is_slow { limits.reads.slow.times(2) } else { Span::ZERO };
        let found = place(rig, &node, &request, clock_read).await?;
        ensure_eq(format_args!("the place of {request:?}"), found, expected)?;
        let has_missed = found == Place::BriefJob || found == Place::Inline && is_slow;
        wary_reads = if has_missed { limits.reads.after_cache_miss } else { wary_reads.saturating_sub(1) };
        let trusts = node.trusts_page_cache(&node.latest().view.keyspace);
        ensure_eq(format_args!("trust in the page cache after {request:?}"), trusts, wary_reads == 0)?;
    }
    let buffered = node.range_encoded(get_all()).await?.buffered_len();
    let is_one_slice = buffered < limits.reads.slice_bytes + 2 * VALUE_BYTES;
    ensure_eq("a response buffers only one slice", is_one_slice, memory.is_some())
}

async fn place(rig: &Rig, node: &Node, request: &pb::RangeRequest, clock_read: Span) -> Check<Place> {
    // Cancelled jobs free their slots only when they are polled.
    rig.sleep_ms(1).await;
    let (jobs, mut read) = (occupy_pool(node, 0), Box::pin(node.range(request.clone())));
    rig.enter(|world| (world.overrides.clock_read, world.overrides.records_visited) = (Some(clock_read), 0));
    let inline = (&mut read).now_or_never();
    rig.enter(|world| world.overrides.clock_read = None);
    let (place, response) = if let Some(response) = inline {
        (Place::Inline, response?)
    } else if let Some(response) = rig.within(1, &mut read).await {
        (Place::BriefJob, response?)
    } else {
        drop(jobs);
        (Place::LongJob, read.await?)
    };
    let visited = rig.enter(|world| world.overrides.records_visited);
    ensure("a range reports its visits", request.range_end.is_empty() || visited >= response.kvs.len())?;
    Ok(place)
}
