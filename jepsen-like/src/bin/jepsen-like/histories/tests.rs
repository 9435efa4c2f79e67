use detcd_test_cluster::TempDir;
use std::path::Path;

use super::{find, read};

struct Tree(TempDir);

impl Tree {
    fn new(name: &str, files: &[(&str, &str)]) -> Self {
        let folder = TempDir::new(name);
        for (path, text) in files {
            let path = folder.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        Self(folder)
    }

    /// All histories below a path, relative to the directory.
    fn histories(&self, below: &str) -> Vec<String> {
        let found = find(&[self.0.path().join(below)]).unwrap();
        found.iter().map(|path| path.strip_prefix(self.0.path()).unwrap().display().to_string()).collect()
    }
}

const HISTORY: &str = "{:process 0, :type :invoke, :f :read}\n";

#[test]
fn a_run_of_jepsen_is_one_history() {
    let store = Tree::new(
        "store",
        &[
            ("etcd/20250203T100000/history.edn", HISTORY),
            ("etcd/20250203T100000/history.txt", "0 :invoke :read nil"),
            ("etcd/20250203T100000/jepsen.log", "INFO jepsen.util: 0 :invoke :read nil"),
            ("etcd/20250203T100000/results.edn", "{:valid? true}"),
            ("etcd/20250203T100000/independent/3/history.edn", HISTORY),
            ("etcd/20250203T100000/independent/3/results.edn", "{:valid? true}"),
            ("etcd/20250203T100000/n1/etcd.log", "{}"),
            // The run ended before its history was written.
            ("etcd/20250203T110000/jepsen.log", "INFO jepsen.util: 0 :invoke :read nil"),
            ("etcd/20250203T110000/history.edn", ""),
            ("etcd/20250203T110000/n1/etcd.log", "{}"),
        ],
    );
    let runs = ["etcd/20250203T100000/history.edn", "etcd/20250203T110000/jepsen.log"];
    std::os::unix::fs::symlink("etcd/20250203T110000", store.0.path().join("latest")).unwrap();
    std::os::unix::fs::symlink("20250203T100000", store.0.path().join("etcd/current")).unwrap();
    assert_eq!(store.histories(""), runs);
    assert_eq!(store.histories("latest"), ["latest/jepsen.log"]);
    assert_eq!(
        store.histories("etcd/20250203T100000/independent"),
        ["etcd/20250203T100000/independent/3/history.edn"]
    );
}

#[test]
fn other_folders_hold_a_history_in_each_file() {
    let folder = Tree::new(
        "plain",
        &[("b.edn", HISTORY), ("a/history.edn", HISTORY), ("a/other.json", "[]"), ("c.md", "")],
    );
    assert_eq!(folder.histories(""), ["a/history.edn", "a/other.json", "b.edn"]);
}

#[test]
fn an_export_without_all_writes_is_incomplete() {
    let first = r#"{"ClientId":9,"Call":1,"Return":2,"Input":{"Type":"range","Range":{"Start":"nothing"}},"Output":{"Range":{},"Revision":1}}"#;
    let incomplete = |path: &Path| read(path).unwrap().incomplete;
    let export = Tree::new("export", &[("client-9/operations.json", first)]);
    assert!(incomplete(export.0.path()).is_some_and(|why| why.contains("older etcdsim")));
    for (left_out, is_incomplete) in
        [(r#"{"reads":3}"#, false), (r#"{"writes":2}"#, true), (r#"{"expiries":1}"#, true)]
    {
        std::fs::write(export.0.path().join("left-out.json"), left_out).unwrap();
        assert_eq!(incomplete(export.0.path()).is_some(), is_incomplete, "{left_out}");
    }
    let of_etcd = Tree::new("of-etcd", &[("client-1/operations.json", &first.replace("nothing", "key"))]);
    assert_eq!(incomplete(of_etcd.0.path()), None);
}

#[test]
fn no_history_is_skipped_silently() {
    let listed = ["B.EDN", "b.ndjson", "c.edn.gz", "d/test.jepsen", "e/jepsen.log", "e/run/jepsen.log"];
    let skipped = ["b.ndjson.gz", "c.tar.gz", "e/test.jepsen"];
    let files: Vec<_> = listed.iter().chain(&skipped).map(|name| (*name, "x")).collect();
    let tree = Tree::new("skipped", &files);
    assert_eq!(tree.histories(""), listed);
    assert!(read(&tree.0.path().join("d/test.jepsen")).is_err_and(|why| why.contains("binary")));
}
