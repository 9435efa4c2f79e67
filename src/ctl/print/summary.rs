//! Formats etcdutl's results.

use super::rows::Rows;
use super::{Format, table};
use crate::cli::{Exit, write_out};

/// One result in all formats.
pub struct Summary {
    pub header: &'static [&'static str],
    pub row: Vec<String>,
    pub json: String,
    pub fields: Vec<(&'static str, String)>,
}

impl Summary {
    pub fn show(self, format: Format) -> Result<(), Exit> {
        let Summary { header, row, json, fields } = self;
        let text = match format {
            Format::Simple => row.join(", ") + "\n",
            Format::Table => table::draw(&Rows { header, cells: vec![row] }),
            Format::Json => format!("{json}\n"),
            Format::Fields => fields.iter().map(|(name, value)| format!("\"{name}\" : {value}\n")).collect(),
            Format::Protobuf => return Err(Exit::bad_feature("protobuf not supported as output format")),
        };
        write_out(text.as_bytes())
    }
}
