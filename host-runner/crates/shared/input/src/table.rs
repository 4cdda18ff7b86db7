//! Lenient CSV reader for spreadsheet exports. Detects the separator, accepts quoted fields, extra columns
//! and any column order, and skips lines above the header.

use std::borrow::Cow;

use csv::{ReaderBuilder, StringRecord};

use crate::number::DecimalMark;
use crate::words::normalize;

/// Number of lines that are searched for the header.
const HEADER_LINES_MAX: usize = 20;

/// Supported field separators, most common first.
const SEPARATORS: [u8; 4] = [b',', b';', b'\t', b'|'];

/// The text is not a table with the required columns.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TableError {
    /// No line contains any of the required column names.
    #[error("no header line found")]
    NoHeader,
    /// The header lacks a required column.
    #[error("missing column `{column}`")]
    MissingColumn {
        /// Line number, starting at 1.
        line: usize,
        /// The first missing column.
        column: &'static str,
    },
    /// A row has too few or too many fields.
    #[error("expected {expected} fields, found {found}")]
    FieldCount {
        /// Line number, starting at 1.
        line: usize,
        /// Number of fields in the row.
        found: usize,
        /// Number of columns in the header.
        expected: usize,
    },
}

/// A field could not be parsed as a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParseNumberError {
    /// The field is not a number.
    None,
    /// The field has two readings, such as `1.234` in a table whose decimal mark is unknown.
    Ambiguous,
}

/// A table with `N` required columns.
#[derive(Debug)]
pub struct Table<'a, const N: usize> {
    text: Cow<'a, str>,
    /// Byte offset of the first row, and the number of lines before it.
    body_start: (usize, usize),
    header: Header<N>,
    decimal_mark: Option<DecimalMark>,
}

#[derive(Debug, Clone, Copy)]
struct Header<const N: usize> {
    separator: u8,
    /// Total number of columns.
    width: usize,
    /// Position of each required column.
    positions: [usize; N],
}

/// A row of a [`Table`].
#[derive(Debug)]
pub struct Row<const N: usize> {
    /// Line number, starting at 1.
    pub line: usize,
    positions: [usize; N],
    fields: StringRecord,
    decimal_mark: Option<DecimalMark>,
}

impl<'a, const N: usize> Table<'a, N> {
    /// Finds the header with the required `columns`. `numeric_columns` holds the indices in `columns` of the
    /// numeric ones.
    ///
    /// # Errors
    /// Fails if a required column is missing.
    pub fn parse(
        text: &'a str,
        columns: [&'static str; N],
        numeric_columns: &[usize],
    ) -> Result<Self, TableError> {
        // Classic Mac OS line endings.
        let text = if text.contains('\r') && !text.contains('\n') {
            Cow::Owned(text.replace('\r', "\n"))
        } else {
            Cow::Borrowed(text)
        };
        let (body_start, header) = find_header(&text, columns)?;
        let mut table = Self {
            text,
            body_start,
            header,
            decimal_mark: None,
        };
        table.decimal_mark = table.infer_decimal_mark(numeric_columns);
        Ok(table)
    }

    /// Returns the rows, skipping empty ones.
    pub fn rows(&self) -> impl Iterator<Item = Result<Row<N>, TableError>> {
        let (body_start, lines_before) = self.body_start;
        let rows = self.text.as_bytes().get(body_start..).unwrap_or_default();
        let reader = ReaderBuilder::new()
            .delimiter(self.header.separator)
            .has_headers(false)
            .flexible(true)
            .trim(csv::Trim::All)
            .from_reader(rows);
        // Reading valid UTF-8 from memory cannot fail.
        let records = reader.into_records().filter_map(Result::ok);
        let records = records.filter(|fields| fields.iter().any(|field| !field.is_empty()));
        records.map(move |fields| {
            // A record's position includes the empty lines before it.
            let (offset, line) =
                (fields.position()).map_or((0, 1), |position| (position.byte(), position.line()));
            let ahead = rows.get(to_usize(offset)..).unwrap_or_default().iter();
            let ahead = ahead.take_while(|byte| matches!(byte, b'\r' | b'\n'));
            let empty = ahead.filter(|byte| **byte == b'\n').count();
            self.row(lines_before + to_usize(line) + empty, fields)
        })
    }

    fn row(&self, line: usize, fields: StringRecord) -> Result<Row<N>, TableError> {
        let Header { width, positions, .. } = self.header;
        // A stray separator shifts all later fields, so fields beyond the header must be empty.
        let has_extra_fields = fields.iter().skip(width).any(|field| !field.is_empty());
        if has_extra_fields || positions.iter().any(|position| *position >= fields.len()) {
            return Err(TableError::FieldCount {
                line,
                found: fields.len(),
                expected: width,
            });
        }
        Ok(Row {
            line,
            positions,
            fields,
            decimal_mark: self.decimal_mark,
        })
    }

    /// Infers the decimal mark from the first unambiguous number. Failing that, a comma separator implies a
    /// decimal point.
    fn infer_decimal_mark(&self, numeric_columns: &[usize]) -> Option<DecimalMark> {
        let detected = self.rows().filter_map(Result::ok).find_map(|row| {
            numeric_columns
                .iter()
                .find_map(|index| DecimalMark::detect(row.numeric_text(*index)))
        });
        detected.or((self.header.separator == b',').then_some(DecimalMark::Point))
    }
}

impl<const N: usize> Row<N> {
    /// Returns the trimmed field of the required column with this index.
    pub fn field(&self, index: usize) -> &str {
        let index = self.positions.get(index).copied();
        index.and_then(|index| self.fields.get(index)).unwrap_or_default()
    }

