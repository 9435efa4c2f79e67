//! The parsed sources of core, driver and archive, without tests, test features and seeded bugs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Attribute, BinOp, Expr, Item, UnOp};

use crate::Failure;

/// The crates that the simulator runs as they ship.
pub const CRATES: [&str; 3] = ["core", "driver", "crates/archive"];

/// Modules that compile to nothing in a release.
const INSTRUMENTS: [&str; 2] = ["core/src/meter.rs", "core/src/seeded_bug.rs"];

pub struct Source {
    /// Relative to the workspace.
    pub path: String,
    pub text: String,
    pub syntax: syn::File,
    /// Names such as `Raft::step`, with their byte ranges.
    functions: Vec<(String, Range<usize>)>,
    unshipped: Vec<Range<usize>>,
}

impl Source {
    pub fn parse(path: String, text: String) -> Result<Source, Failure> {
        let syntax = syn::parse_file(&text).map_err(|error| format!("{path}: {error}"))?;
        let mut outline = Outline::default();
        outline.visit_file(&syntax);
        Ok(Source { path, text, syntax, functions: outline.functions, unshipped: outline.unshipped })
    }

    pub fn is_shipped(&self, offset: usize) -> bool {
        !self.unshipped.iter().any(|range| range.contains(&offset))
    }

    /// The name of the outermost function around `offset`. Functions in macros have none.
    pub fn function(&self, offset: usize) -> &str {
        self.functions.iter().find(|(_, range)| range.contains(&offset)).map_or("macro", |(name, _)| name)
    }
}

/// Reads every module that the crates' roots declare, sorted by path.
pub fn sources(root: &Path) -> Result<Vec<Source>, Failure> {
    let mut unread = CRATES.map(|name| format!("{name}/src/lib.rs")).to_vec();
    let mut sources = Vec::new();
    while let Some(path) = unread.pop() {
        let text = std::fs::read_to_string(root.join(&path)).map_err(|error| format!("{path}: {error}"))?;
        let source = Source::parse(path, text)?;
        let directory = source.path.trim_end_matches(".rs").trim_end_matches("/lib").trim_end_matches("/mod");
        for item in &source.syntax.items {
            if let Item::Mod(module) = item
                && module.content.is_none()
                && !is_for_tests(&module.attrs)
            {
                let file = format!("{directory}/{}.rs", module.ident);
                unread.push(if root.join(&file).exists() { file } else { file.replace(".rs", "/mod.rs") });
            }
        }
        sources.push(source);
    }
    sources.retain(|source| !INSTRUMENTS.contains(&source.path.as_str()));
    sources.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(sources)
}

pub fn range(node: &impl Spanned) -> Range<usize> {
    node.span().byte_range()
}

/// All features of these crates are for tests.
fn is_for_tests(attributes: &[Attribute]) -> bool {
    let conditions = attributes.iter().filter(|it| it.path().is_ident("cfg"));
    let mut conditions = conditions.filter_map(|it| Some(it.meta.require_list().ok()?.tokens.to_string()));
    conditions.any(|condition| {
        condition == "test" || condition.starts_with("feature") || condition.starts_with("any (test")
    })
}

/// The value of a condition in a build without seeded bugs, if that decides it.
fn without_bugs(condition: &Expr, variables: &BTreeMap<String, bool>) -> Option<bool> {
    let without_bugs = |condition| without_bugs(condition, variables);
    match condition {
        Expr::Path(variable) => variables.get(&variable.path.get_ident()?.to_string()).copied(),
        Expr::Paren(inner) => without_bugs(&inner.expr),
        Expr::Unary(not) if matches!(not.op, UnOp::Not(_)) => without_bugs(&not.expr).map(|value| !value),
        Expr::MethodCall(call) if call.method == "has" => {
            call.args.span().source_text()?.contains("SeededBug::").then_some(false)
        }
        Expr::Binary(both) => {
            let decisive = short_circuits_on(both.op)?;
            let (left, right) = (without_bugs(&both.left), without_bugs(&both.right));
            if [left, right].contains(&Some(decisive)) { Some(decisive) } else { left.and(right) }
        }
        _ => None,
    }
}

/// False for `&&`, true for `||`.
pub fn short_circuits_on(operator: BinOp) -> Option<bool> {
    match operator {
        BinOp::And(_) => Some(false),
        BinOp::Or(_) => Some(true),
        _ => None,
    }
}

