use super::{End, read};
use crate::formats::Value;

#[test]
fn lists_and_single_maps_are_equivalent() {
    let maps = "{:process 0, :type :invoke, :f :read}\n{:process 0, :type :ok, :f :read, :value 1, :else 2}";
    let ops = read(maps).unwrap().ops;
    assert_eq!((ops.len(), &ops[0].end, ops[0].ret), (1, &End::Ok(Value::Int(1)), Some(1)));
    assert_eq!(read(&format!("; comment\n[{maps}]")).unwrap().ops.len(), 1);
    assert_eq!(read(&format!("({maps})")).unwrap().ops[0].end, ops[0].end);
    let json = r#"[{"process":0,"type":"invoke","f":"read","value":null},
                   {"process":0,"type":"ok","f":"read","value":1}]"#;
    let json = read(json).unwrap().ops;
    assert_eq!((&json[0].end, json[0].f.as_str(), json[0].line), (&End::Ok(Value::Int(1)), "read", 1));
}

#[test]
fn the_nemesis_is_not_a_client() {
    let text = "{:process :nemesis, :type :info, :f :start}\n{:process 3, :type :invoke, :f :w}\n\
                {:process 3, :type :info, :f :w}\n{:process :nemesis, :type :info, :f :stop}";
    let ops = read(text).unwrap().ops;
    assert_eq!((ops.len(), &ops[0].end, ops[0].line), (1, &End::Unknown, 2));
}

#[test]
fn an_error_names_the_line() {
    let good = "{:process 0, :type :invoke, :f :read}\n";
    for (text, why) in [
        ("{:process 0}", "line 2 of the history: an operation has no :type"),
        ("{:process 0, :type :okay}", "line 2 of the history: a :type is invoke, ok, fail or info"),
        (
            "{:process 1, :type :ok, :f :read}",
            "line 2 of the history: process 1 answers \"read\", without a call",
        ),
        ("nonsense", "line 2 of the history: an operation should be a map"),
        ("{:process 0, ", "line 2 of the history: line 2 opens a value that is not closed"),
    ] {
        assert_eq!(read(&format!("{good}{text}")).unwrap_err().to_string(), why);
    }
    assert!(read("[{:process 0, :type :invoke}").unwrap_err().to_string().contains("has no end"));
}