    /// Returns a field without its trailing percent sign.
    fn numeric_text(&self, index: usize) -> &str {
        let text = self.field(index);
        text.strip_suffix('%').unwrap_or(text).trim_end()
    }

    /// Parses a field as a number, ignoring a trailing percent sign.
    ///
    /// # Errors
    /// Fails if the field is not a number or is ambiguous.
    pub fn number(&self, index: usize) -> Result<f64, ParseNumberError> {
        let text = self.numeric_text(index);
        if let Some(mark) = self.decimal_mark {
            return mark.parse(text).ok_or(ParseNumberError::None);
        }
        match (DecimalMark::Point.parse(text), DecimalMark::Comma.parse(text)) {
            (Some(with_point), Some(with_comma)) if with_point.to_bits() != with_comma.to_bits() => {
                Err(ParseNumberError::Ambiguous)
            }
            (Some(number), _) | (None, Some(number)) => Ok(number),
            (None, None) => Err(ParseNumberError::None),
        }
    }
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// Finds the first line that has all `columns`, trying each separator. Returns the header and its end as a
/// byte offset and line count.
fn find_header<const N: usize>(
    text: &str,
    columns: [&'static str; N],
) -> Result<((usize, usize), Header<N>), TableError> {
    let mut end = 0;
    // The line that matches the most columns gives the most useful error.
    let mut best_match: (usize, TableError) = (0, TableError::NoHeader);
    for (number, line) in text.split_inclusive('\n').take(HEADER_LINES_MAX).enumerate() {
        end += line.len();
        for separator in SEPARATORS {
            let names = column_names(line, separator);
            let positions = columns.map(|column| names.iter().position(|name| name == column));
            let found = positions.iter().flatten().count();
            let missing = columns
                .iter()
                .zip(&positions)
                .find(|(_, position)| position.is_none());
            let Some((column, _)) = missing else {
                let header = Header {
                    separator,
                    width: names.len(),
                    positions: positions.map(Option::unwrap_or_default),
                };
                return Ok(((end, number + 1), header));
            };
            if found > best_match.0 {
                let line = number + 1;
                best_match = (found, TableError::MissingColumn { line, column });
            }
        }
    }
    Err(best_match.1)
}

/// Splits a header line into normalized column names, so that `CPU Percent` matches `cpu_percent`.
fn column_names(line: &str, separator: u8) -> Vec<String> {
    let mut reader = ReaderBuilder::new()
        .delimiter(separator)
        .has_headers(false)
        .from_reader(line.as_bytes());
    let names = reader.records().next().and_then(Result::ok).unwrap_or_default();
    let mut names: Vec<String> = names
        .iter()
        .map(|name| normalize(name).replace([' ', '-'], "_"))
        .collect();
    // A trailing separator does not start a column.
    while names.last().is_some_and(String::is_empty) {
        names.pop();
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: [&str; 3] = ["time_s", "instance", "cpu_percent"];

    type Number = Result<f64, ParseNumberError>;
    type ParsedRow = (usize, Number, String, Number);

    fn read(text: &str) -> Result<Vec<ParsedRow>, TableError> {
        let table = Table::parse(text, COLUMNS, &[0, 2])?;
        table
            .rows()
            .map(|row| {
                let row = row?;
                Ok((row.line, row.number(0), row.field(1).to_owned(), row.number(2)))
            })
            .collect()
    }

    fn rows(text: &str) -> Vec<(f64, String, f64)> {
        let rows = read(text).unwrap().into_iter();
        rows.map(|(_, time, name, cpu)| (time.unwrap(), name, cpu.unwrap()))
            .collect()
    }

    #[test]
    fn spreadsheet_export_variants_parse_alike() {
        let plain = "time_s,instance,cpu_percent\n0,web-1,12.5\n300,\"a, b\",14\n";
        let expected = [(0.0, "web-1".to_owned(), 12.5), (300.0, "a, b".to_owned(), 14.0)];
        for text in [
            plain.to_owned(),
            plain.replace('\n', "\r\n"),
            plain.replace('\n', "\r"),
            plain.replace("\n300", "\n\n,,\n300"),
            plain.replace(",w", ", w").replace("time_s", " time_s "),
            plain.replace("time_s,instance,cpu_percent", "Time S,INSTANCE,Cpu Percent"),
            format!("sep=,\n{plain}"),
            format!("A report,,\n\n# made by hand\n{plain}"),
            "cpu_percent,note,time_s,instance\n12.5,x,0,web-1\n14,,300,\"a, b\"\n".to_owned(),
            "\"time_s\";\"instance\";\"cpu_percent\";\n\"0\";\"web-1\";\"12,5\";\n\"300\";\"a, b\";\"14\";\n"
                .to_owned(),
            "time_s\tinstance\tcpu_percent\n0\tweb-1\t12,5 %\n300\ta, b\t14%\n".to_owned(),
        ] {
            assert_eq!(rows(&text), expected, "{text}");
        }
    }

    #[test]
    fn ambiguous_number_is_resolved_by_other_rows_or_rejected() {
        let table = |rows: &str| format!("time_s;instance;cpu_percent\n{rows}");
        let first = |text: &str| read(text).unwrap().remove(0).1;
        assert_eq!(first(&table("1.200;a;5\n1.500;a;12,5\n")), Ok(1_200.0));
        assert_eq!(first(&table("1.200;a;5\n1.500;a;12.5\n")), Ok(1.2));
        assert_eq!(first(&table("1.200;a;5\n")), Err(ParseNumberError::Ambiguous));
        assert_eq!(first("time_s,instance,cpu_percent\n1.200,a,5\n"), Ok(1.2));
    }

    #[test]
    fn structural_errors_name_their_line() {
        let header = "time_s,instance,cpu_percent\n";
        let fields = |line, found| {
            Err(TableError::FieldCount {
                line,
                found,
                expected: 3,
            })
        };
        assert_eq!(read(&format!("{header}0,a,1\n\n60,a\n")), fields(4, 2));
        assert_eq!(read(&format!("{header}0,a,b,1\n")), fields(2, 4));
        assert_eq!(
            read("\ntime_s,cpu_percent\n0,1\n"),
            Err(TableError::MissingColumn {
                line: 2,
                column: "instance"
            })
        );
        for text in ["", "0,a,1\n", "{\"format\": 1}"] {
            assert_eq!(read(text), Err(TableError::NoHeader), "{text}");
        }
    }
}
