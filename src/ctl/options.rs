//! `options`: lists the global options.

use clap::Args as _;

use super::globals::GlobalArgs;
use crate::cli::{Exit, follow_cobra, write_out};

pub fn run() -> Result<(), Exit> {
    write_out(text().as_bytes())
}

fn text() -> String {
    let globals =
        follow_cobra(GlobalArgs::augment_args(clap::Command::new("etcdctl"))).disable_help_flag(true);
    let template = "Options that all commands share:\n\n{options}\n";
    globals.help_template(template).render_help().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_has_each_global_option_once() {
        let text = text();
        for flag in ["--endpoints", "--write-out", "--insecure-discovery", "--auth-jwt-token"] {
            let listed =
                text.lines().filter(|line| line.trim_start().trim_start_matches("-w, ").starts_with(flag));
            assert_eq!(listed.count(), 1, "{flag}: {text}");
        }
        assert!(!text.contains("--help"), "{text}");
    }
}
