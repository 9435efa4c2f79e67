//! Clues from the renewal and expiry of leases.
use super::{
    clue::{CAUSE, Clue},
    named::Named,
    phrases::milliseconds,
};
use crate::run::recording::renewals::{self, Renewal};
use detcd_runtime_sim::Recorded;

/// How many renewals of each lease to show. The last renewals determine when it must expire.
const LAST_RENEWALS: usize = 3;

pub fn renewals(before: &[Recorded], named: &Named) -> Vec<Clue> {
    let all = renewals::renewals(before);
    let last =
        |&lease: &i64| all.iter().rev().filter(move |renewal| renewal.lease == lease).take(LAST_RENEWALS);
    let clue = |&Renewal { client, member, lease, call, ret, ref answer, .. }: &Renewal| {
        let took = ret.map_or(String::new(), |ret| format!(" (after {})", milliseconds(ret - call)));
        let text = format!("c{client} asks m{} to renew lease {lease} → {answer}{took}", member + 1);
        Clue { at: call, weight: CAUSE, text }
    };
    named.leases.iter().flat_map(last).map(clue).collect()
}

/// The lease of a note such as `lease expired id=1adb3`, and what the member did. Violations and requests name leases in
/// decimal digits.
pub fn expired(note: &str) -> Option<(i64, String)> {
    let lease = |id| u64::from_str_radix(id, 16).ok().map(u64::cast_signed);
    if let Some(id) = note.strip_prefix("lease expired id=") {
        let lease = lease(id)?;
        return Some((lease, format!("finds that lease {lease} has expired")));
    }
    let (id, error) = note.strip_prefix("failed to revoke lease lease-id=")?.split_once(" error=")?;
    let lease = lease(id)?;
    Some((lease, format!("cannot revoke lease {lease}, which has expired: {}", error.trim_matches('"'))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::explain::samples::MS;
    use detcd_runtime_sim::Event;

    fn texts(lines: &[&str]) -> Vec<String> {
        let events = lines.iter().map(|&line| Event::Client { client: 3, line: line.to_owned() });
        let events: Vec<Recorded> = events.map(|event| Recorded { at: MS, event }).collect();
        let named = Named { leases: [7].into(), ..Named::default() };
        renewals(&events, &named).into_iter().map(|clue| clue.text).collect()
    }

    #[test]
    fn a_renewal_is_told_with_its_answer() {
        let lines = [
            "> m1 keep-alive 17",
            "< keep-alive 17: ok ttl=2 revision=3",
            "> m2 keep-alive 7",
            "#4 > m2: get k",
            "< keep-alive 7: ok ttl=2 revision=4",
        ];
        assert_eq!(texts(&lines), ["c3 asks m2 to renew lease 7 → ok ttl=2 revision=4 (after 0.0 ms)"]);
    }

    #[test]
    fn an_expired_lease_is_told_in_decimal_digits() {
        let told =
            |note| expired(note).map(|(lease, text)| (lease, text.split(' ').next().unwrap().to_owned()));
        assert_eq!(told("lease expired id=1adb3"), Some((110_003, "finds".into())));
        assert_eq!(told("lease expired id=ffffffffffff3cad"), Some((-50_003, "finds".into())));
        let refused =
            "failed to revoke lease lease-id=000000000001adb3 error=\"etcdserver: too many requests\"";
        assert_eq!(told(refused), Some((110_003, "cannot".into())));
        assert!(expired(refused).unwrap().1.ends_with("has expired: etcdserver: too many requests"));
        assert_eq!(told("lease revoked id=1"), None);
    }
}
