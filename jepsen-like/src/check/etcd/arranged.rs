//! Checks the responses of ranges that filter or sort.

use super::{
    execute::{Mismatch, describe_kv, pair, same},
    keys::Keys,
    store::{Store, Version},
};
use crate::history::{Fields, RangeRequest, RangeResponse, text::escape};

/// Compares the response with the store at `revision`. etcd's sort is unstable, so pairs that tie may come in any
/// order, and any of them may fall beyond the limit.
pub(super) fn check(
    store: &Store<'_>,
    keys: &Keys<'_>,
    revision: i64,
    request: &RangeRequest,
    response: &RangeResponse,
) -> Result<(), Mismatch> {
    let interval = keys.interval(&request.key, &request.range_end);
    let live = |key| Some((keys.name(key), store.live_at(key, revision)?));
    let pairs: Vec<(&[u8], &Version<'_>)> = interval.clone().filter_map(live).collect();
    let wrong = |text: String| Mismatch::new(text, interval.clone());
    let count = pairs.len();
    if usize::try_from(response.count) != Ok(count) {
        return Err(wrong(format!(
            "it counts {}, and there are {count} at revision {revision}",
            response.count
        )));
    }
    let mut rest = request.arrange(pairs, |pair| fields(pair));
    let more = rest.len() > request.limit();
    let expected: Vec<_> = rest.iter().take(request.limit()).copied().collect();
    if response.kvs.len() != expected.len() || response.more != more {
        return Err(wrong(format!(
            "it shows {} pairs with more={}, where {} belong with more={more} at revision {revision}",
            response.kvs.len(),
            response.more,
            expected.len()
        )));
    }
    for (kv, place) in response.kvs.iter().zip(&expected) {
        let Some(at) = rest.iter().position(|(name, _)| *name == kv.key) else {
            let why = match store.live_at(keys.id(&kv.key), revision) {
                Some(_) => "which its interval, filters or limit leave out, or twice".to_owned(),
                None => format!("and at revision {revision} there is no such key"),
            };
            return Err(wrong(format!("it shows {}, {why}", describe_kv(kv))));
        };
        let shown = rest.remove(at);
        same(kv, shown.1, request.keys_only).map_err(wrong)?;
        if request.order(fields(&shown), fields(place)).is_ne() {
            return Err(wrong(format!(
                "it shows {} at the place of {}",
                escape(&kv.key),
                pair(place.0, place.1)
            )));
        }
    }
    Ok(())
}

fn fields<'a>(&(key, version): &(&'a [u8], &'a Version<'a>)) -> Fields<'a> {
    Fields {
        key,
        value: version.value,
        create_revision: version.create,
        mod_revision: version.revision,
        version: version.version,
    }
}
