//! Decodes a roster file.
//!
//! Spreadsheets save CSV in the system's legacy encoding by default. Elsewhere such files are rejected, but the
//! teacher reads the decoded roster before it is used, so here the encoding is detected and reported.

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use input::text::{self, DecodeError};

use crate::classes::RosterFile;

/// Decodes a roster file. `language` is the user's language tag.
pub fn decode(bytes: &[u8], language: &str) -> RosterFile {
    let (text, guessed_encoding) = match text::decode(bytes.to_vec()) {
        Ok(text) => (text, None),
        Err(DecodeError::NotUtf8 { .. }) => {
            let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
            detector.feed(bytes, true);
            // A few names are little evidence, and the detector takes a country's domain as a hint.
            let domain = language.starts_with("zh").then_some(b"cn".as_slice());
            let (text, encoding, _) = detector.guess(domain, Utf8Detection::Deny).decode(bytes);
            (text.into_owned(), Some(encoding.name().to_owned()))
        }
        Err(DecodeError::UnmarkedUtf16) => return RosterFile::UnmarkedUtf16,
        Err(DecodeError::Binary { .. } | DecodeError::InvalidUtf16) => return RosterFile::NotText,
    };
    if text.contains('\0') || text.starts_with("%PDF") {
        return RosterFile::NotText;
    }
    RosterFile::Text {
        text,
        guessed_encoding,
    }
}
