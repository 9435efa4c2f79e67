//! Makes clap parse and report errors like cobra, etcdctl's parser.

use std::any::TypeId;
use std::error::Error as _;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction};

use super::exit::Exit;
use super::output::write_out;
use crate::go;

/// clap's layout, but with a command's notes and examples first: the global flags alone fill a screen.
const HELP_TEMPLATE: &str = "{about-with-newline}\n{usage-heading} {usage}{after-help}\n\n{all-args}";

/// Applies etcdctl's parsing rules and the layout of the help to a command and its subcommands.
pub fn follow_cobra(command: clap::Command) -> clap::Command {
    command
        .args_override_self(true)
        .infer_subcommands(true)
        .help_template(HELP_TEMPLATE)
        .mut_args(arg_like_cobra)
        .mut_args(hide_empty_default)
        .mut_subcommands(follow_cobra)
}

/// An empty default stands for "not given", and would contradict a default that the flag's help describes.
fn hide_empty_default(arg: Arg) -> Arg {
    let is_empty = arg.get_default_values().iter().any(|value| value.is_empty());
    if is_empty { arg.hide_default_value(true) } else { arg }
}

/// Parses numbers and booleans as Go does; a boolean takes a value only after `=`; other values can start with a dash.
fn arg_like_cobra(arg: Arg) -> Arg {
    if arg.is_positional() {
        return arg;
    }
    let value = arg.get_value_parser().type_id();
    if value == TypeId::of::<bool>() {
        let is_plain = matches!(arg.get_action(), ArgAction::SetTrue) && arg.get_default_values().is_empty();
        let arg =
            arg.action(ArgAction::Set).num_args(0..=1).require_equals(true).default_missing_value("true");
        let arg = arg.value_parser(go::parse_bool).value_name("BOOL").hide_default_value(true);
        return if is_plain { arg.default_value("false") } else { arg };
    }
    if value == TypeId::of::<i64>() {
        return arg.value_parser(go::parse_flag_int).allow_hyphen_values(true);
    }
    if matches!(arg.get_action(), ArgAction::Set | ArgAction::Append) {
        return arg.allow_hyphen_values(true);
    }
    arg
}

pub fn finish(result: Result<(), Exit>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(exit) => exit.report(),
    }
}

/// Reports clap's error: help goes to standard output with exit code 0.
pub fn refuse(mut line: clap::Command, error: &clap::Error) -> ExitCode {
    let program = line.get_name().to_owned();
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            finish(write_out(error.render().to_string().as_bytes()))
        }
        // A command group without a subcommand prints its help.
        ErrorKind::MissingSubcommand => {
            line.build();
            let path = error.get(ContextKind::InvalidSubcommand).map(ToString::to_string).unwrap_or_default();
            let group =
                path.split(' ').skip(1).try_fold(&mut line, |level, name| level.find_subcommand_mut(name));
            let help = group.map(|group| group.render_long_help().to_string()).unwrap_or_default();
            finish(write_out(help.as_bytes()))
        }
        kind => {
            let mut text = error_text(&program, error);
            // Only the last word can lack its value. clap does not tell the short form.
            if kind == ErrorKind::InvalidValue
                && let Some(last) = std::env::args_os().next_back().and_then(|last| last.into_string().ok())
                && let [b'-', letter] = last.as_bytes()
            {
                text = format!("flag needs an argument: '{}' in {last}", char::from(*letter));
            }
            Exit::error(format!("{text}\nRun '{program} --help' for usage.")).report()
        }
    }
}

/// Formats clap's error as etcdctl does.
pub fn error_text(program: &str, error: &clap::Error) -> String {
    let part = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    // clap reports a flag with its value's name: `--limit <N>`.
    let flag = part(ContextKind::InvalidArg);
    let flag = flag.split([' ', '=', '[']).next().unwrap_or_default();
    match error.kind() {
        ErrorKind::UnknownArgument if flag.starts_with("--") => format!("unknown flag: {flag}"),
        ErrorKind::UnknownArgument => {
            format!("unknown shorthand flag: '{}' in {flag}", flag.chars().nth(1).unwrap_or('-'))
        }
        ErrorKind::InvalidSubcommand => {
            let names = match error.get(ContextKind::SuggestedSubcommand) {
                Some(ContextValue::Strings(names)) => &names[..],
                _ => &[],
            };
            // Aliases of one letter resemble every word, so they are not suggested.
            let names: Vec<&str> = names.iter().map(String::as_str).filter(|name| name.len() > 1).collect();
            let hint = if names.is_empty() {
                String::new()
            } else {
                format!("\n\nDid you mean this?\n\t{}\n", names.join("\n\t"))
            };
            format!("unknown command \"{}\" for \"{program}\"{hint}", part(ContextKind::InvalidSubcommand))
        }
        ErrorKind::ValueValidation => {
            let why = error.source().map(ToString::to_string).unwrap_or_default();
            format!("invalid argument \"{}\" for \"{flag}\" flag: {why}", part(ContextKind::InvalidValue))
        }
        ErrorKind::InvalidValue if !part(ContextKind::InvalidValue).is_empty() => {
            let (value, valid) = (part(ContextKind::InvalidValue), part(ContextKind::ValidValue));
            format!("invalid argument \"{value}\" for \"{flag}\" flag: must be one of {valid}")
        }
        ErrorKind::InvalidValue => format!("flag needs an argument: {flag}"),
        _ => error.render().to_string(),
    }
}
