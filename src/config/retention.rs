//! `--auto-compaction-mode` and `--auto-compaction-retention`.
use crate::go::{parse_duration, parse_int, quote};
use detcd_core::{Retention, Span};

/// Interval of compactions by revision, as in etcd.
const REVISIONS_EVERY: Span = Span::secs(300);

pub fn check_mode(mode: &str) -> Result<(), String> {
    match mode {
        // Without a mode there is no automatic compaction.
        "" | "periodic" | "revision" => Ok(()),
        _ => Err(format!("unknown auto-compaction-mode {}", quote(mode.as_bytes()))),
    }
}

/// A plain number counts hours or revisions. With mode `revision`, a duration counts revisions by its nanoseconds, as in etcd.
pub fn parse(mode: &str, text: &str) -> Result<Option<Retention>, String> {
    let number =
        if text.is_empty() { Some(0) } else { parse_int(text, 10).ok().filter(|number| *number >= 0) };
    let span = match number {
        Some(hours) if mode == "periodic" => Span::secs(3600).times(hours.unsigned_abs()),
        Some(revisions) => Span(revisions.unsigned_abs()),
        None => {
            let duration =
                parse_duration(text).map_err(|why| format!("error parsing CompactionRetention: {why}"))?;
            Span(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX))
        }
    };
    let kept = i64::try_from(span.0).unwrap_or(i64::MAX);
    Ok(match mode {
        _ if span == Span::ZERO => None,
        "periodic" => Some(Retention::Period(span)),
        "revision" => Some(Retention::Revisions { kept, every: REVISIONS_EVERY }),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_etcds_modes_are_accepted() {
        assert_eq!(check_mode("x"), Err("unknown auto-compaction-mode \"x\"".to_string()));
        assert!(["", "periodic", "revision"].into_iter().all(|mode| check_mode(mode).is_ok()));
    }

    #[test]
    fn retentions_are_parsed_as_in_etcd() {
        let (hour, minute) = (Span::secs(3600), Span::secs(60));
        for (text, span) in
            [("1", hour), ("+2", hour.times(2)), ("90m", minute.times(90)), ("1us", Span(1000))]
        {
            assert_eq!(parse("periodic", text), Ok(Some(Retention::Period(span))), "{text}");
        }
        let kept = |kept| Ok(Some(Retention::Revisions { kept, every: Span::secs(300) }));
        assert_eq!(parse("revision", "1000"), kept(1000));
        assert_eq!(parse("revision", "1s"), kept(1_000_000_000), "as in etcd");
        for text in ["", "0", "0s", "-1h"] {
            assert_eq!(parse("periodic", text), Ok(None), "{text}");
            assert_eq!(parse("revision", text), Ok(None), "{text}");
        }
        assert_eq!(parse("", "1"), Ok(None));
        for (text, why) in [
            ("1x", "unknown unit \"x\" in duration \"1x\""),
            ("-5", "missing unit in duration \"-5\""),
            ("99999999999999999999", "invalid duration \"99999999999999999999\""),
        ] {
            for mode in ["periodic", "revision"] {
                let why = format!("error parsing CompactionRetention: time: {why}");
                assert_eq!(parse(mode, text), Err(why));
            }
        }
    }
}
