//! Moves flags behind the command's name: `etcdctl --limit 1 get foo` is valid in etcdctl, but not for clap.
//!
//! cobra, etcdctl's parser, looks for one name after the other before it parses any flag. It takes the word after a flag as its
//! value, unless the flag has a `=` or is a boolean of the commands found so far. A command group ignores other words.

use std::ffi::{OsStr, OsString};

/// Puts the names of commands first. `args` starts with the program's name.
pub fn names_first(program: &clap::Command, args: &[OsString]) -> Vec<OsString> {
    let Some((name, words)) = args.split_first() else { return Vec::new() };
    let (mut names, mut rest) = (vec![name.clone()], words.to_vec());
    let mut level = program;
    let mut switches = Switches { known: Vec::new(), has_help: true };
    loop {
        switches.known.extend(level.get_arguments().filter(|arg| arg.is_require_equals_set()));
        let Some(at) = switches.first_word(&rest) else { break };
        let found = rest.get(at).and_then(|word| subcommand(level, word));
        let Some(found) = found else {
            if names.len() > 1 {
                break;
            }
            // An unknown command is reported before the flags in front of it.
            let word = rest.swap_remove(at);
            let topics =
                if word == "help" { switches.words(words).skip(1).cloned().collect() } else { Vec::new() };
            return [names, vec![word], topics].concat();
        };
        names.push(rest.remove(at));
        level = found;
        // Only the program knows `--help` before it parses the flags.
        switches.has_help = false;
    }
    if level.has_subcommands() {
        switches.has_help = true;
        rest = switches.flags(&rest);
    }
    [names, rest].concat()
}

/// Finds a subcommand by its name or a unique prefix.
fn subcommand<'a>(level: &'a clap::Command, name: &OsStr) -> Option<&'a clap::Command> {
    let name = name.to_str()?;
    if let Some(found) = level.find_subcommand(name) {
        return Some(found);
    }
    let mut like = level.get_subcommands().filter(|command| command.get_name().starts_with(name));
    like.next().filter(|_| like.next().is_none())
}

/// The booleans of the commands found so far.
struct Switches<'a> {
    known: Vec<&'a clap::Arg>,
    has_help: bool,
}

impl Switches<'_> {
    /// The index of the first word that is neither a flag nor its value.
    fn first_word(&self, args: &[OsString]) -> Option<usize> {
        let mut at = 0;
        while let Some(word) = args.get(at).filter(|word| *word != "--") {
            if !word.is_empty() && !is_flag(word) {
                return Some(at);
            }
            if self.takes_next(word) {
                // cobra stops looking if a flag and its value may be the last words.
                if args.len() <= at + 2 {
                    return None;
                }
                at += 1;
            }
            at += 1;
        }
        None
    }

    fn words<'b>(&self, args: &'b [OsString]) -> impl Iterator<Item = &'b OsString> {
        let mut rest = args;
        std::iter::from_fn(move || {
            let at = self.first_word(rest)?;
            let word = rest.get(at);
            rest = rest.get(at + 1..).unwrap_or_default();
            word
        })
    }

    /// The flags with their values, without other words.
    fn flags(&self, args: &[OsString]) -> Vec<OsString> {
        let mut flags = Vec::new();
        let mut rest = args.iter().take_while(|word| *word != "--");
        while let Some(word) = rest.next() {
            if is_flag(word) {
                flags.push(word.clone());
                if self.takes_next(word) {
                    flags.extend(rest.next().cloned());
                }
            }
        }
        flags
    }

    /// Whether the next word is this flag's value.
    fn takes_next(&self, flag: &OsStr) -> bool {
        let Some(flag) = flag.to_str().filter(|flag| flag.starts_with('-') && !flag.contains('=')) else {
            return false;
        };
        let is_known = |is_same: &dyn Fn(&clap::Arg) -> bool| self.known.iter().any(|switch| is_same(switch));
        match flag.strip_prefix("--") {
            Some("help") if self.has_help => false,
            Some(long) => !is_known(&|switch| switch.get_long() == Some(long)),
            // `-wjson` contains its value.
            None if flag.chars().count() != 2 => false,
            None if flag == "-h" && self.has_help => false,
            None => !is_known(&|switch| switch.get_short() == flag.chars().nth(1)),
        }
    }
}

fn is_flag(word: &OsStr) -> bool {
    word.as_encoded_bytes().starts_with(b"-")
}
