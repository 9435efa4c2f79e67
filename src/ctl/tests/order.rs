//! Flags before the names of etcdctl's commands.

use std::ffi::OsString;

use crate::cli::names_first;
use crate::ctl::commands::command_line;

fn check(typed: &str, read: &str) {
    let words = |text: &str| text.split_whitespace().map(OsString::from).collect::<Vec<_>>();
    let typed = words(&format!("etcdctl {typed}"));
    assert_eq!(names_first(&command_line(), &typed), words(&format!("etcdctl {read}")), "{typed:?}");
}

#[test]
fn flags_can_precede_their_command() {
    check("--consistency s get a", "get --consistency s a");
    check("--limit=1 --hex get --prefix a -w json", "get --limit=1 --hex --prefix a -w json");
    check("-w json --cluster=true endpoint health", "endpoint health -w json --cluster=true");
    check("endpoint --cluster health", "endpoint health --cluster");
    check("--endpoints a:1 mem --learner=true add x", "mem add --endpoints a:1 --learner=true x");
    check("-wjson --debug member list", "member list -wjson --debug");
}

#[test]
fn a_commands_boolean_flag_takes_the_next_word_as_in_cobra() {
    check("--prefix get k", "k");
    check("--endpoints a:1 nonsense", "nonsense");
}

#[test]
fn other_words_keep_their_order() {
    check("put key -- -1", "put key -- -1");
    check("watch a --rev 2 -- get b", "watch a --rev 2 -- get b");
    check("--hex", "--hex");
    check("--help", "--help");
    check("", "");
}

#[test]
fn a_group_ignores_other_words() {
    check("--hex member", "member --hex");
    check("endpoint --cluster nonsense a", "endpoint --cluster");
    check("member nonsense --bogus", "member --bogus");
    check("member -h list", "member -h");
    check("member -- list", "member");
    check("-- get a", "");
    check("--cluster false endpoint --cluster=false health", "endpoint --cluster --cluster=false");
    check("help --hex member -w json add", "help member add");
}
