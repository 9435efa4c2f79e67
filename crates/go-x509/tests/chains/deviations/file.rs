//! The form of the trusted file.

use super::super::draw::Draw;
use super::super::file::{Block, Content, Edit};
use super::super::plan::{CLIENT, Plan};
use super::super::{der, keys::KEYS};
use super::Deviate;

pub const KINDS: &[(usize, Deviate)] = &[
    (3, label),
    (3, headers),
    (3, text_before),
    (2, lines),
    (2, order),
    (3, other_blocks),
    (2, few),
    (8, edit),
];

fn some_block<'a>(plan: &'a mut Plan, draw: &mut Draw) -> Option<&'a mut Block> {
    let at = draw.below(plan.file.blocks.len());
    plan.file.blocks.get_mut(at)
}

fn label(plan: &mut Plan, draw: &mut Draw) -> String {
    let label = draw.pick(&[
        "X509 CERTIFICATE",
        "TRUSTED CERTIFICATE",
        "PRIVATE KEY",
        "",
        "certificate",
        "A: B",
        " ",
    ]);
    if let Some(block) = some_block(plan, draw) {
        block.label = label;
    }
    format!("a block is called {label:?}")
}

fn headers(plan: &mut Plan, draw: &mut Draw) -> String {
    let headers = draw.pick(&[
        "Subject: ann\n",
        "Subject: ann\n\n",
        "a: b\nc: d\n\n",
        ":\n",
        "\n",
        "\n\n\n",
        "no header\n",
        "Subject:\n ann\n\n",
        "-----BEGIN CERTIFICATE-----\n",
    ]);
    if let Some(block) = some_block(plan, draw) {
        block.headers = headers;
    }
    format!("a block begins with {headers:?}")
}

fn text_before(plan: &mut Plan, draw: &mut Draw) -> String {
    let texts = [
        &b"# our authority\n"[..],
        b"\xef\xbb\xbf",
        b"subject=CN = root\nissuer=CN = root\n",
        b"-----BEGIN CERTIFICATE-----\n",
        b"-----END CERTIFICATE-----\n",
        b"-----BEGIN CERTIFICATE-----\nAAAA\n",
        b"-----BEGIN CERTIFICATE-----\n-----END CERTIFICATE-----\n",
        b"-----BEGIN A-----\n!\n-----END A-----\n",
        b"no line end",
        b"\xff\xfe\0",
        b"\r\n\t\n",
    ];
    let text = draw.pick(&texts);
    if let Some(block) = some_block(plan, draw) {
        block.text = text.to_vec();
    }
    format!("{:?} before a block", String::from_utf8_lossy(text))
}

fn lines(plan: &mut Plan, draw: &mut Draw) -> String {
    plan.file.width = draw.pick(&[64, 76, 1, 3, 100_000]);
    plan.file.line_end = draw.pick(&["\r\n", "\r\n", "\n", "\n\n", "\r", " \n", "\t\r\n"]);
    format!("lines of {} characters that end with {:?}", plan.file.width, plan.file.line_end)
}

fn order(plan: &mut Plan, draw: &mut Draw) -> String {
    let again = plan.file.blocks.clone();
    plan.file.blocks.extend(again);
    draw.shuffle(&mut plan.file.blocks);
    "every block twice, in any order".to_owned()
}

fn other_blocks(plan: &mut Plan, draw: &mut Draw) -> String {
    let contents = [
        ("PUBLIC KEY", KEYS[0].info.clone()),
        ("X509 CRL", der::sequence([der::sequence([der::integer(1)])])),
        ("EC PARAMETERS", der::oid("1.2.840.10045.3.1.7")),
        ("CERTIFICATE", der::sequence([der::oid(CLIENT)])),
        ("CERTIFICATE", vec![]),
    ];
    let (label, der) = draw.pick(&contents);
    let at = draw.below(plan.file.blocks.len() + 1);
    plan.file.blocks.insert(at, Block { label, ..Block::new(Content::Other(der)) });
    format!("a block {label:?} that is no certificate")
}

fn few(plan: &mut Plan, draw: &mut Draw) -> String {
    if draw.percent(50) {
        plan.file.blocks.clear();
        return "an empty file".to_owned();
    }
    plan.file.blocks.truncate(1);
    "only the first block".to_owned()
}

/// One slip of an editor.
fn edit(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = draw.number() as u32 as usize;
    let marks = [&b" "[..], b"\n", b"\t", b"=", b"-", b"A", b"\0", b"\r", b":", b"!", "é".as_bytes()];
    let mark = draw.pick(&marks).to_vec();
    let edit = match draw.below(8) {
        0 | 1 => Edit::Insert(at, mark),
        2 => Edit::RemoveByte(at),
        3 => Edit::RemoveLine(at),
        4 => Edit::RepeatLine(at),
        5 => Edit::JoinLine(at),
        6 => Edit::EndLine(at, mark),
        _ => Edit::CutOff(draw.pick(&[1, 1, 2, 3, 27, 100])),
    };
    plan.file.edits.push(edit.clone());
    format!("the file after {edit:?}")
}
