//! Finds the mutants of a file, and rewrites it so that each has a switch in `detcd_core::mutant`.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use syn::visit::{self, Visit};
use syn::{BinOp, Expr, Stmt};

use crate::shipped::{Source, correct_expression, range, short_circuits_on};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    DeleteStatement,
    IgnoreError,
    NegateCondition,
    MoveBound,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Mutant {
    /// A hash that stays the same when other code changes. Its order is the random order of samples.
    pub name: String,
    pub switch: u16,
    pub kind: Kind,
    pub path: String,
    pub line: usize,
    pub function: String,
    pub code: String,
    #[serde(skip)]
    range: Range<usize>,
    /// The comparison operator, or the `?`.
    #[serde(skip)]
    operator: Range<usize>,
}

impl Mutant {
    /// Whether it deletes a jump or an assignment to a variable, which can cause a compile error elsewhere.
    pub fn changes_flow(&self) -> bool {
        let words = Vec::from_iter(self.code.split([' ', ';']));
        match words[..] {
            ["return" | "break" | "continue", ..] => true,
            [variable, "=", ..] => !variable.starts_with("self."),
            _ => self.code.starts_with('(') && self.code.contains(") = "),
        }
    }
}

/// Appends the mutants of `source`, outer mutants first.
pub fn find(source: &Source, mutants: &mut Vec<Mutant>) {
    Finder { source, mutants }.visit_file(&source.syntax);
}

/// Returns the rewritten text, which has the same lines, and the range of each mutant in it.
pub fn rewrite(source: &Source, mutants: &[&Mutant]) -> (String, Vec<Range<usize>>) {
    let module = if source.path.starts_with("core/") { "crate::mutant" } else { "detcd_core::mutant" };
    let mut edits = Vec::new();
    for (index, Mutant { switch, kind, range, operator, .. }) in mutants.iter().enumerate() {
        let on = format!("{module}::on({switch})");
        let (before, within, after) = match kind {
            Kind::DeleteStatement => (format!("if !{on} {{ "), None, " };"),
            Kind::NegateCondition => (format!("({on} != ("), None, "))"),
            Kind::IgnoreError => (
                "(match (".into(),
                Some(format!(") {{ Err(_) if {on} => {{}} result => {{ result?; }} }}")),
                ")",
            ),
            Kind::MoveBound => {
                let compare = &source.text[operator.clone()];
                (format!("{module}::bound({switch}, |a, b| a {compare} b, &("), Some("), &(".into()), "))")
            }
        };
        // At one offset, inner mutants close before outer mutants do, and then outer mutants open first.
        let depth = index as isize + 1;
        edits.push((range.start..range.start, depth, index, before));
        edits.extend(within.map(|text| (operator.clone(), 0, index, text)));
        edits.push((range.end..range.end, -depth, index, after.into()));
    }
    edits.sort_by_key(|(range, order, ..)| (range.start, *order));
    let (mut text, mut ranges, mut copied) = (String::new(), vec![0..0; mutants.len()], 0);
    for (range, order, index, insertion) in edits {
        text += &source.text[copied..range.start];
        if order > 0 {
            ranges[index].start = text.len();
        }
        text += &insertion;
        (ranges[index].end, copied) = (text.len(), range.end);
    }
    (text + &source.text[copied..], ranges)
}

struct Finder<'a> {
    source: &'a Source,
    mutants: &'a mut Vec<Mutant>,
}

impl Finder<'_> {
    fn add(&mut self, kind: Kind, range: Range<usize>, operator: Range<usize>) {
        let Source { path, text, .. } = self.source;
        let code = Vec::from_iter(text[range.clone()].split_whitespace()).join(" ");
        if !self.source.is_shipped(range.start) || code.contains("meter::") {
            return;
        }
        let function = self.source.function(range.start).to_owned();
        let of_file = self.mutants.iter().rev().take_while(|other| other.path == *path);
        let twins =
            of_file.filter(|it| (it.kind, &it.function, &it.code) == (kind, &function, &code)).count();
        let hash = Sha256::digest(format!("{path} {function} {kind:?} {code} {twins}"));
        self.mutants.push(Mutant {
            name: hash[..5].iter().map(|byte| format!("{byte:02x}")).collect(),
            switch: self.mutants.len().try_into().expect("there are fewer mutants than switches"),
            line: text[..range.start].matches('\n').count() + 1,
            path: path.clone(),
            kind,
            function,
            code,
            range,
            operator,
        });
    }

    /// The operands of `&&` and `||` are conditions of their own.
    fn add_condition(&mut self, condition: &Expr) {
        match condition {
            Expr::Let(_) => {}
            Expr::Binary(both) if short_circuits_on(both.op).is_some() => {}
            Expr::Paren(inner) => self.add_condition(&inner.expr),
            _ => self.add(Kind::NegateCondition, range(condition), 0..0),
        }
    }
}

impl Visit<'_> for Finder<'_> {
    fn visit_stmt(&mut self, statement: &Stmt) {
        if let Stmt::Expr(expr, Some(_)) = statement {
            self.add(Kind::DeleteStatement, range(statement), 0..0);
            if let Expr::Try(attempt) = expr {
                self.add(Kind::IgnoreError, range(expr), range(&attempt.question_token));
            }
        }
        visit::visit_stmt(self, statement);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        correct_expression(call).iter().for_each(|correct| self.visit_expr(correct));
    }

    fn visit_arm(&mut self, arm: &syn::Arm) {
        arm.guard.iter().for_each(|(_, guard)| self.add_condition(guard));
        visit::visit_arm(self, arm);
    }

    fn visit_expr(&mut self, expr: &Expr) {
        match expr {
            Expr::If(syn::ExprIf { cond, .. }) | Expr::While(syn::ExprWhile { cond, .. }) => {
                self.add_condition(cond)
            }
            Expr::Binary(both) if short_circuits_on(both.op).is_some() => {
                self.add_condition(&both.left);
                self.add_condition(&both.right);
            }
            Expr::Binary(both)
                if matches!(both.op, BinOp::Lt(_) | BinOp::Le(_) | BinOp::Gt(_) | BinOp::Ge(_)) =>
            {
                self.add(Kind::MoveBound, range(expr), range(&both.op));
            }
            _ => {}
        }
        visit::visit_expr(self, expr);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mutate(text: &str) -> (Vec<Mutant>, String) {
        let (source, mut mutants) = (Source::parse("core/a.rs".into(), text.into()).unwrap(), Vec::new());
        find(&source, &mut mutants);
        let (text, _) = rewrite(&source, &Vec::from_iter(&mutants));
        (mutants, text.replace("crate::mutant::", ""))
    }

    #[test]
    fn nested_mutants_each_get_a_switch() {
        assert_eq!(
            mutate("fn f() { if x<y && let Some(µ) = z { sync()?; } }").1,
            "fn f() { if (on(0) != (bound(1, |a, b| a < b, &(x), &(y)))) && let Some(µ) = z { \
             if !on(2) { (match (sync()) { Err(_) if on(3) => {} result => { result?; } }); }; } }"
        );
    }

    #[test]
    fn names_are_distinct_and_survive_other_edits() {
        let (before, after) = (mutate("fn f() { a(); a(); }").0, mutate("\nfn f() { b(); a(); a(); }").0);
        assert_ne!(before[0].name, before[1].name);
        assert_eq!((&before[0].name, &before[1].name), (&after[1].name, &after[2].name));
    }
}
