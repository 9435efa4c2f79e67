//! Redacts passwords from the command line for logs and status pages.
use std::env;

const REDACTED: &str = "***";

/// The arguments of this process, without passwords.
pub fn arguments() -> Vec<String> {
    redact_passwords(env::args_os().map(|word| word.to_string_lossy().into_owned()))
}

/// Returns the value of a flag or environment variable with any password redacted.
pub fn redacted<'a>(name: &str, value: &'a str) -> &'a str {
    let name = name.trim_start_matches('-').to_ascii_lowercase().replace('_', "-");
    match name.trim_start_matches("etcd-") {
        "discovery-password" => REDACTED,
        // The value can be `user:password`.
        "discovery-user" => value.split(':').next().unwrap_or_default(),
        // The key itself, given by mistake for its file.
        "archive-key-file" if value.contains("AGE-SECRET-KEY-") => REDACTED,
        _ => value,
    }
}

fn redact_passwords(words: impl Iterator<Item = String>) -> Vec<String> {
    let mut previous = String::new();
    let shown = words.map(|word| {
        // A password can look like a flag, so first treat the argument as the previous flag's value.
        let value = redacted(&std::mem::take(&mut previous), &word);
        match word.split_once('=') {
            _ if value != word => value.to_string(),
            Some((name, value)) if name.starts_with('-') => format!("{name}={}", redacted(name, value)),
            _ => {
                previous.clone_from(&word);
                word
            }
        }
    });
    shown.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_hidden_in_every_form() {
        let command_line = "etcd --name=a -discovery-password=p --discovery-password --p=q --discovery-user u:p --discovery-user=u:p=q b:c";
        let redacted = "etcd --name=a -discovery-password=*** --discovery-password *** --discovery-user u --discovery-user=u b:c";
        assert_eq!(redact_passwords(command_line.split(' ').map(str::to_string)).join(" "), redacted);
        assert_eq!(super::redacted("ETCD_DISCOVERY_PASSWORD", "p"), REDACTED);
    }
}
