use super::*;
use crate::cli::error_text;

fn parse(line: &str) -> Result<Cli, clap::Error> {
    let words = std::iter::once("etcdctl").chain(line.split_whitespace());
    command_line().try_get_matches_from(words).and_then(|matches| Cli::from_arg_matches(&matches))
}

fn refused(line: &str, want: &str) {
    assert_eq!(error_text("etcdctl", &parse(line).unwrap_err()), want, "{line}");
}

#[test]
fn the_command_definition_is_valid() {
    command_line().debug_assert();
}

#[test]
fn unique_prefixes_of_names_are_accepted() {
    assert!(matches!(parse("compact 5").unwrap().command, Some(Command::Compaction(_))));
    assert!(matches!(
        parse("mem li").unwrap().command,
        Some(Command::Member(member::MemberCommand::List(_)))
    ));
    refused(
        "com 5",
        "unknown command \"com\" for \"etcdctl\"\n\nDid you mean this?\n\tcompaction\n\tcompletion\n",
    );
}

#[test]
fn flags_can_be_anywhere_and_the_last_one_counts() {
    assert!(parse("-w json get --prefix a --limit 1 --limit=2 --prefix=false b -w simple").is_ok());
    assert!(parse("put key -- -1").is_ok());
    assert!(parse("get a --rev -1").is_ok());
    assert!(parse("get a --limit 0x10").is_ok());
}

#[test]
fn passwords_are_read_interactively_by_default() {
    let asks = |line: &str| match parse(line).unwrap().command {
        Some(Command::User(user::UserCommand::Add(args))) => args.interactive,
        other => panic!("{line}: {other:?}"),
    };
    assert!(asks("user add ann"));
    assert!(!asks("user add ann --interactive=false"));
}

#[test]
fn errors_have_etcdctls_texts() {
    refused("nonsense", "unknown command \"nonsense\" for \"etcdctl\"");
    let guess = error_text("etcdctl", &parse("watchh a").unwrap_err());
    assert!(
        guess.starts_with("unknown command \"watchh\"")
            && guess.contains(
                "
	watch
"
            ),
        "{guess}"
    );
    refused("get a --bogus", "unknown flag: --bogus");
    refused("get a -x", "unknown shorthand flag: 'x' in -x");
    refused("put a -1", "unknown shorthand flag: '1' in -1");
    refused(
        "get a --limit x",
        "invalid argument \"x\" for \"--limit\" flag: strconv.ParseInt: parsing \"x\": invalid syntax",
    );
    refused(
        "get a --prefix=x",
        "invalid argument \"x\" for \"--prefix\" flag: strconv.ParseBool: parsing \"x\": invalid syntax",
    );
    refused(
        "top --by x",
        "invalid argument \"x\" for \"--by\" flag: must be one of client, connection, prefix, method",
    );
    refused("get a --limit", "flag needs an argument: --limit");
    refused(
        "get a --command-timeout 5",
        "invalid argument \"5\" for \"--command-timeout\" flag: time: missing unit in duration \"5\"",
    );
}

#[test]
fn an_added_command_takes_no_prefix_from_etcdctls() {
    assert!(matches!(parse("s save f").unwrap().command, Some(Command::Snapshot(_))));
    assert!(matches!(parse("t").unwrap().command, Some(Command::Txn(_))));
    assert!(matches!(parse("sp").unwrap().command, Some(Command::Space(_))));
    assert!(matches!(parse("u list").unwrap().command, Some(Command::User(_))));
}

#[test]
fn examples_precede_the_global_options() {
    let help = parse("get --help").unwrap_err().render().to_string();
    assert!(help.find("Examples:").unwrap() < help.find("Global options:").unwrap(), "{help}");
}

#[test]
fn the_help_omits_empty_defaults() {
    let help = parse("user add --help").unwrap_err().render().to_string();
    assert!(help.contains("--new-user-password") && !help.contains("\"\"]"), "{help}");
}
