use super::{Notation, Parser, Value};

fn parse(text: &str, notation: Notation) -> String {
    match Parser::new(text, notation).value() {
        Ok(value) => value.to_string(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn edn_is_parsed() {
    for (text, value) in [
        ("{:a 1, :b [nil true -2.5 3N]}", "{:a 1, :b [nil true -2.5 3]}"),
        ("; first\n #{1 2} ", "#{1 2}"),
        ("(1 #_ (2 3) 4)", "[1 4]"),
        (r#""a\n\u00fc\"" "#, r#""a\nü\"""#),
        (r"[\a \newline :x/y z]", r#"["a" "newline" :x/y :z]"#),
        ("#inst \"2020\"", "\"2020\""),
        ("#jepsen.history.Op{:index 3}", "{:index 3}"),
    ] {
        assert_eq!(parse(text, Notation::Edn), value, "{text}");
    }
}

#[test]
fn json_is_parsed() {
    for (text, value) in [
        (r#"{"a":1,"b":[null,true,-2.5e3]}"#, r#"{"a" 1, "b" [nil true -2.5e3]}"#),
        (r#"{"a" : "\ud83d\ude00\/"}"#, r#"{"a" "😀/"}"#),
        (r#"{"a":true}"#, r#"{"a" true}"#),
    ] {
        assert_eq!(parse(text, Notation::Json), value, "{text}");
    }
}

#[test]
fn an_error_names_the_line() {
    for (text, why) in [
        ("\n{:a 1\n", "line 3 of the history: line 2 opens a value that is not closed"),
        ("{:a}", "line 1 of the history: a map has no value for :a"),
        ("\n\n]", "line 3 of the history: ']' closes nothing"),
        ("[1\n \"abc]", "line 2 of the history: a string has no end"),
        ("\"\\u12\"", "line 1 of the history: \\u is not followed by four hexadecimal digits"),
        ("", "line 1 of the history: a value is missing at the end"),
    ] {
        assert_eq!(parse(text, Notation::Edn), why, "{text}");
    }
    assert_eq!(parse("[flase]", Notation::Json), "line 1 of the history: \"flase\" is not a value");
    assert!(parse(&"[".repeat(1_000), Notation::Edn).contains("too deep"));
}

#[test]
fn word_accepts_strings_and_keywords() {
    let edn = Parser::new("{:f :read}", Notation::Edn).value().unwrap();
    let json = Parser::new(r#"{"f":"read"}"#, Notation::Json).value().unwrap();
    assert_eq!(edn.get("f").and_then(Value::word), json.get("f").and_then(Value::word));
}
