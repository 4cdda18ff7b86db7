//! Detects words that look the same to a reader but differ as strings.

use std::collections::BTreeMap;

use unicode_normalization::UnicodeNormalization as _;

/// Normalizes a word for comparison: applies Unicode NFKC, converts to lower case, and strips surrounding
/// whitespace and trailing full stops.
pub fn normalize(word: &str) -> String {
    let plain: String = word.nfkc().flat_map(char::to_lowercase).nfkc().collect();
    plain.trim().trim_end_matches('.').to_owned()
}

/// Maximum number of pairs that [`confusable_pairs`] returns.
const PAIRS_MAX: usize = 20;

/// Returns pairs of distinct words that normalize to the same string, up to a fixed limit.
pub fn confusable_pairs<'a>(words: impl IntoIterator<Item = &'a str>) -> Vec<(&'a str, &'a str)> {
    let mut first_spelling: BTreeMap<String, &str> = BTreeMap::new();
    let mut pairs = Vec::new();
    for word in words {
        if pairs.len() == PAIRS_MAX {
            break;
        }
        let first = *first_spelling.entry(normalize(word)).or_insert(word);
        if first != word && !pairs.contains(&(first, word)) {
            pairs.push((first, word));
        }
    }
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_whitespace_and_unicode_variants_are_confusable() {
        let words = [
            "ssd",
            "hdd",
            "SSD",
            "Büro",
            "Bu\u{308}ro",
            "ssd",
            "ｓｓｄ",
            "hdd ",
            "hdd.",
            "hdd2",
        ];
        assert_eq!(
            confusable_pairs(words),
            [
                ("ssd", "SSD"),
                ("Büro", "Bu\u{308}ro"),
                ("ssd", "ｓｓｄ"),
                ("hdd", "hdd "),
                ("hdd", "hdd.")
            ]
        );
        assert_eq!(confusable_pairs(["web-1", "web-2", "web_1"]), []);
    }
}
