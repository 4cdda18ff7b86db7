//! Decodes text files in the encodings that editors and spreadsheets save.

use encoding_rs::{Encoding, UTF_8};

/// Number of characters quoted before an invalid byte.
const CONTEXT_CHARS_MAX: usize = 20;

/// The input could not be decoded as text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The input has the signature of an unsupported file format.
    #[error("the input is {kind}, not UTF-8 text; {remedy}")]
    Binary {
        /// The detected format.
        kind: &'static str,
        /// How to convert the file.
        remedy: &'static str,
    },
    /// The input uses a legacy encoding, which cannot be identified reliably.
    #[error(
        "line {line} is not valid UTF-8: the byte 0x{byte:02X} after {before:?} has a different meaning in \
         each legacy encoding; save the file as UTF-8"
    )]
    NotUtf8 {
        /// Line number, starting at 1.
        line: usize,
        /// The text that precedes the invalid byte on its line.
        before: String,
        /// The invalid byte.
        byte: u8,
    },
    /// The input starts as UTF-16 but contains invalid sequences.
    #[error("the input is not valid UTF-16; save the file as UTF-8")]
    InvalidUtf16,
    /// The input has the zero bytes of UTF-16, but does not say that it is.
    #[error("the input looks like UTF-16 without a byte order mark; save the file as UTF-8")]
    UnmarkedUtf16,
}

/// Decodes UTF-8, or UTF-16 with a byte order mark as Windows saves it, and strips the mark.
///
/// # Errors
/// Fails on binary files, legacy encodings, and invalid or unmarked UTF-16.
pub fn decode(mut bytes: Vec<u8>) -> Result<String, DecodeError> {
    if let Some((kind, remedy)) = detect_unsupported_format(&bytes) {
        return Err(DecodeError::Binary { kind, remedy });
    }
    // Such input is often valid UTF-8 too, and its zero bytes would cause a misleading error later.
    if matches!(bytes[..], [1..=u8::MAX, 0, ..] | [0, 1..=u8::MAX, ..]) {
        return Err(DecodeError::UnmarkedUtf16);
    }

    let (encoding, bom_length) = Encoding::for_bom(&bytes).unwrap_or((UTF_8, 0));
    if encoding == UTF_8 {
        bytes.drain(..bom_length);
        return String::from_utf8(bytes)
            .map_err(|err| not_utf8_error(err.as_bytes(), err.utf8_error().valid_up_to()));
    }
    let text = encoding
        .decode_without_bom_handling_and_without_replacement(bytes.get(bom_length..).unwrap_or_default());
    text.map(Into::into).ok_or(DecodeError::InvalidUtf16)
}

/// Like [`decode`], for a file that can declare a legacy encoding with `encoding="NAME"`, as XML and VMware's files do.
///
/// The declaration wins, since legacy text is sometimes valid UTF-8 by chance. Editors convert a file without updating its
/// declaration, though, so it loses where such a chance is negligible.
///
/// # Errors
/// Fails if the text is neither Unicode nor in the declared encoding.
pub fn decode_declared(bytes: &[u8]) -> Result<String, DecodeError> {
    let unicode = decode(bytes.to_vec());
    let declared = declared_encoding(bytes).filter(|encoding| match &unicode {
        // The pairs of a double-byte encoding can resemble UTF-8's pairs, but hardly its longer sequences.
        Ok(text) => {
            text.len() == bytes.len() && !encoding.is_single_byte() && text.chars().all(|c| c.len_utf8() < 3)
        }
        Err(error) => matches!(error, DecodeError::NotUtf8 { .. }),
    });
    let legacy =
        declared.and_then(|encoding| encoding.decode_without_bom_handling_and_without_replacement(bytes));
    legacy.map_or(unicode, |text| Ok(text.into_owned()))
}

fn declared_encoding(bytes: &[u8]) -> Option<&'static Encoding> {
    let text = String::from_utf8_lossy(bytes);
    let declared = |(at, word): (usize, &str)| {
        let value = text.get(at + word.len()..)?.trim_start().strip_prefix('=')?;
        let mut label = value
            .trim_start_matches([' ', '"', '\''])
            .split(['"', '\'', '\n']);
        // The names of Windows code pages, which the Encoding Standard lacks.
        let label = match label.next()?.to_ascii_lowercase().as_str() {
            "windows-936" | "windows-936-2000" | "cp936" => "gbk".to_owned(),
            "windows-949-2000" | "cp949" => "euc-kr".to_owned(),
            "windows-950" | "cp950" => "big5".to_owned(),
            "windows-932" | "cp932" => "shift_jis".to_owned(),
            other => other.to_owned(),
        };
        // A declaration that can be read as ASCII is not in UTF-16, whatever it says.
        Encoding::for_label(label.as_bytes()).map(Encoding::output_encoding)
    };
    text.match_indices("encoding").take(8).find_map(declared)
}

