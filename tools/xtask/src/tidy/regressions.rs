//! A saved failure stops reaching its bug when the members change, so each fixed bug also needs a lasting guard.

use super::{Report, Tree};

pub fn guards(tree: &Tree, report: Report) {
    let exists = |name: &str| {
        // A check of a property takes arguments, and a test takes none.
        let end = if name.starts_with("check_") { "" } else { ")" };
        let (test, seeded_bug) = (format!("fn {name}({end}"), format!("= \"{name}\","));
        tree.rust.iter().any(|source| source.text.contains(&test) || source.text.contains(&seeded_bug))
    };
    let is_list = |path: &str| path.starts_with("simtests/regressions/") && path.ends_with(".txt");
    for (path, text) in tree.other.iter().filter(|(path, _)| is_list(path)) {
        let lines = Vec::from_iter(text.lines().zip(1..));
        for description in lines.split(|(line, _)| !line.starts_with('#')).filter(|lines| !lines.is_empty()) {
            let is_guarded = |line: &str| {
                line.starts_with("# False alarm") || line.strip_prefix("# Guard: ").is_some_and(exists)
            };
            if !description.iter().any(|(line, _)| is_guarded(line)) {
                let text =
                    "name a test or a seeded bug in a line `# Guard: NAME`, or begin with `# False alarm`";
                report(path, description[0].1, text.to_owned());
            }
        }
    }
}
