//! The parsed sources of core, driver and archive, without tests, test features and seeded bugs.

use std::ops::Range;
use std::path::Path;

use syn::punctuated::Punctuated;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Attribute, BinOp, Expr, Item};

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

/// The first argument of `seeded!`, which is the one that ships.
pub fn correct_expression(call: &syn::Macro) -> Option<Expr> {
    let call = Some(call).filter(|call| call.path.is_ident("seeded"))?;
    call.parse_body_with(Punctuated::<Expr, syn::Token![,]>::parse_terminated).ok()?.into_iter().next()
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

    functions: Vec<(String, Range<usize>)>,
    unshipped: Vec<Range<usize>>,
}

impl Outline {
    fn add_function(&mut self, attributes: &[Attribute], name: &syn::Ident, range: Range<usize>) {
        let is_for_bugs = name.to_string().starts_with("seeded_");
        self.unshipped.extend((is_for_tests(attributes) || is_for_bugs).then(|| range.clone()));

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

    fn visit_macro(&mut self, call: &syn::Macro) {
        if let Some(correct) = correct_expression(call) {
            self.unshipped.push(range(&correct).end..range(call).end);
            self.visit_expr(&correct);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeded_bugs_and_tests_are_not_shipped() {
        let text = "impl Raft { fn step() {
            seeded!(yes(), bugs, A = no(), B = { no() });
            if seeded!(yes(), bugs, A = no()) { yes() }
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
