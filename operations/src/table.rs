//! Text in columns, for reports.

use std::fmt::Write;

use quorate_terminal::escape;

/// Columns as wide as their widest cell, three spaces between them.
pub fn table<const N: usize>(text: &mut String, head: [&str; N], rows: Vec<[String; N]>) {
    let rows = rows.into_iter().map(|row| row.map(|cell| escape::line(&cell)));
    let all: Vec<[String; N]> = std::iter::once(head.map(str::to_owned)).chain(rows).collect();
    let widths: [usize; N] = std::array::from_fn(|column| all.iter().map(|row| row[column].len()).max().unwrap_or(0));
    for row in all {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(widths) {
            let _written = write!(line, "{cell:width$}   ");
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
}
