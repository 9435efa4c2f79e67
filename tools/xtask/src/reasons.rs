//! Lists of exemptions. A reason is a line without indentation; each indented line below it has a path and names.

/// Each exempted name of the file at `path`, with its reason.
fn of_file<'a>(list: &'a str, path: &str) -> Vec<(&'a str, &'a str)> {
    let (mut reason, mut names) = ("", Vec::new());
    for line in list.lines() {
        let mut words = line.split_whitespace();
        if !line.starts_with(' ') {
            reason = line;
        } else if words.next() == Some(path) {
            names.extend(words.map(|name| (name, reason)));
        }
    }
    names
}

pub fn find<'a>(list: &'a str, path: &str, name: &str) -> Option<&'a str> {
    of_file(list, path).into_iter().find(|(listed, _)| *listed == name).map(|(_, reason)| reason)
}
