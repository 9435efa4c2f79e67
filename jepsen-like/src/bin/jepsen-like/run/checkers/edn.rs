//! Histories in Jepsen's format, for workloads whose operations are more than single requests.

use std::fmt::Write as _;
use std::sync::{Arc, Mutex};

use crate::util::Locked as _;

/// One history, as the text of an EDN file.
#[derive(Clone, Default)]
pub struct EdnHistory(Arc<Mutex<String>>);

/// A call that has no response yet.
pub struct Open {
    process: u32,
    f: &'static str,
    asked: String,
}

pub enum Completion {
    /// The operation took effect and returned this EDN value.
    Ok(String),
    Failed,
    Unknown,
}

impl EdnHistory {
    pub fn call(&self, process: u32, f: &'static str, asked: &str) -> Open {
        self.write(process, "invoke", f, asked);
        Open { process, f, asked: asked.to_owned() }
    }

    pub fn ret(&self, Open { process, f, asked }: Open, completion: Completion) {
        match completion {
            Completion::Ok(answer) => self.write(process, "ok", f, &answer),
            Completion::Failed => self.write(process, "fail", f, &asked),
            Completion::Unknown => self.write(process, "info", f, &asked),
        }
    }

    fn write(&self, process: u32, kind: &str, f: &str, value: &str) {
        let mut text = self.0.locked();
        writeln!(text, "{{:process {process}, :type :{kind}, :f :{f}, :value {value}}}")
            .expect("a String takes everything");
    }

    pub fn text(&self) -> String {
        self.0.locked().clone()
    }
}

/// Many small sets, one after the other, so that a read of a whole set stays cheap.
#[derive(Clone, Default)]
pub struct Sets(Arc<Mutex<Vec<Set>>>);

#[derive(Clone, Default)]
pub struct Set {
    pub number: u64,
    pub history: EdnHistory,
    /// The number of elements assigned to this set.
    elements: u64,
}

const ELEMENTS_MAX: u64 = 40;

impl Sets {
    /// A new element, and the history and number of its set.
    pub fn element(&self) -> (u64, EdnHistory, u64) {
        let mut sets = self.0.locked();
        if sets.last().is_none_or(|set| set.elements == ELEMENTS_MAX) {
            let number = sets.len() as u64;
            sets.push(Set { number, ..Set::default() });
        }
        let set = sets.last_mut().expect("there is one now");
        set.elements += 1;
        (set.elements, set.history.clone(), set.number)
    }

    pub fn newest(&self) -> Option<Set> {
        self.0.locked().last().cloned()
    }

    pub fn all(&self) -> Vec<Set> {
        self.0.locked().clone()
    }
}
