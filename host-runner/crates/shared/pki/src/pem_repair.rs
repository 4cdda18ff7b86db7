//! Rewrites the PEM that releases up to 0.4.0 have stored as it was pasted. Only migrations use it.
//!
//! Those releases relied only on the markers and the Base64 between them, whatever mail, chat, YAML and JSON had done
//! to the lines.

use std::fmt::Write as _;

use crate::pem::{LABELS, certificates};

/// Returns the blocks that such a release read from `text`, in a form that [`crate::pem`] reads.
pub fn repair(text: &str) -> String {
    let text = compact(text);
    let mut parts = text.split('-').filter(|part| !part.is_empty());

    let mut repaired = String::new();
    while let Some(part) = parts.next() {
        let is_begun = |label: &&str| part.strip_prefix("BEGIN") == Some(&label.replace(' ', ""));
        let Some(label) = LABELS.iter().map(|(label, _)| *label).find(is_begun) else {
            continue;
        };

        let content = parts.next().unwrap_or_default().trim_end_matches('=');
        let width = content.len().next_multiple_of(4);
        _ = writeln!(
            repaired,
            "-----BEGIN {label}-----\n{content:=<width$}\n-----END {label}-----"
        );
    }
    repaired
}

/// Repairs the certificates of an authority in place, and returns whether they needed it.
pub fn repair_authority(text: &mut String) -> bool {
    let repaired = repair(text);
    let needs_repair = certificates(text).is_err() && certificates(&repaired).is_ok();
    if needs_repair {
        *text = repaired;
    }
    needs_repair
}

/// Removes comment lines and everything that is only layout: whitespace, invisible characters, escapes and the quote
/// marks of mail.
fn compact(text: &str) -> String {
    let is_comment = |line: &str| {
        let is_flattened_file = line.contains("BEGIN") && line.contains("END");
        line.trim_start().starts_with(['#', ';']) && !is_flattened_file
    };
    // Word processors turn runs of hyphens into dashes.
    let undo_dash = |c| match c {
        '\u{2010}'..='\u{2015}' | '\u{2212}' => '-',
        _ => c,
    };

    let text = ["\\r", "\\n", "\\t"]
        .iter()
        .fold(text.to_owned(), |text, escape| text.replace(escape, "\n"));
    let lines = text.split(['\r', '\n']).filter(|line| !is_comment(line));
    lines
        .flat_map(str::chars)
        .map(undo_dash)
        .filter(|c| c.is_ascii_graphic() && !matches!(c, '>' | '\\' | '"'))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pem::normalize;
    use crate::pem::tests::{altered_forms, self_signed_pair};

    #[test]
    fn every_form_that_older_releases_accepted_is_repaired() {
        let ((leaf, key), (issuer, _)) = (self_signed_pair(), self_signed_pair());
        let clean = format!("{leaf}{issuer}{key}");

        for (form, text) in altered_forms(&clean) {
            assert_eq!(normalize(&repair(&text)).as_ref(), Ok(&clean), "{form}");
        }
        assert_eq!(normalize(&repair(&clean.replace('=', ""))), Ok(clean));
    }

    #[test]
    fn authority_is_repaired_once_and_only_if_that_helps() {
        let (clean, _) = self_signed_pair();

        let mut quoted = clean.replace('\n', "\n> ");
        assert!(repair_authority(&mut quoted));
        assert_eq!(certificates(&quoted), certificates(&clean));

        for mut text in [quoted, clean, "no certificate".to_owned()] {
            let before = text.clone();
            assert!(!repair_authority(&mut text));
            assert_eq!(text, before);
        }
    }
}
