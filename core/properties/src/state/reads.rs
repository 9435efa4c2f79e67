//! Everything that changes no state: each path of a read, cost estimates, validation and permissions.
use super::{Draw, Pair, metered, same};
use detcd_core::{
    ClientError, Limits, SeededBugs,
    auth::Principal,
    command::check,
    query::{self, EncodedRange, PageCache, RangePieces, ReadBudget, cost},
    store::{Keyspace, KeyspaceLoader, revision_key},
};
use detcd_proto::{
    Message as _,
    etcdserverpb::{
        PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest, request_op::Request,
        response_op::Response,
    },
    mvccpb::KeyValue,
};
use detcd_runtime_sim::Rng;
use detcd_testkit::{
    at_once,
    reference::{outcomes, responses},
};
use std::sync::Arc;

pub fn check(pair: &Pair, draw: &mut Draw<'_>) -> Result<(), String> {
    if draw.rng.permille(100) {
        return check_write_estimates(pair, draw);
    }
    if draw.rng.permille(800) {
        return check_range(pair, &draw.range(), draw.rng);
    }
    let read = |draw: &mut Draw<'_>| RequestOp { request: Some(Request::RequestRange(draw.range())) };
    let txn = TxnRequest {
        compare: draw.several(2, Draw::compare),
        success: draw.several(2, read),
        failure: draw.several(1, read),
    };
    let (found, keyspace) = (query::txn(&pair.state.view(), &txn), pair.state.store.keyspace());
    let visits = txn.compare.len() + txn.success.len().max(txn.failure.len());
    ensure!(visits == 0 || !cost::txn_fits_budget(keyspace, &txn, visits - 1), "{txn:?} is underestimated");
    ensure!(
        cost::txn_fits_budget(keyspace, &txn, visits * keyspace.record_count().max(1)),
        "{txn:?} is overestimated"
    );
    same(
        "a read-only transaction",
        found.map(Response::ResponseTxn),
        responses::write(&pair.model, &Request::RequestTxn(txn)),
    )
}

/// A range has the model's response, whether it is read whole, in slices, in pieces or encoded.
pub fn check_range(pair: &Pair, request: &RangeRequest, rng: &mut Rng) -> Result<(), String> {
    let (expected, keyspace) = (responses::range(&pair.model, request), pair.state.store.keyspace());
    same(format_args!("{request:?}"), &query::range(&pair.state.view(), request), &expected)?;
    let Ok(expected) = expected else { return Ok(()) };
    let (len, limits) =
        (expected.encoded_len(), Limits::default().with(|it| it.reads.slice_pairs = 1 + rng.index(40)));
    let cache = PageCache { is_resident: |bytes| bytes.len() % 2 == 0, is_presumed_resident: rng.coin() };
    let (budget, piece_bytes) =
        (&mut ReadBudget::pooled(&limits, cache, Arc::default()), len / 8 + rng.index(len));

    let mut encodings: Vec<EncodedRange> = vec![at_once(query::read(keyspace, request, budget))];
    if query::check_divisible(request).is_ok() && !request.count_only {
        let sizes = (rng.index(len), piece_bytes.max(1));
        encodings.push(at_once(EncodedRange::read_prefix(keyspace.clone(), request.clone(), sizes, budget)));
    }
    let bytes = RangeResponse { header: None, ..expected.clone() }.encode_to_vec();
    let pair_bytes_max = expected.kvs.iter().map(|kv| kv.encoded_len() + 16).max().unwrap_or(0);
    for encoded in encodings {
        same("the announced length", encoded.encoded_len(), bytes.len())?;
        let (mut chunks, mut tail) = encoded.into_chunks();
        while let Some((more, rest)) = tail.map(|tail| at_once(tail.read(budget))) {
            let buffered: usize = more.iter().map(|chunk| chunk.len()).sum();
            ensure!(
                buffered <= piece_bytes + pair_bytes_max,
                "a piece of {piece_bytes} bytes has {buffered}"
            );
            chunks.extend(more);
            tail = rest;
        }
        ensure!(chunks.concat() == bytes, "the encoded response to {request:?} differs from the message");
    }
    if query::check_streamable(request).is_ok() {
        let mut pieces = RangePieces::new(keyspace.clone(), request.clone(), rng.index(4), piece_bytes);
        let mut joined = RangeResponse::default();
        // Pieces double until they are half full.
        let mut pieces_left = 2 * len / piece_bytes.max(1) + (expected.kvs.len() + 1).ilog2() as usize + 2;
        while let (Some(mut piece), work) = metered(|| at_once(pieces.next_piece(budget))) {
            pieces_left = pieces_left.checked_sub(1).ok_or("the pieces of a range stay small")?;
            ensure!(
                query::check_divisible(request).is_err() || work.bytes <= piece.encoded_len() as u64,
                "a piece reads the values of later pieces"
            );
            let before_last: usize = piece.kvs.iter().rev().skip(1).map(KeyValue::encoded_len).sum();
            ensure!(before_last < piece_bytes.max(1), "a piece goes on after {piece_bytes} bytes");
            ensure!(
                joined.header.is_none() && (pieces.is_done() || !piece.kvs.is_empty()),
                "a piece is superfluous"
            );
            joined.kvs.append(&mut piece.kvs);
            joined = RangeResponse { kvs: joined.kvs, ..piece };
        }
        same(format_args!("the pieces of {request:?}"), &joined, &expected)?;
    }
    check_estimates(keyspace, request, &expected)
}