fn detect_unsupported_format(bytes: &[u8]) -> Option<(&'static str, &'static str)> {
    const SIGNATURES: [(&[u8], &str, &str); 4] = [
        (
            b"PK\x03\x04",
            "a ZIP archive or an Excel workbook",
            "save the table as \"CSV UTF-8\", or extract the archive",
        ),
        (
            b"\xd0\xcf\x11\xe0",
            "a legacy Excel workbook",
            "save the table as CSV",
        ),
        (b"\x1f\x8b", "a gzip file", "decompress it with gunzip"),
        (b"\xff\xfe\x00\x00", "UTF-32", "save it as UTF-8"),
    ];
    let found = SIGNATURES
        .iter()
        .find(|(signature, ..)| bytes.starts_with(signature));
    found.map(|(_, kind, remedy)| (*kind, *remedy))
}

fn not_utf8_error(bytes: &[u8], offset: usize) -> DecodeError {
    let (valid, rest) = bytes.split_at(offset);
    let lines = || valid.split(|byte| *byte == b'\n');
    let line = lines().next_back().unwrap_or_default();
    let before = String::from_utf8_lossy(line);
    let skipped = before.chars().count().saturating_sub(CONTEXT_CHARS_MAX);
    DecodeError::NotUtf8 {
        line: lines().count(),
        before: before.chars().skip(skipped).collect(),
        byte: rest.first().copied().unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "{\"name\": \"Büro 尾\"}\n";

    fn utf16(text: &str, bytes_of: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes_of).collect()
    }

    #[test]
    fn utf8_and_utf16_decode_to_same_text() {
        let with_bom = format!("\u{feff}{TEXT}");
        for (label, bytes) in [
            ("UTF-8", TEXT.as_bytes().to_vec()),
            ("UTF-8 with BOM", with_bom.clone().into_bytes()),
            ("UTF-16LE with BOM", utf16(&with_bom, u16::to_le_bytes)),
            ("UTF-16BE with BOM", utf16(&with_bom, u16::to_be_bytes)),
        ] {
            assert_eq!(decode(bytes).as_deref(), Ok(TEXT), "{label}");
        }
        assert_eq!(decode(Vec::new()).as_deref(), Ok(""));
    }

    #[test]
    fn utf16_without_a_byte_order_mark_is_named() {
        for bytes in [utf16(TEXT, u16::to_le_bytes), utf16(TEXT, u16::to_be_bytes)] {
            assert_eq!(decode(bytes), Err(DecodeError::UnmarkedUtf16));
        }
    }

    #[test]
    fn legacy_encoding_is_not_guessed() {
        let latin1 = b"{\n \"name\": \"B\xfcro\"}".to_vec();
        let error = decode(latin1).unwrap_err();
        assert_eq!(
            error,
            DecodeError::NotUtf8 {
                line: 2,
                before: " \"name\": \"B".to_owned(),
                byte: 0xfc
            }
        );
        assert!(error.to_string().ends_with("save the file as UTF-8"));
        assert_eq!(decode(b"\xff\xfe{".to_vec()), Err(DecodeError::InvalidUtf16));
    }

    #[test]
    fn workbooks_and_archives_are_recognized() {
        for signature in [
            b"PK\x03\x04".as_slice(),
            b"\x1f\x8b\x08",
            b"\xd0\xcf\x11\xe0",
            b"\xff\xfe\0\0",
        ] {
            assert!(matches!(
                decode([signature, b"\0\0\0\0"].concat()),
                Err(DecodeError::Binary { .. })
            ));
        }
    }

    #[test]
    fn declared_encoding_wins_unless_the_file_was_converted() {
        for (label, name) in [
            ("GBK", "Ubuntu 64 位"),
            ("GBK", "测试服务器"),
            ("Shift_JIS", "Ubuntu 64 ビット"),
            ("Big5", "伺服器"),
            ("windows-1252", "Büro"),
        ] {
            let text = format!("# The encoding follows.\nencoding = \"{label}\"\nname = \"{name}\"\n");
            let legacy = Encoding::for_label(label.as_bytes()).unwrap().encode(&text).0;
            assert_eq!(decode_declared(&legacy).unwrap(), text);
            assert_eq!(decode_declared(text.as_bytes()).unwrap(), text);
        }
    }
}
