//! Renewals of leases with their responses. The history does not have them, only the transcript.
use super::derive::mentioned;
use detcd_runtime_sim::{Event, Recorded, Slot};
use serde::{Serialize, Serializer};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Renewal {
    pub client: usize,
    pub member: Slot,
    #[serde(serialize_with = "as_text")]
    pub lease: i64,
    pub call: u64,
    pub ret: Option<u64>,
    pub answer: String,
    /// The event of the request.
    pub event: usize,
}

/// Many JSON readers lose digits of 64-bit numbers.
fn as_text<S: Serializer>(lease: &impl ToString, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&lease.to_string())
}

/// Reads the lines `> m1 keep-alive 7` and `< keep-alive 7: ok ttl=2 revision=4`. A response belongs to the client's
/// oldest open renewal of that lease.
pub fn renewals(events: &[Recorded]) -> Vec<Renewal> {
    let mut renewals: Vec<Renewal> = Vec::new();
    for (event, kept) in events.iter().enumerate() {
        let Event::Client { client, ref line } = kept.event else { continue };
        let Some((head, rest)) = line.split_once(" keep-alive ") else { continue };
        let (lease, answer) = rest.split_once(": ").unwrap_or((rest, "no answer"));
        let Ok(lease) = lease.parse::<i64>() else { continue };
        let is_open = |it: &&mut Renewal| (it.client, it.lease, it.ret) == (client, lease, None);
        if let Some(member) = head.strip_prefix("> ").and_then(|to| mentioned(to).next()) {
            renewals.push(Renewal {
                client,
                member,
                lease,
                call: kept.at,
                ret: None,
                answer: answer.into(),
                event,
            });
        } else if let Some(open) = renewals.iter_mut().find(is_open) {
            (open.ret, open.answer) = (Some(kept.at), answer.into());
        }
    }
    renewals
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_find_their_renewals_by_the_lease() {
        let lines = [
            "> m1 keep-alive 17",
            "> m2 keep-alive 7",
            "#4 > m2 get k",
            "< keep-alive 7: ok ttl=2 revision=4",
        ];
        let event =
            |(at, line): (u64, &str)| Recorded { at, event: Event::Client { client: 3, line: line.into() } };
        let found = renewals(&(0..).zip(lines).map(event).collect::<Vec<_>>());
        let found: Vec<_> = found.iter().map(|it| (it.member, it.lease, it.ret, &it.answer[..])).collect();
        assert_eq!(found, [(0, 17, None, "no answer"), (1, 7, Some(3), "ok ttl=2 revision=4")]);
    }
}
