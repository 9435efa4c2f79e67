//! Published verdicts, to compare with those of this checker.

use std::{path::Path, time::Duration};

pub struct Expected {
    /// Path patterns with their expected verdicts. The first match counts.
    rules: Vec<(String, &'static str)>,
    compared: usize,
    different: usize,
}

const VERDICTS: [&str; 5] = ["legal", "illegal", "unknown", "empty", "unread"];

impl Expected {
    /// Each line is a verdict and a path suffix, in which `*` matches within one component; `#` starts a comment.
    pub fn read(text: &str) -> Result<Self, String> {
        let mut rules = Vec::new();
        for (n, line) in (1..).zip(text.lines()) {
            let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
            let Some(verdict) = words.next() else { continue };
            let known = VERDICTS.into_iter().find(|known| *known == verdict);
            match (known, words.next(), words.next()) {
                (Some(verdict), Some(pattern), None) => rules.push((pattern.to_owned(), verdict)),
                (None, ..) => {
                    return Err(format!("line {n}: {verdict:?} is not one of {}", VERDICTS.join(", ")));
                }
                _ => return Err(format!("line {n}: expected a verdict and a path")),
            }
        }
        Ok(Self { rules, compared: 0, different: 0 })
    }

    /// One row of the table: the expected verdict, ours, and the time that it took.
    pub fn compare(&mut self, file: &Path, ours: &str, took: Duration) -> String {
        let expected = self.of(file);
        let remark = match expected {
            None => "",
            Some(expected) => {
                self.compared += 1;
                self.different += usize::from(expected != ours);
                if expected == ours { "" } else { "  DIFFERENT" }
            }
        };
        format!(
            "{:8} {ours:8} {:>10}  {}{remark}",
            expected.unwrap_or("-"),
            super::milliseconds(took),
            file.display()
        )
    }

    pub fn of(&self, file: &Path) -> Option<&'static str> {
        let names: Vec<&str> = file.iter().filter_map(|name| name.to_str()).collect();
        let fits = |pattern: &str| {
            let wanted: Vec<&str> = pattern.split('/').collect();
            names.len() >= wanted.len()
                && wanted
                    .iter()
                    .zip(&names[names.len() - wanted.len()..])
                    .all(|(wanted, name)| is_like(wanted, name))
        };
        self.rules.iter().find(|(pattern, _)| fits(pattern)).map(|(_, verdict)| *verdict)
    }

    /// The number of compared verdicts, and the number of mismatches.
    pub fn counts(&self) -> (usize, usize) {
        (self.compared, self.different)
    }
}

/// Whether `name` matches `pattern`, in which `*` matches any text.
fn is_like(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == name,
        Some((start, rest)) => name.strip_prefix(start).is_some_and(|after| {
            (0..=after.len()).any(|at| after.is_char_boundary(at) && is_like(rest, &after[at..]))
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_matching_pattern_counts() {
        let mut expected =
            Expected::read("# published by x\nlegal a/one*.log # why\n\nillegal a/*.log\n").unwrap();
        let took = Duration::from_micros(2_340);
        let mut row = |path: &str, ours: &str| expected.compare(Path::new(path), ours, took);
        assert_eq!(
            row("/any/where/a/one_7.log", "legal"),
            "legal    legal       2.34 ms  /any/where/a/one_7.log"
        );
        assert_eq!(row("a/two.log", "legal"), "illegal  legal       2.34 ms  a/two.log  DIFFERENT");
        assert_eq!(row("b/two.log", "legal"), "-        legal       2.34 ms  b/two.log");
        assert_eq!(expected.counts(), (2, 1));
        assert!(is_like("*", "") && is_like("a*b*c", "axbybc") && !is_like("a*b", "abx"));
    }

    #[test]
    fn an_error_names_the_line() {
        let error = |text| Expected::read(text).err().unwrap();
        assert!(error("legal a\nfine b").starts_with("line 2: \"fine\" is not one of legal"));
        assert_eq!(error("legal a b"), "line 1: expected a verdict and a path");
    }
}
