//! `watch`: prints changes of keys, or runs a command for each.

mod words;

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::process::Stdio;

use bytes::Bytes;
use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser};
use detcd_proto::etcdserverpb::WatchCreateRequest;
use detcd_proto::mvccpb::Event;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use self::words::Target;
use super::context::Context;
use super::print::{Printer, Reply};
use crate::cli::{Exit, error_line, error_text, follow_cobra, write_out};
use crate::client::{self, KeySpan, Timeout, Update, WatchReply, Watches};
use crate::go;

const AFTER_HELP: &str = "\
Prints PUT or DELETE, the key and the value of every change until interrupted.

A command after `--` runs once for each change, with ETCD_WATCH_REVISION, ETCD_WATCH_EVENT_TYPE, ETCD_WATCH_KEY and \
ETCD_WATCH_VALUE in its environment (type, key and value quoted). ETCDCTL_WATCH_KEY and ETCDCTL_WATCH_RANGE_END replace \
the arguments.

With -i, each line of standard input opens a watch: `watch [options] key [range_end] [-- command]`, or requests the \
current revision: `progress`.

Examples:
  etcdctl watch foo
  etcdctl watch --prefix /jobs/ --rev 1 --prev-kv
  etcdctl watch --prefix /jobs/ -- sh -c 'echo $ETCD_WATCH_EVENT_TYPE $ETCD_WATCH_KEY'";

/// Follows the changes of one key, a range or a prefix
#[derive(Args, Clone, Debug)]
#[command(after_help = AFTER_HELP,
          override_usage = "etcdctl watch [options] [key] [range_end] [--] [command [argument…]]")]
pub struct WatchArgs {
    /// The key, and the end of the range (exclusive)
    #[arg(value_name = "KEY")]
    words: Vec<OsString>,
    /// The command to run for each change
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
    /// Take watch requests from standard input
    #[arg(short, long)]
    interactive: bool,
    /// Follow every key that starts with KEY
    #[arg(long)]
    prefix: bool,
    /// First replay the changes from this revision on; 0 shows only new changes
    #[arg(long, default_value = "0", value_name = "N")]
    rev: i64,
    /// Also print what each change replaced
    #[arg(long)]
    prev_kv: bool,
    /// Have the server report its revision at intervals while nothing changes
    #[arg(long)]
    progress_notify: bool,
}

/// A line of `watch -i`.
#[derive(Parser)]
#[command(no_binary_name = true)]
struct Line {
    #[command(flatten)]
    args: WatchArgs,
}

impl WatchArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let environment = Environment::from_env()?;
        if self.interactive {
            return interactive(self, &environment, context).await;
        }
        // Only the arguments after the command's name count.
        let typed = context.words.iter().skip_while(|word| *word != "watch").skip(1);
        let has_dashes = typed.clone().any(|word| word == "--");
        let target = environment.target(&self, has_dashes, typed.count() == 0)?;
        let (client, printer) = context.connect(Timeout::None).await?;
        let request = self.request(&target.words).map_err(Exit::bad_args)?;
        let mut watches = Watches::open(client);
        watches.watch(request);
        while let Some((_, Update::Reply(reply))) = watches.next().await {
            print_reply(&reply, &printer, &target.command).await?;
        }
        Err(Exit::interrupted("watch is canceled by the server"))
    }

    /// Builds the request. Like etcdctl, it ignores the range end if further arguments follow.
    fn request(&self, words: &[OsString]) -> Result<WatchCreateRequest, String> {
        let mut words = words.iter().map(|word| Bytes::from(word.clone().into_vec()));
        let Some(key) = words.next() else { return Err("bad number of arguments".to_owned()) };
        let end = words.next().filter(|_| words.next().is_none());
        if end.is_some() && self.prefix {
            return Err("`range_end` and `--prefix` are mutually exclusive".to_owned());
        }
        let span = if self.prefix { KeySpan::prefix(key) } else { KeySpan::between(key, end) };
        Ok(WatchCreateRequest {
            key: span.key,
            range_end: span.end,
            start_revision: self.rev,
            progress_notify: self.progress_notify,
            prev_kv: self.prev_kv,
            ..WatchCreateRequest::default()
        })
    }
}

/// Handles lines until standard input ends. A cancelled watcher does not affect the others.
async fn interactive(first: WatchArgs, environment: &Environment, context: &Context) -> Result<(), Exit> {
    let (client, printer) = context.connect(Timeout::None).await?;
    let mut watches = Watches::open(client);
    let mut commands: Vec<Vec<OsString>> = Vec::new();
    let mut lines = BufReader::new(tokio::io::stdin()).split(b'\n');
    loop {
        tokio::select! {
            line = lines.next_segment() => {
                let Some(line) = line.map_err(Exit::invalid_input)? else {
                    return Err(Exit::invalid_input("error reading watch request line: EOF"));
                };
                if let Some(line_command) = parse_line(&line, &first, environment)? {
                    match line_command {
                        LineCommand::Watch(request, command) => {
                            commands.push(command);
                            watches.watch(request);
                        }
                        LineCommand::Progress => watches.progress(),
                    }
                }
            }
            Some((number, update)) = watches.next() => {
                if let Update::Reply(reply) = update {
                    print_reply(&reply, &printer, &commands[number]).await?;
                }
            }
        }
    }
}

