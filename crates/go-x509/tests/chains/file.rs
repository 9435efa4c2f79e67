//! The file with the trusted authorities, in PEM.

use base64::{Engine as _, engine::general_purpose::STANDARD};

#[derive(Clone, Debug)]
pub struct File {
    pub blocks: Vec<Block>,
    /// Characters in a line.
    pub width: usize,
    pub line_end: &'static str,
    pub edits: Vec<Edit>,
}

#[derive(Clone, Debug)]
pub struct Block {
    /// Lines before the block.
    pub text: Vec<u8>,
    pub label: &'static str,
    /// Lines at its beginning.
    pub headers: &'static str,
    pub content: Content,
}

#[derive(Clone, Debug)]
pub enum Content {
    Certificate(usize),
    Other(Vec<u8>),
}

/// A change to the text. Positions are counted from the start, and again from there behind the end.
#[derive(Clone, Debug)]
pub enum Edit {
    Insert(usize, Vec<u8>),
    RemoveByte(usize),
    RemoveLine(usize),
    RepeatLine(usize),
    JoinLine(usize),
    /// Spaces at the end of a line.
    EndLine(usize, Vec<u8>),
    CutOff(usize),
}

impl Block {
    pub fn new(content: Content) -> Block {
        Block { text: Vec::new(), label: "CERTIFICATE", headers: "", content }
    }
}

impl File {
    pub fn new(certificate: usize) -> File {
        let blocks = vec![Block::new(Content::Certificate(certificate))];
        File { blocks, width: 64, line_end: "\n", edits: Vec::new() }
    }

    pub fn add(&mut self, certificate: usize) {
        self.blocks.push(Block::new(Content::Certificate(certificate)));
    }

    pub fn remove(&mut self, certificate: usize) {
        self.blocks.retain(|block| !matches!(block.content, Content::Certificate(at) if at == certificate));
    }

    pub fn text(&self, ders: &[Vec<u8>]) -> Vec<u8> {
        let mut out = Vec::new();
        for block in &self.blocks {
            let der = match &block.content {
                Content::Certificate(at) => &ders[*at],
                Content::Other(der) => der,
            };
            out.extend(&block.text);
            out.extend(format!("-----BEGIN {}-----\n{}", block.label, block.headers).bytes());
            for line in STANDARD.encode(der).as_bytes().chunks(self.width) {
                out.extend(line);
                out.push(b'\n');
            }
            out.extend(format!("-----END {}-----\n", block.label).bytes());
        }
        if self.line_end != "\n" {
            let lines = out.split(|byte| *byte == b'\n').collect::<Vec<_>>();
            out = lines.join(self.line_end.as_bytes());
        }
        self.edits.iter().fold(out, |text, edit| edit.apply(text))
    }
}

impl Edit {
    fn apply(&self, mut text: Vec<u8>) -> Vec<u8> {
        let ends: Vec<usize> = (0..text.len()).filter(|at| text[*at] == b'\n').collect();
        // The start and the end, with the line feed, of a line.
        let line = |number: &usize| {
            let number = number % ends.len().max(1);
            let start = if number == 0 { 0 } else { ends[number - 1] + 1 };
            start..ends.get(number).map_or(text.len(), |end| end + 1)
        };
        let length = text.len().max(1);
        match self {
            Edit::Insert(at, more) => drop(text.splice(at % length..at % length, more.iter().copied())),
            Edit::RemoveByte(at) => {
                drop(text.drain((at % length).min(text.len())..text.len().min(at % length + 1)))
            }
            Edit::RemoveLine(number) => drop(text.drain(line(number))),
            Edit::RepeatLine(number) => {
                let line = line(number);
                let copy = text[line.clone()].to_vec();
                drop(text.splice(line.start..line.start, copy));
            }
            Edit::JoinLine(number) => {
                let end = line(number).end;
                drop(text.drain(end.saturating_sub(1)..end));
            }
            Edit::EndLine(number, more) => {
                let end = line(number).end.saturating_sub(1);
                drop(text.splice(end..end, more.iter().copied()));
            }
            Edit::CutOff(bytes) => text.truncate(text.len().saturating_sub(*bytes)),
        }
        text
    }
}
