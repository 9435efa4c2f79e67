//! The text of `etcd --help`.
use super::{
    FLAGS,
    flags::{Flag, Kind},
};

pub const USAGE: &str = "Usage:
  etcd [flags]                    Run a member
  etcd --check-config [flags]     List each setting and its origin, and exit
  etcd gateway start [flags]      Run a TCP proxy in front of a cluster
  etcd grpc-proxy start [flags]   Run a proxy that shares watches and caches reads
  etcd --version                  Name this release
  etcd --help                     List a member's flags; each proxy has its own --help
";

const SYNTAX: &str = "
Flags can be set in the environment instead: --data-dir is ETCD_DATA_DIR.
Write values like this: --pre-vote=false, --corrupt-check-time 1h30m. Separate URLs with commas.
";

const COLUMNS: usize = 100;
const INDENT: &str = "      ";

/// The flags under their headings, without the ignored flags of old etcd versions.
pub fn flag_lines() -> String {
    let mut text = SYNTAX.to_owned();
    let mut topic = "";
    for flag in FLAGS.iter().filter(|flag| !matches!(flag.kind, Kind::Ignored)) {
        if flag.topic != topic {
            topic = flag.topic;
            text += &format!("\n{topic}:\n");
        }
        text += &format!("  {}\n{}\n", synopsis(flag), wrap(flag.help));
    }
    text
}

/// The flag's name, the form of its value, and its default.
fn synopsis(flag: &Flag) -> String {
    let value = match flag.kind {
        Kind::Switch | Kind::Ignored => String::new(),
        Kind::Unsigned | Kind::Small | Kind::Signed => " NUMBER".to_owned(),
        Kind::Duration | Kind::Span => " DURATION".to_owned(),
        Kind::Urls | Kind::UrlsOr(_) => " URLS".to_owned(),
        Kind::Words | Kind::Gates => " LIST".to_owned(),
        Kind::OneOf(choices) | Kind::SomeOf(choices) => format!(" {}", choices.join("|")),
        Kind::Text | Kind::Level => " TEXT".to_owned(),
    };
    match flag.default {
        "" | "false" => format!("--{}{value}", flag.name),
        // Only JSON defaults contain spaces, and their lines are the longest.
        default => format!("--{}{value}  [default: {}]", flag.name, default.replace(' ', "")),
    }
}

fn wrap(help: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in help.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < COLUMNS => line.extend([" ", word]),
            _ => lines.push(format!("{INDENT}{word}")),
        }
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_have_a_heading_a_value_and_a_default() {
        let text = flag_lines();
        for part in [
            "\nMember and cluster:\n  --name TEXT  [default: default]\n",
            "\n  --initial-cluster-state new|existing  [default: new]\n",
            "\n  --pre-vote  [default: true]\n",
            "\n  --data-dir TEXT\n",
        ] {
            assert_eq!(text.matches(part).count(), 1, "{part}: {text}");
        }
        assert!(!text.contains("--vv"), "{text}");
        assert!(text.lines().all(|line| !line.starts_with(INDENT) || line.len() <= COLUMNS), "{text}");
    }
}
