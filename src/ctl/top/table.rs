//! A borderless table that fits a width by dropping and shortening columns.

use unicode_width::UnicodeWidthChar as _;

/// Text keeps this width until all optional columns are gone. It holds any IPv4 address with a port.
const TEXT_WIDTH: usize = 21;
/// The priority of a column that is never dropped.
pub const ESSENTIAL: u8 = u8::MAX;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Style {
    Text,
    Number,
    /// Never shortened, because users copy it.
    Id,
}

pub struct Column {
    style: Style,
    priority: u8,
    /// The title comes first.
    cells: Vec<String>,
    width: usize,
}

impl Column {
    /// An optional column without content is dropped first, whatever its priority.
    pub fn new(title: &str, style: Style, priority: u8, cells: impl Iterator<Item = String>) -> Column {
        let cells = cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell });
        let cells = Vec::from_iter(std::iter::once(title.to_owned()).chain(cells));
        let is_blank = priority != ESSENTIAL && cells.iter().skip(1).all(|cell| cell == "0" || cell == "-");
        let width = cells.iter().map(|cell| display_width(cell)).max().unwrap_or(0);
        Column { style, priority: if is_blank { 0 } else { priority }, cells, width }
    }

    fn shortened_width(&self) -> usize {
        if self.style == Style::Text { self.width.min(TEXT_WIDTH) } else { self.width }
    }

    fn cell(&self, row: usize) -> String {
        let text = shorten(&self.cells[row], self.width);
        let padding = " ".repeat(self.width - display_width(&text));
        if self.style == Style::Number { padding + &text } else { text + &padding }
    }
}

/// Summed by character, as most terminals do it.
pub fn display_width(text: &str) -> usize {
    text.chars().filter_map(|letter| letter.width()).sum()
}

/// Cuts out the middle: prefixes and addresses differ at their ends.
pub fn shorten(text: &str, width: usize) -> String {
    if display_width(text) <= width {
        return text.to_owned();
    }
    let Some(room) = width.checked_sub(1) else { return String::new() };
    let start = fitting_bytes(text.chars(), room / 2);
    let end = text.len() - fitting_bytes(text.chars().rev(), room - room / 2);
    format!("{}~{}", &text[..start], &text[end..])
}

fn fitting_bytes(letters: impl Iterator<Item = char>, width: usize) -> usize {
    let fitting = letters.scan(width, |room, letter| {
        *room = room.checked_sub(letter.width().unwrap_or(0))?;
        Some(letter.len_utf8())
    });
    fitting.sum()
}

pub fn lines(mut columns: Vec<Column>, width: usize) -> Vec<String> {
    let needed = |columns: &[Column], width_of: fn(&Column) -> usize| {
        columns.iter().map(width_of).sum::<usize>() + columns.len() - 1
    };
    while needed(&columns, Column::shortened_width) > width
        && let Some(lowest) =
            columns.iter().map(|column| column.priority).filter(|priority| *priority < ESSENTIAL).min()
    {
        columns.retain(|column| column.priority > lowest);
    }
    let full_width = needed(&columns, |column| column.width);
    for _ in width..full_width {
        let texts = columns.iter_mut().filter(|column| column.style == Style::Text && column.width > 1);
        if let Some(widest) = texts.max_by_key(|column| column.width) {
            widest.width -= 1;
        }
    }
    let gap = if full_width + columns.len() <= width { "  " } else { " " };
    let line =
        |row| Vec::from_iter(columns.iter().map(|column| column.cell(row))).join(gap).trim_end().to_owned();
    (0..columns.first().map_or(0, |column| column.cells.len())).map(line).collect()
}