enum LineCommand {
    Watch(WatchCreateRequest, Vec<OsString>),
    Progress,
}

/// Parses a line of `watch -i`. Reports an invalid one and returns `None`.
fn parse_line(
    line: &[u8],
    first: &WatchArgs,
    environment: &Environment,
) -> Result<Option<LineCommand>, Exit> {
    let text = String::from_utf8_lossy(line);
    let words = go::split_words(line).map_err(Exit::invalid_input)?;
    match words.first().map(Vec::as_slice) {
        None => error_line!("Invalid command: {text} (watch and progress supported)"),
        Some(b"progress") => return Ok(Some(LineCommand::Progress)),
        Some(b"watch") if words.len() < 2 && environment.key.is_none() => {
            error_line!("Invalid command {text} (command type or key is not provided)");
        }
        Some(b"watch") => {
            let words: Vec<OsString> = words.into_iter().skip(1).map(OsString::from_vec).collect();
            let parsed = follow_cobra(Line::command())
                .try_get_matches_from(&words)
                .and_then(|matches| Line::from_arg_matches(&matches));
            let mut args = parsed.map_err(|error| Exit::bad_args(error_text("etcdctl", &error)))?.args;
            // The flag of the command line applies to all lines.
            args.progress_notify |= first.progress_notify;
            let target =
                environment.target(&args, words.iter().any(|word| word == "--"), words.is_empty())?;
            match args.request(&target.words) {
                Ok(request) => return Ok(Some(LineCommand::Watch(request, target.command))),
                Err(why) => error_line!("Invalid command {text} ({why})"),
            }
        }
        Some(_) => error_line!("Invalid command {text} (only support watch)"),
    }
    Ok(None)
}

/// Prints a reply and runs the command for each of its events.
async fn print_reply(reply: &WatchReply, printer: &Printer, command: &[OsString]) -> Result<(), Exit> {
    if reply.canceled {
        let why = reply.error.as_deref().unwrap_or(client::error::FUTURE_REVISION);
        error_line!("watch was canceled ({why})");
    }
    if reply.is_progress() {
        write_out(format!("progress notify: {}\n", reply.header.revision).as_bytes())?;
    }
    printer.print(Reply::Watch(reply))?;
    if let Some((program, arguments)) = command.split_first() {
        for event in &reply.events {
            run_for(event, reply.header.revision, program, arguments).await?;
        }
    }
    Ok(())
}

async fn run_for(event: &Event, revision: i64, program: &OsStr, arguments: &[OsString]) -> Result<(), Exit> {
    let kv = event.kv.clone().unwrap_or_default();
    let variables = BTreeMap::from([
        ("ETCD_WATCH_REVISION", revision.to_string()),
        ("ETCD_WATCH_EVENT_TYPE", go::quote(event.r#type().as_str_name().as_bytes())),
        ("ETCD_WATCH_KEY", go::quote(&kv.key)),
        ("ETCD_WATCH_VALUE", go::quote(&kv.value)),
    ]);
    let mut command = tokio::process::Command::new(program);
    // Interactive input belongs to etcdctl.
    command.args(arguments).envs(variables).stdin(Stdio::null());
    let ended = async { crate::process::spawn(&mut command)?.wait().await }.await;
    let why = match ended {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    let shown: Vec<String> = std::iter::once(program)
        .chain(arguments.iter().map(OsString::as_os_str))
        .map(|word| go::quote(word.as_bytes()))
        .collect();
    error_line!("command [{}] error ({why})", shown.join(" "));
    Err(Exit::silent(1))
}

/// `ETCDCTL_WATCH_KEY` and `ETCDCTL_WATCH_RANGE_END`.
#[derive(Debug, Default)]
struct Environment {
    key: Option<OsString>,
    range_end: Option<OsString>,
}

impl Environment {
    fn from_env() -> Result<Environment, Exit> {
        let read = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
        let environment =
            Environment { key: read("ETCDCTL_WATCH_KEY"), range_end: read("ETCDCTL_WATCH_RANGE_END") };
        match &environment.range_end {
            Some(end) if environment.key.is_none() => Err(Exit::bad_args(format!(
                "ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={}",
                go::quote(end.as_bytes())
            ))),
            _ => Ok(environment),
        }
    }

    fn target(&self, args: &WatchArgs, has_dashes: bool, is_bare: bool) -> Result<Target, Exit> {
        words::target(args.words.clone(), args.command.clone(), has_dashes, is_bare, self)
            .map_err(Exit::bad_args)
    }
}

#[cfg(test)]
mod tests;
