//! Parser for CSV files with the load traces of many instances.
//!
//! ```csv
//! time_s,instance,cpu_percent
//! 0,web-1,12.5
//! 60,web-1,14
//! 0,db,80
//! ```
//!
//! The header is required. Each row is one sample: seconds since the start, the instance name, and its CPU
//! utilization from 0 to 100. Instances may be interleaved, but each one's timestamps must ascend. See
//! [`input::table`] for the spreadsheet dialects that are accepted.

use std::collections::BTreeMap;

use input::table::{ParseNumberError, Row, Table, TableError};

use super::{SAMPLES_MAX, Trace, TraceError, excerpt};
use crate::simulation::time::Millis;

const HEADER: &str = "time_s,instance,cpu_percent";

/// Column names, in the order of the indices below.
const COLUMNS: [&str; 3] = ["time_s", "instance", "cpu_percent"];
const TIME_COLUMN: usize = 0;
const INSTANCE_COLUMN: usize = 1;
const CPU_COLUMN: usize = 2;

/// Parses the traces, keyed by instance name. `file` is used only in error messages.
pub fn read_csv(file: &str, text: &str) -> Result<BTreeMap<String, Trace>, TraceError> {
    let table = Table::parse(text, COLUMNS, &[TIME_COLUMN, CPU_COLUMN])
        .map_err(|err| to_trace_error(file, text, &err))?;
    let mut series: BTreeMap<String, Vec<(Millis, f64)>> = BTreeMap::new();
    for row in table.rows() {
        let row = row.map_err(|err| to_trace_error(file, text, &err))?;
        let sample = SampleRow { file, row };
        let (instance, at, load) = sample.parse()?;
        let points = series.entry(instance.to_owned()).or_default();
        if points.last().is_some_and(|&(last, _)| at <= last) {
            return Err(TraceError::Backwards {
                file: file.into(),
                line: sample.row.line,
                instance: excerpt(instance),
            });
        }
        if points.len() == SAMPLES_MAX {
            return Err(TraceError::TooLong {
                file: file.into(),
                line: sample.row.line,
            });
        }
        points.push((at, load));
    }
    if series.is_empty() {
        return Err(TraceError::Empty { file: file.into() });
    }
    Ok(series
        .into_iter()
        .map(|(name, points)| (name, Trace::timestamped(points)))
        .collect())
}

fn to_trace_error(file: &str, text: &str, err: &TableError) -> TraceError {
    let file = file.to_owned();
    match *err {
        TableError::NoHeader => TraceError::Header {
            file,
            wanted: HEADER,
            found: excerpt(text.trim_start().lines().next().unwrap_or_default().trim_end()),
        },
        TableError::MissingColumn { line, column } => TraceError::Column {
            file,
            line,
            column,
            wanted: HEADER,
        },
        TableError::FieldCount {
            line,
            found,
            expected,
        } => TraceError::Fields {
            file,
            line,
            found,
            wanted: expected,
        },
    }
}

/// A CSV row, with the file name for error messages.
struct SampleRow<'a> {
    file: &'a str,
    row: Row<3>,
}

impl SampleRow<'_> {
    fn parse(&self) -> Result<(&str, Millis, f64), TraceError> {
        // 10^12 s is 31,000 years. A larger time is a mistake, and a smaller one is exact in milliseconds.
        let time_s = self.number(TIME_COLUMN, 0.0..=1e12, "a non-negative number of seconds")?;
        let instance = self.row.field(INSTANCE_COLUMN);
        if instance.is_empty() {
            return Err(self.invalid_value(INSTANCE_COLUMN, "a name"));
        }
        if instance.contains(char::is_control) {
            return Err(self.invalid_value(INSTANCE_COLUMN, "a name without control characters"));
        }
        let percent = self.number(CPU_COLUMN, 0.0..=100.0, "a percentage from 0 to 100")?;
        Ok((instance, Millis::rounded_from_seconds(time_s), percent / 100.0))
    }

    fn number(
        &self,
        column: usize,
        range: std::ops::RangeInclusive<f64>,
        expected: &'static str,
    ) -> Result<f64, TraceError> {
        match self.row.number(column) {
            Ok(value) if range.contains(&value) => Ok(value),
            Ok(_) | Err(ParseNumberError::None) => Err(self.invalid_value(column, expected)),
            Err(ParseNumberError::Ambiguous) => {
                Err(self.invalid_value(column, "a number without thousands separators"))
            }
        }
    }

    fn invalid_value(&self, column: usize, expected: &'static str) -> TraceError {
        TraceError::Value {
            file: self.file.into(),
            line: self.row.line,
            field: COLUMNS.get(column).copied().unwrap_or_default(),
            wanted: expected,
            found: excerpt(self.row.field(column)),
        }
    }
}
