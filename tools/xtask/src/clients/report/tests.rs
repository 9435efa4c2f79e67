use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::ExitStatus;

use super::*;

const OUTPUT: &str = "\
ok kv
a warning of some library
unimplemented auth: unimplemented: Auth/AuthStatus
skip stream: the server is older than etcd 3.7
ok member change
";

fn outcome(output: &str, code: i32) -> Outcome {
    Outcome::parse(output, &Ended::Exited(ExitStatus::from_raw(code << 8)), Path::new("/no/such/log"))
}

#[test]
fn the_table_has_one_column_per_client() {
    let mut report = Report::new(false);
    report.add("go", outcome(OUTPUT, 0));
    report.add("python-etcd3", outcome("ok kv\nok lock\n", 0));
    assert_eq!(
        report.table(),
        "\
AREA           go             python-etcd3
kv             ok             ok
auth           unimplemented
stream         skip
member change  ok
lock                          ok
"
    );
    assert!(report.print().is_ok());
}

#[test]
fn unimplemented_calls_of_a_released_server_are_failures() {
    let mut report = Report::new(true);
    report.add("go", outcome(OUTPUT, 0));
    assert_eq!(report.lines(Verdict::Fail).map(|line| line.area.as_str()).collect::<Vec<_>>(), ["auth"]);
    assert!(report.print().is_err());
}

#[test]
fn a_crash_and_empty_output_are_failures() {
    for (output, code) in [("ok kv\n", 1), ("", 0), ("panic: boom\n", 2), ("FAIL kv: not so\n", 1)] {
        let mut report = Report::new(false);
        report.add("go", outcome(output, code));
        assert_eq!(report.lines(Verdict::Fail).count(), 1, "{output:?}");
        assert!(report.print().is_err());
    }
}

#[test]
fn a_missing_toolchain_fails_unless_allowed() {
    for allowed in [true, false] {
        let mut report = Report::new(false);
        report.missing(Language::Go, "go", allowed);
        assert_eq!(report.print().is_ok(), allowed);
    }
}
