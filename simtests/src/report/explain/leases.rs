//! Renewals and ends of leases. The history does not have them, only the transcript.
use super::{
    clue::{CAUSE, Clue},
    named::Named,
};
use detcd_runtime_sim::{Event, Recorded};

/// How many renewals of each lease to show. The last ones decide when it has to end.
const LAST_RENEWALS: usize = 3;

pub fn renewals(before: &[Recorded], named: &Named) -> Vec<Clue> {
    named.leases.iter().flat_map(|&lease| renewals_of(before, lease)).collect()
}

fn renewals_of(before: &[Recorded], lease: i64) -> Vec<Clue> {
    let request = format!("{KEEP_ALIVE}{lease}");
    let asked = before.iter().enumerate().rev().filter_map(|(i, kept)| {
        let Event::Client { client, line } = &kept.event else { return None };
        let member = line.strip_prefix("> ")?.strip_suffix(request.as_str())?;
        let answer = answer(before, i, *client).map_or(String::new(), |answer| format!(" → {answer}"));
        let text = format!("c{client} asks {member} to renew lease {lease}{answer}");
        Some(Clue { at: kept.at, weight: CAUSE, text })
    });
    asked.take(LAST_RENEWALS).collect()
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

const KEEP_ALIVE: &str = " keep-alive ";

/// The answer to a renewal. None if the client had several in flight: answers do not name their lease.
fn answer(before: &[Recorded], asked: usize, client: usize) -> Option<&str> {
    let earlier = before[..asked].iter().filter_map(|kept| line_of_renewal(kept, client));
    let in_flight: i64 = earlier.map(|line| if line.starts_with('>') { 1_i64 } else { -1 }).sum();
    let next = before[asked + 1..].iter().find_map(|kept| line_of_renewal(kept, client))?;
    next.strip_prefix("< ").filter(|_| in_flight == 0)
}

/// The event's line, if the client asks for a renewal or gets its answer. Requests of the history begin with a number.
fn line_of_renewal(kept: &Recorded, client: usize) -> Option<&str> {
    let Event::Client { client: of, line } = &kept.event else { return None };
    let is_of_renewal = line.starts_with("< ") || line.starts_with("> ") && line.contains(KEEP_ALIVE);
    (*of == client && is_of_renewal).then_some(line.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::explain::samples::MS;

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
            "< ok revision=3",
            "> m2 keep-alive 7",
            "#4 > m2: get k",
            "< ok revision=4",
        ];
        assert_eq!(texts(&lines), ["c3 asks m2 to renew lease 7 → ok revision=4"]);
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

    #[test]
    fn an_answer_that_can_belong_to_another_renewal_is_not_told() {
        let lines = ["> m1 keep-alive 17", "> m2 keep-alive 7", "< ok revision=4"];
        assert_eq!(texts(&lines), ["c3 asks m2 to renew lease 7"]);
    }
}