#[derive(Default)]
struct Outline {
    /// The type of the current `impl` block, followed by `::`.
    owner: String,
    /// The variables of the current function that are constant without seeded bugs.
    variables: BTreeMap<String, bool>,
    functions: Vec<(String, Range<usize>)>,
    unshipped: Vec<Range<usize>>,
}

impl Outline {
    fn add_function(&mut self, attributes: &[Attribute], name: &syn::Ident, range: Range<usize>) {
        let is_for_bugs = name.to_string().starts_with("seeded_");
        self.unshipped.extend((is_for_tests(attributes) || is_for_bugs).then(|| range.clone()));
        self.variables.clear();
        self.functions.push((format!("{}{name}", self.owner), range));
    }
}

impl Visit<'_> for Outline {
    fn visit_item_mod(&mut self, item: &syn::ItemMod) {
        self.unshipped.extend(is_for_tests(&item.attrs).then(|| range(item)));
        visit::visit_item_mod(self, item);
    }

    fn visit_item_impl(&mut self, item: &syn::ItemImpl) {
        self.unshipped.extend(is_for_tests(&item.attrs).then(|| range(item)));
        if let syn::Type::Path(path) = &*item.self_ty {
            self.owner =
                path.path.segments.last().map_or_else(String::new, |last| format!("{}::", last.ident));
        }
        visit::visit_item_impl(self, item);
        self.owner.clear();
    }

    fn visit_item_fn(&mut self, item: &syn::ItemFn) {
        self.add_function(&item.attrs, &item.sig.ident, range(item));
        visit::visit_item_fn(self, item);
    }

    fn visit_impl_item_fn(&mut self, item: &syn::ImplItemFn) {
        self.add_function(&item.attrs, &item.sig.ident, range(item));
        visit::visit_impl_item_fn(self, item);
    }

    fn visit_trait_item_fn(&mut self, item: &syn::TraitItemFn) {
        self.add_function(&item.attrs, &item.sig.ident, range(item));
        visit::visit_trait_item_fn(self, item);
    }

    fn visit_local(&mut self, local: &syn::Local) {
        visit::visit_local(self, local);
        if let (syn::Pat::Ident(name), Some(init)) = (&local.pat, &local.init) {
            match without_bugs(&init.expr, &self.variables).filter(|_| name.mutability.is_none()) {
                Some(value) => self.variables.insert(name.ident.to_string(), value),
                None => self.variables.remove(&name.ident.to_string()),
            };
        }
    }

    fn visit_arm(&mut self, arm: &syn::Arm) {
        if arm.guard.as_ref().is_some_and(|(_, guard)| without_bugs(guard, &self.variables) == Some(false)) {
            self.unshipped.push(range(arm));
        }
        visit::visit_arm(self, arm);
    }

    fn visit_expr(&mut self, expr: &Expr) {
        let condition = match expr {
            Expr::MethodCall(call) if call.method == "then" => &call.receiver,
            _ => expr,
        };
        if without_bugs(condition, &self.variables) == Some(false)
            || without_bugs(expr, &self.variables).is_some()
        {
            self.unshipped.push(range(expr));
        }
        if let Expr::If(branch) = expr {
            let then = range(&branch.then_branch);
            match without_bugs(&branch.cond, &self.variables) {
                Some(false) => self.unshipped.push(then),
                // The region of an omitted `else` is the closing brace.
                Some(true) => self.unshipped.push(then.end - 1..range(branch).end),
                None => {}
            }
        }
        visit::visit_expr(self, expr);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeded_bugs_and_tests_are_not_shipped() {
        let text = "impl Raft { fn step() {
            if no() && bugs.has(SeededBug::A) { no() } else { yes() }
            if !bugs.has(SeededBug::A) { yes() } else { no() }
            let is_buggy = bugs.has(SeededBug::A); if is_buggy { no() }
            if yes() || bugs.has(SeededBug::A) { yes() }
            match yes() { 1 if bugs.has(SeededBug::A) => no(), _ if set.has(key) => yes() }
        } }
        #[cfg(test)] mod tests { fn test() { no() } }";
        let source = Source::parse(String::new(), text.to_owned()).unwrap();
        assert!(text.match_indices("no()").all(|(at, _)| !source.is_shipped(at)));
        assert!(
            text.match_indices("yes()")
                .all(|(at, _)| source.is_shipped(at) && source.function(at) == "Raft::step")
        );
    }
}
