//! `completion`: prints a script that completes commands and flags in a shell.

use std::any::TypeId;
use std::ffi::OsString;

use clap::{Arg, ArgAction, Args};
use clap_complete::Shell;

use crate::cli::{Exit, write_out};
use crate::go;

const AFTER_HELP: &str = "\
For the current shell (the same works for etcdutl):
  bash         source <(etcdctl completion bash)
  zsh          source <(etcdctl completion zsh)
  fish         etcdctl completion fish | source
  PowerShell   etcdctl completion powershell | Out-String | Invoke-Expression

For every new shell:
  bash         etcdctl completion bash >/etc/bash_completion.d/etcdctl
  zsh          etcdctl completion zsh >\"${fpath[1]}/_etcdctl\"
  fish         etcdctl completion fish >~/.config/fish/completions/etcdctl.fish";

/// Prints a script that sets up tab completion in a shell
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP, override_usage = "etcdctl completion <bash|zsh|fish|powershell>")]
pub struct CompletionArgs {
    /// bash, zsh, fish or powershell
    #[arg(value_name = "SHELL")]
    words: Vec<OsString>,
}

impl CompletionArgs {
    /// Prints the script. `program`: the definition of the commands, without the parsing rules of cobra.
    pub fn run(&self, program: clap::Command) -> Result<(), Exit> {
        write_out(&self.script(program)?)
    }

    fn script(&self, program: clap::Command) -> Result<Vec<u8>, Exit> {
        let name = program.get_name().to_owned();
        let [word] = self.words.as_slice() else {
            return Err(Exit::error(format!("accepts 1 arg(s), received {}", self.words.len())));
        };
        let shell = match word.to_str() {
            Some("bash") => Shell::Bash,
            Some("zsh") => Shell::Zsh,
            Some("fish") => Shell::Fish,
            Some("powershell") => Shell::PowerShell,
            _ => {
                let quoted = go::quote(word.as_encoded_bytes());
                return Err(Exit::error(format!("invalid argument {quoted} for \"{name} completion\"")));
            }
        };
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut simplified(program), name, &mut script);
        Ok(script)
    }
}

/// Booleans take a value only after `=`, so no word after them is completed as one.
fn simplified(command: clap::Command) -> clap::Command {
    let simplify = |arg: Arg| {
        if arg.get_id() == "write_out" {
            return arg.value_parser(["simple", "json", "fields", "table", "protobuf"]);
        }
        let is_switch = !arg.is_positional() && arg.get_value_parser().type_id() == TypeId::of::<bool>();
        if is_switch { arg.action(ArgAction::SetTrue) } else { arg }
    };
    command.mut_args(simplify).mut_subcommands(simplified)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ctl::commands::definition;

    fn script(words: &[&str]) -> Result<String, Exit> {
        let args = CompletionArgs { words: words.iter().map(OsString::from).collect() };
        args.script(definition()).map(|script| String::from_utf8(script).unwrap())
    }

    #[test]
    fn scripts_know_commands_flags_and_formats() {
        for shell in ["bash", "zsh", "fish", "powershell"] {
            let script = script(&[shell]).unwrap();
            for word in ["make-mirror", "timetolive", "print-value-only", "protobuf"] {
                assert!(script.contains(word), "{shell}: {word}");
            }
        }
    }

    #[test]
    fn other_shells_are_errors() {
        let refused =
            |words: &[&str], why: &str| assert_eq!(script(words).unwrap_err(), Exit::error(why), "{words:?}");
        refused(&[], "accepts 1 arg(s), received 0");
        refused(&["bash", "zsh"], "accepts 1 arg(s), received 2");
        refused(&["tcsh"], "invalid argument \"tcsh\" for \"etcdctl completion\"");
    }
}
