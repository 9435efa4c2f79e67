//! Delta debugging (Zeller and Hildebrandt, Simplifying and Isolating Failure-Inducing Input, 2002): removes steps,
//! then parts of requests, as long as the same kind of mismatch remains. Every attempt has fresh servers.

use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;
use prost_reflect::{DynamicMessage, Value};

use super::mismatch::Mismatch;
use super::schema::Schema;
use super::step::{Action, Step};

/// Requests are simplified only once at most this many steps remain.
const SIMPLIFIED_MAX: usize = 12;

/// The index of the step that differs, and the mismatch.
pub type MismatchAt = (usize, Box<Mismatch>);

pub struct Shrunk {
    pub steps: Vec<Step>,
    pub mismatch: Box<Mismatch>,
    pub attempts: usize,
}

/// Shrinks `steps` for about `budget`. `attempt` runs a list of steps on fresh servers.
pub async fn shrink<E>(
    schema: &Schema,
    mut steps: Vec<Step>,
    mismatch: Box<Mismatch>,
    budget: Duration,
    mut attempt: impl AsyncFnMut(&[Step]) -> Result<Option<MismatchAt>, E>,
) -> Result<Shrunk, E> {
    let kind = mismatch.fingerprint();
    let begin = Instant::now();
    let mut small = Shrunk { steps: Vec::new(), mismatch, attempts: 0 };
    let mut try_it = async |candidate: &[Step], small: &mut Shrunk| {
        small.attempts += 1;
        let Some((at, mismatch)) =
            attempt(candidate).await?.filter(|(_, mismatch)| mismatch.fingerprint() == kind)
        else {
            return Ok(None);
        };
        small.mismatch = mismatch;
        Ok(Some(candidate[..=at].to_vec()))
    };
    // Synchronising watch streams is slow and mostly needed only at the end, so try removing these steps first.
    if let Some((last, before)) = steps.split_last() {
        let is_sync = |step: &&Step| matches!(step.action, Action::SyncWatches);
        let candidate: Vec<Step> =
            before.iter().filter(|step| !is_sync(step)).chain([last]).cloned().collect();
        steps = try_it(&candidate, &mut small).await?.unwrap_or(steps);
    }
    // Remove long runs of steps first, then single ones. The last step shows the mismatch and stays.
    let mut length = (steps.len() / 2).max(1);
    loop {
        let mut from = 0;
        let mut shorter = false;
        while from + 1 < steps.len() && begin.elapsed() < budget {
            let to = (from + length).min(steps.len() - 1);
            let candidate = [&steps[..from], &steps[to..]].concat();
            match try_it(&candidate, &mut small).await? {
                Some(fewer) => (steps, shorter) = (fewer, true),
                None => from = to,
            }
        }
        if begin.elapsed() >= budget || (length == 1 && !shorter) {
            break;
        }
        length = (length / 2).max(1);
    }
    // Then remove parts of requests, from the last step back.
    if steps.len() <= SIMPLIFIED_MAX {
        for at in (0..steps.len()).rev() {
            let mut choice = 0;
            while begin.elapsed() < budget && at < steps.len() {
                let Some(candidate) = simpler(schema, &steps[at], choice) else { break };
                let mut list = steps.clone();
                list[at] = candidate;
                match try_it(&list, &mut small).await? {
                    Some(fewer) => steps = fewer,
                    None => choice += 1,
                }
            }
        }
    }
    small.steps = steps;
    Ok(small)
}

/// The step without part number `choice` of its request; `None` if there is no such part.
pub fn simpler(schema: &Schema, step: &Step, choice: usize) -> Option<Step> {
    let simpler = |request: &Bytes| -> Option<Bytes> {
        let kind = schema.method(step.path())?.input();
        let mut message = schema.decode(kind, request.clone()).ok()?;
        let mut left = choice;
        remove_one(&mut message, &mut left).then(|| message.encode_to_vec().into())
    };
    let action = match &step.action {
        Action::Unary { path, request } => Action::Unary { path, request: simpler(request)? },
        Action::Watch { stream, request } => Action::Watch { stream: *stream, request: simpler(request)? },
        Action::Stream { path, requests, take } if choice < requests.len() && requests.len() > 1 => {
            let mut requests = requests.clone();
            requests.remove(choice);
            Action::Stream { path, requests, take: *take }
        }
        _ => return None,
    };
    Some(Step { action, caller: step.caller.clone() })
}

/// Removes part number `left` of a message: a field, an element of a list, or a part of a nested message.
fn remove_one(message: &mut DynamicMessage, left: &mut usize) -> bool {
    let fields: Vec<_> = message.fields().map(|(field, _)| field).collect();
    for field in fields {
        if !field.is_list() {
            if *left == 0 {
                message.clear_field(&field);
                return true;
            }
            *left -= 1;
        }
        let done = match message.get_field_mut(&field) {
            Value::List(values) if *left < values.len() => {
                values.remove(*left);
                true
            }
            Value::List(values) => {
                *left -= values.len();
                values.iter_mut().filter_map(Value::as_message_mut).any(|inner| remove_one(inner, left))
            }
            Value::Message(inner) => remove_one(inner, left),
            _ => false,
        };
        if done {
            return true;
        }
    }
    false
}
