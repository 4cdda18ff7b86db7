//! Plain-text tables for terminal output.

use std::fmt;

use unicode_width::UnicodeWidthStr as _;

use super::formatting::sanitize_line;

/// Alignment of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Align {
    Left,
    Right,
}

/// A table whose columns are as wide as their widest cell. Lines have no trailing padding.
#[derive(Debug)]
pub(super) struct Table {
    indent: usize,
    columns: Vec<Align>,
    rows: Vec<Vec<String>>,
}

impl Table {
    const COLUMN_GAP: &'static str = "  ";

    /// Creates an empty table that is indented by `indent` spaces.
    pub(super) fn new(indent: usize, columns: &[Align]) -> Self {
        Self {
            indent,
            columns: columns.to_vec(),
            rows: Vec::new(),
        }
    }

    /// Appends a row. Cells beyond the last column are dropped.
    pub(super) fn row<T: Into<String>>(&mut self, cells: impl IntoIterator<Item = T>) {
        let cells = cells.into_iter().take(self.columns.len());
        self.rows
            .push(cells.map(|cell| sanitize_line(&cell.into())).collect());
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut widths = vec![0; self.columns.len()];
        for row in &self.rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = cell.width().max(*width);
            }
        }
        for row in &self.rows {
            let mut line = " ".repeat(self.indent);
            for (index, ((cell, width), align)) in row.iter().zip(&widths).zip(&self.columns).enumerate() {
                if index > 0 {
                    line.push_str(Self::COLUMN_GAP);
                }
                let padding = " ".repeat(width.saturating_sub(cell.width()));
                let (before, after) = match align {
                    Align::Left => ("", &*padding),
                    Align::Right => (&*padding, ""),
                };
                line.push_str(before);
                line.push_str(cell);
                line.push_str(after);
            }
            writeln!(f, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_fit_widest_cell_without_trailing_spaces() {
        let mut table = Table::new(2, &[Align::Left, Align::Right, Align::Left]);
        table.row(["a", "10", "x"]);
        table.row(["größe", "9", ""]);
        assert_eq!(table.to_string(), "  a      10  x\n  größe   9\n");
    }

    #[test]
    fn columns_align_with_wide_and_combining_characters() {
        let names = [
            "atlas",
            "尾暇表ゥキエゲ",
            "벋웸빨 밌솖",
            "Таме Пасата",
            "Bu\u{308}ro",
            "हिन्दी",
            "ｗｅｂ",
            "Movu 👩‍🔧 ✅",
            "a\nb\tc\u{0}",
            "\u{202e}salta",
            "",
        ];
        let mut table = Table::new(0, &[Align::Left, Align::Left]);
        for name in names {
            table.row([name, "|"]);
        }
        let text = table.to_string();
        let offsets: Vec<usize> = (text.lines())
            .map(|line| line.strip_suffix('|').unwrap().width())
            .collect();
        assert_eq!(offsets.len(), names.len(), "{text}");
        assert!(
            offsets.iter().all(|offset| *offset == offsets[0]),
            "{offsets:?}\n{text}"
        );
    }
}
