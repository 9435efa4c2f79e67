use crate::formats::{
    Value,
    jepsen::{End, Recording, read},
};

const OPERATIONS: [&str; 7] = [
    "0\t:invoke\t:write\t3",
    "0\t:ok\t:write\t3",
    ":nemesis\t:info\t:kill\t#object[not EDN",
    "1\t:invoke\t:cas\t[3 4]",
    "1\t:fail\t:cas\t[3 4]\t:did-not-succeed",
    "2\t:invoke\t:read\tnil",
    "2\t:info\t:read\tnil\t[:timeout \"no answer\nfrom n1\"]",
];

fn lines(before: &str, after: &str) -> String {
    OPERATIONS.iter().map(|operation| format!("{before}{operation}{after}\n")).collect()
}

fn ends(recording: &Recording) -> Vec<(&str, &End)> {
    recording.ops.iter().map(|op| (op.f.as_str(), &op.end)).collect()
}

#[test]
fn all_log_formats_give_the_same_history() {
    let expected = [("write", &End::Ok(Value::Int(3))), ("cas", &End::Failed), ("read", &End::Unknown)];
    let numbered: String = (1..).zip(OPERATIONS).map(|(n, line)| format!("{n:>6}\t{line}\n")).collect();
    let json: String = OPERATIONS
        .iter()
        .map(|line| {
            let message =
                serde_json::json!({"level": "INFO", "message": line, "logger_name": "jepsen.print"});
            format!("{message}\n{{\"message\": \"0 :ok :read 9\", \"logger_name\": \"jepsen.checker\"}}\n")
        })
        .collect();
    for text in [
        lines("", ""),
        lines("", "\r"),
        lines("2025-02-03 10:00:01,100{GMT}\tINFO\t[jepsen worker 0] jepsen.util: ", ""),
        lines("2026-03-18 10:00:01,100{GMT}\tINFO\t[jepsen worker 0] jepsen.print: ", ""),
        lines("INFO [2015-07-02 12:53:09,100] jepsen worker 0 - jepsen.util ", ""),
        lines("INFO  jepsen.util - ", ""),
        lines("INFO [jepsen worker 0] jepsen.util: [12.345 s] ", ""),
        lines("INFO jepsen.core: Running\n[2025-02-03 10:00:01] ", ""),
        lines("[10:00:01][n1]", ""),
        lines("2025-02-03T10:00:01.1Z ", ""),
        lines("1738576801 INFO ", ""),
        lines("[+1.2s] INFO jepsen.util: ", ""),
        lines("(10:00:00) INFO jepsen.util: ", ""),
        lines("Jan 02 10:00:00 AM CET ", ""),
        lines("2024-01-01 10:00:00 -0500 ", ""),
        lines("control-1  | ", ""),
        lines("\x1b[1;32mINFO jepsen.util: ", "\x1b[0m"),
        lines("", "").replace(":did-not-succeed", "jepsen.util$timeout"),
        lines("", "").replace("not EDN", "exited\nSTDERR:\nno process"),
        lines("", "").replace("0\t", ":checker\t").replace(":nemesis", ":clock-nemesis"),
        lines("INFO jepsen.util: ", "").replace("0\t", "\"c\"\t").replace("1\t", "c1\t") + " :type :ok\n",
        numbered,
        json,
    ] {
        let recording = read(&text).unwrap_or_else(|error| panic!("{error}: {text}"));
        assert_eq!(ends(&recording), expected, "{text}");
    }
}

#[test]
fn only_old_logs_show_failed_comparisons() {
    let calls = "0 :invoke :cas [1 2]\n0 :fail :cas [1 2]\n";
    let with = |before: &str| calls.replace("0 :", &format!("{before}0 :"));
    let end = |text: &str| {
        read(text).map(|recording| (recording.ops[0].end.clone(), recording.nil_is_known)).unwrap()
    };
    assert_eq!(end(&with("INFO  jepsen.util - ")), (End::Refused, true));
    for before in [
        "",
        "INFO jepsen.util: ",
        "INFO [2015] main - jepsen.util ",
        "[jepsen worker 0] INFO  jepsen.util - ",
    ] {
        assert_eq!(end(&with(before)), (End::Failed, false));
    }
}

#[test]
fn other_lines_of_a_log_are_skipped() {
    let others = "INFO\t[main] jepsen.core: {:valid? true}\njava.lang.Exception: 0 is odd\n\tat jepsen.util$timeout\n\
                  INFO\t[main] jepsen.util: Relative time begins now\n";
    assert!(read(others).unwrap().ops.is_empty());
    assert_eq!(read(&(others.to_owned() + &lines("INFO\t[main] jepsen.util: ", ""))).unwrap().ops.len(), 3);
}

#[test]
fn a_malformed_operation_is_an_error() {
    let good = "0 :invoke :write 3\n";
    for (line, why) in [
        ("0 :okay :write 3", ":okay is not a type: invoke, ok, fail or info"),
        ("0 :ok :read 3", "process 0 answers \"read\", but called \"write\" on line 1"),
        ("0 :ok", "the operation has no name"),
        ("0 :ok :write [3", "line 2 opens a value that is not closed"),
        ("1 :ok :write 3", "process 1 answers \"write\", without a call"),
    ] {
        for before in ["", "INFO jepsen.util: ", "INFO  jepsen.util - "] {
            let text = format!("{before}{good}{before}{line}\n");
            assert_eq!(
                read(&text).unwrap_err().to_string(),
                format!("line 2 of the history: {why}"),
                "{text}"
            );
        }
    }
    assert_eq!(
        read(&format!("{good}what?")).unwrap_err().to_string(),
        "line 2 of the history: this is not an operation"
    );
}
