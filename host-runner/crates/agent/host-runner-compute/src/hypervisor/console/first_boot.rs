//! Extracts cloud-init's result from serial console output. A script on the seed disk prints it at the end of
//! the first boot. This module does no I/O.

use api::FirstBootProgress;
use serde::Deserialize;

/// Precedes the contents of cloud-init's `result.json` on the result line.
pub const RESULT_MARKER: &str = "millpond-first-boot: ";
/// Longer lines are truncated, and so fail to parse.
const LINE_BYTES_MAX: usize = 16 * 1024;
/// Limits on the number of reported errors and on the length of each.
const ERRORS_MAX: usize = 8;
const ERROR_CHARS_MAX: usize = 500;

/// Scans console output incrementally for the result line.
#[derive(Debug, Default)]
pub struct FirstBootScanner {
    line: Vec<u8>,
}

/// cloud-init's `result.json`. Source: cloud-init's documentation, "Reported status".
#[derive(Deserialize)]
struct CloudInitResult {
    v1: CloudInitResultV1,
}

#[derive(Deserialize)]
struct CloudInitResultV1 {
    #[serde(default)]
    errors: Vec<String>,
}

impl FirstBootScanner {
    /// Consumes more output. Returns the result once its line is complete.
    pub fn feed(&mut self, bytes: &[u8]) -> Option<FirstBootProgress> {
        for byte in bytes {
            if matches!(byte, b'\n' | b'\r') {
                let progress = parse_result_line(&self.line);
                self.line.clear();
                if progress.is_some() {
                    return progress;
                }
            } else if self.line.len() < LINE_BYTES_MAX {
                self.line.push(*byte);
            }
        }
        None
    }
}

fn parse_result_line(line: &[u8]) -> Option<FirstBootProgress> {
    let line = std::str::from_utf8(line).ok()?;
    // A login prompt may precede the marker.
    let (_, result) = line.split_once(RESULT_MARKER)?;
    let result: CloudInitResult = serde_json::from_str(result).ok()?;
    let sanitize = |error: String| {
        let printable = error.chars().filter(|character| !character.is_control());
        printable.take(ERROR_CHARS_MAX).collect()
    };
    Some(FirstBootProgress {
        has_ended: true,
        errors: result
            .v1
            .errors
            .into_iter()
            .take(ERRORS_MAX)
            .map(sanitize)
            .collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scan_errors(text: &[u8], chunk: usize) -> Option<Vec<String>> {
        let mut scanner = FirstBootScanner::default();
        let progress = text.chunks(chunk).find_map(|chunk| scanner.feed(chunk))?;
        assert!(progress.has_ended);
        Some(progress.errors)
    }

    #[test]
    fn result_is_parsed_regardless_of_chunking() {
        let success = b"Cloud-init v. 22.4.2 finished\r\nweb-1 login: millpond-first-boot: {\"v1\": {\"datasource\": \"x\", \"errors\": []}}\r\n";
        let failure =
            b"millpond-first-boot: {\"v1\": {\"errors\": [\"('scripts_user', \\u001b[31mRuntimeError)\"]}}\n";
        for chunk in [1, 7, 4096] {
            assert_eq!(scan_errors(success, chunk), Some(vec![]));
            assert_eq!(
                scan_errors(failure, chunk),
                Some(vec!["('scripts_user', [31mRuntimeError)".to_owned()])
            );
        }
    }

    #[test]
    fn malformed_output_is_ignored_and_errors_are_capped() {
        let long = format!("{RESULT_MARKER}{}\n", "[".repeat(1 << 20));
        let many = format!(
            "{RESULT_MARKER}{{\"v1\": {{\"errors\": [{}\"\"]}}}}\n",
            "\"no\",".repeat(1_000)
        );
        for text in [
            "",
            "\n",
            "millpond-first-boot: \n",
            "millpond-first-boot: {}\n",
            &long,
        ] {
            assert_eq!(scan_errors(text.as_bytes(), 512), None);
        }
        assert_eq!(
            scan_errors(many.as_bytes(), 512).map(|errors| errors.len()),
            Some(ERRORS_MAX)
        );
    }
}
