//! Pre-checks of the values of one register with compare-and-set.

use std::collections::{BTreeMap, BTreeSet};

use super::{Refutation, Span, Writes};
use crate::formats::Value;

/// A read, a write, or a cas that may have succeeded.
#[derive(Clone, Copy)]
pub(in crate::subject) struct Step<'v> {
    pub span: Span,
    /// The value that the register must hold for the step to take effect.
    pub old: Option<&'v Value>,
    /// The written value, which differs from `old`.
    pub new: Option<&'v Value>,
}

impl<'v> Step<'v> {
    fn observed(&self) -> Option<&'v Value> {
        self.old.filter(|_| self.span.ret != u64::MAX)
    }
}

/// `steps` are in the order of their responses.
pub(in crate::subject) fn check(
    steps: &[Step<'_>],
    is_initial: impl Fn(&Value) -> bool,
) -> Result<(), Refutation> {
    let observations = || steps.iter().filter_map(|step| Some((step, step.observed()?)));
    let mut writers = writers(steps, &is_initial);
    // The sole writer of a value took effect before its first observer returned, even if it timed out.
    let mut observers = BTreeMap::new();
    for (Step { span, .. }, value) in observations().filter(|(_, value)| !is_initial(value)) {
        if let Some([write]) = writers.get_mut(value).map(Vec::as_mut_slice)
            && (write.call..write.ret).contains(&span.ret)
        {
            write.ret = span.ret;
            observers.insert(write.id, span.id);
        }
    }
    let writes =
        Writes::new(writers.iter().flat_map(|(&value, spans)| spans.iter().map(move |&span| (span, value))));
    let mut replacers = BTreeMap::<_, Vec<_>>::new();
    for (&Step { span, new, .. }, value) in observations() {
        if let Err(mut refutation) = writes.check(span, &[value], is_initial(value)) {
            let evidence = &refutation.evidence;
            let more = evidence.iter().filter_map(|write| observers.get(write).copied());
            let more: BTreeSet<_> = more.filter(|id| !evidence.contains(id)).collect();
            refutation.evidence.extend(more);
            return Err(refutation);
        }
        if new.is_some() {
            // Each successful cas consumes one write of its old value.
            let begun =
                writers.get(value).map_or(0, |spans| spans.partition_point(|write| write.call <= span.ret));
            let earlier = replacers.entry(value).or_default();
            if earlier.len() >= begun + usize::from(is_initial(value)) {
                return span.refuted("the value was replaced more often than it was written", earlier.pop());
            }
            earlier.push(span.id);
        }
    }
    Ok(())
}

/// The possible writers of each value, in call order. An indeterminate cas counts only if its old value is reachable.
fn writers<'v>(steps: &[Step<'v>], is_initial: impl Fn(&Value) -> bool) -> BTreeMap<&'v Value, Vec<Span>> {
    let (mut ready, mut blocked) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for step in steps {
        let Some(new) = step.new else { continue };
        match step.old.filter(|old| step.observed().is_none() && !is_initial(old)) {
            Some(old) => blocked.entry(old).or_default().push((step.span, new)),
            None => ready.push((step.span, new)),
        }
    }
    let mut writers = BTreeMap::<_, Vec<_>>::new();
    while let Some((span, value)) = ready.pop() {
        writers.entry(value).or_default().push(span);
        ready.extend(blocked.remove(value).unwrap_or_default());
    }
    writers.values_mut().for_each(|spans| spans.sort_by_key(|span| span.call));
    writers
}
