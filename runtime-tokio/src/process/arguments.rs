//! Redacts passwords from the command line for logs and status pages.
use std::env;

const HIDDEN: &str = "***";

/// The arguments of this process, without passwords.
pub fn arguments() -> Vec<String> {
    without_passwords(env::args_os().map(|word| word.to_string_lossy().into_owned()))
}

/// Returns the value of a flag or environment variable with any password redacted.
pub fn shown<'a>(name: &str, value: &'a str) -> &'a str {
    let name = name.trim_start_matches('-').to_ascii_lowercase().replace('_', "-");
    match name.trim_start_matches("etcd-") {
        "discovery-password" => HIDDEN,
        // The value can be `user:password`.
        "discovery-user" => value.split(':').next().unwrap_or_default(),
        _ => value,
    }
}

fn without_passwords(words: impl Iterator<Item = String>) -> Vec<String> {
    let mut before = String::new();
    let shown = words.map(|word| {
        // A password can look like a flag, so first treat the argument as the previous flag's value.
        let value = shown(&std::mem::take(&mut before), &word);
        match word.split_once('=') {
            _ if value != word => value.to_string(),
            Some((name, value)) if name.starts_with('-') => format!("{name}={}", shown(name, value)),
            _ => {
                before.clone_from(&word);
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
        let given = "etcd --name=a -discovery-password=p --discovery-password --p=q --discovery-user u:p --discovery-user=u:p=q b:c";
        let shown = "etcd --name=a -discovery-password=*** --discovery-password *** --discovery-user u --discovery-user=u b:c";
        assert_eq!(without_passwords(given.split(' ').map(str::to_string)).join(" "), shown);
        assert_eq!(super::shown("ETCD_DISCOVERY_PASSWORD", "p"), HIDDEN);
    }
}