/// With a sample of every record, the estimates are upper bounds, and tight for a plain range.
fn check_estimates(
    keyspace: &Keyspace,
    request: &RangeRequest,
    response: &RangeResponse,
) -> Result<(), String> {
    let (pairs, bytes) = (response.kvs.len(), response.kvs.iter().map(KeyValue::encoded_len).sum::<usize>());
    let (visits, memory) = (
        cost::estimate_range_visits(keyspace, request),
        cost::range_memory(keyspace, request, usize::MAX) as usize,
    );
    let is_plain = query::check_divisible(request).is_ok() && request.revision == 0;
    ensure!(
        visits >= pairs
            && memory >= bytes
            && (!is_plain || visits <= pairs.max(1) && memory <= bytes + 200 * pairs),
        "{pairs} pairs of {bytes} bytes are estimated at {visits} visits and {memory} bytes: {request:?}"
    );
    Ok(())
}

/// The estimate for a write covers the old values that it returns or copies.
fn check_write_estimates(Pair { state, model, .. }: &Pair, draw: &mut Draw<'_>) -> Result<(), String> {
    let (put, delete) = (draw.put(), draw.delete());
    let copies = usize::from(put.prev_kv) + usize::from(put.ignore_value);
    let deleted =
        if delete.prev_kv { model.range(&delete.key, &delete.range_end, model.revision) } else { Vec::new() };
    let bytes = model.get(&put.key, model.revision).map_or(0, |old| copies * old.value.len())
        + deleted.iter().map(|old| old.encoded_len()).sum::<usize>();
    let txn = responses::all_of(&[Request::RequestPut(put), Request::RequestDeleteRange(delete)]);
    let memory = cost::txn_memory(state.store.keyspace(), &txn, usize::MAX) as usize;
    ensure!(
        (bytes..=bytes + 200 * deleted.len()).contains(&memory),
        "{bytes} bytes are estimated at {memory}: {txn:?}"
    );
    Ok(())
}

pub fn check_validation(draw: &mut Draw<'_>) -> Result<(), String> {
    draw.invalid_permille = *draw.rng.pick(&[0, 30]);
    let txn = if draw.rng.coin() { draw.txn(2) } else { draw.put_among_deletes() };
    let ops_max = *draw.rng.pick(&[3, 6, 128, 128]);
    draw.invalid_permille = 0;
    let found = check::txn(&txn, ops_max);
    let is_unique = responses::written(&txn.success).and(responses::written(&txn.failure)).map(drop);
    let op = RequestOp { request: Some(Request::RequestTxn(txn)) };
    same(
        format_args!("the validation of {op:?}"),
        found,
        outcomes::validate(&op, ops_max).and(is_unique.ok_or(ClientError::DuplicateKey)),
    )
}

/// The permissions of reads, which no entry checks, and of puts with a lease, which few entries have.
pub fn check_rights(Pair { state, model, .. }: &Pair, draw: &mut Draw<'_>) -> Result<(), String> {
    let (header, (key, end), id) = (draw.header(0), draw.interval(), draw.lease());
    let user = Principal { name: header.username, revision: header.auth_revision };
    let (rights, auth) = (model.rights(&user.name, user.revision), &state.auth);
    let verdict = |is_allowed: bool| is_allowed.then_some(()).ok_or(outcomes::denial(model, user.revision));
    same(
        format_args!("a read of {key:?}..{end:?}"),
        auth.permit_read(&user, &key, &end),
        verdict(rights.may_read(&key, &end)),
    )?;
    let put = PutRequest { lease: id, ..draw.put() };
    same(
        format_args!("{put:?}"),
        auth.permit_put(&user, &state.leases, &put),
        verdict(rights.may_put(&put)),
    )?;
    let is_current = !model.auth.is_enabled || [0, model.auth.revision].contains(&user.revision);
    same("a current auth revision", auth.require_current_revision(&user).is_ok(), is_current)?;
    let Some(lease) = state.leases.get(id) else { return Ok(()) };
    let expected = verdict(rights.may_read_lease(id));
    same(
        "a read of a lease",
        [&auth.permit_lease_read(&user, lease), &auth.permit_lease_keys(&user, lease.keys())],
        [&expected; 2],
    )
}

/// A row is loaded only if it encodes to the same bytes again: otherwise the members' hashes would differ.
pub fn check_row_encoding(rng: &mut Rng) -> Result<(), String> {
    let pair = KeyValue {
        key: "key".into(),
        create_revision: 200,
        mod_revision: 300,
        version: 1,
        value: "v".into(),
        lease: -1,
    };
    let original = load_row(&pair.encode_to_vec())?;
    for _ in 0..30 {
        let mut row = pair.encode_to_vec();
        let (at, byte) = (1 + rng.index(row.len() - 1), *rng.pick(&[0, 2, 0x80, 0x81]));
        match rng.below(3) {
            0 => row.truncate(at),
            1 => row.insert(at, byte),
            _ => row[at] = byte,
        }
        let is_valid = KeyValue::decode(&row[..]).is_ok_and(|pair| {
            pair.encode_to_vec() == row
                && pair.mod_revision == 300
                && pair.version.min(pair.create_revision) > 0
        });
        let loaded = load_row(&row);
        ensure!(loaded.is_ok() == is_valid, "loading the row {row:?} gives {loaded:?}");
        let is_equal = loaded.is_ok_and(|loaded| loaded.changes(0).eq(original.changes(0)));
        same("the equality of two records", is_equal, row == pair.encode_to_vec())?;
    }
    Ok(())
}

fn load_row(row: &[u8]) -> Result<Keyspace, &'static str> {
    let mut loader = KeyspaceLoader::new(0, SeededBugs::NONE);
    loader.push(&revision_key(300), row)?;
    loader.finish(None, None)
}
