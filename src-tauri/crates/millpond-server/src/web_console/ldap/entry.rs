//! An entry that a search has returned.

use std::collections::HashMap;

use ldap3::SearchEntry;

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) dn: String,
    /// By the attribute's name in lower case, because servers differ in how they spell it.
    values: HashMap<String, Vec<Vec<u8>>>,
}

impl From<SearchEntry> for Entry {
    /// The library takes any value that happens to be UTF-8 for text, even a GUID.
    fn from(entry: SearchEntry) -> Self {
        let texts = entry.attrs.into_iter();
        let texts = texts.map(|(name, texts)| (name, texts.into_iter().map(String::into_bytes).collect()));

        let values = entry.bin_attrs.into_iter().chain(texts);
        Self {
            dn: entry.dn,
            values: values
                .map(|(name, values)| (name.to_ascii_lowercase(), values))
                .collect(),
        }
    }
}

impl Entry {
    pub(super) fn values(&self, attribute: &str) -> &[Vec<u8>] {
        self.values
            .get(&attribute.to_ascii_lowercase())
            .map_or(&[], Vec::as_slice)
    }

    pub(super) fn texts(&self, attribute: &str) -> Vec<&str> {
        let values = self.values(attribute).iter();
        values
            .filter_map(|value| std::str::from_utf8(value).ok())
            .collect()
    }

    pub(super) fn text(&self, attribute: &str) -> Option<&str> {
        self.texts(attribute).first().copied()
    }

    pub(super) fn number(&self, attribute: &str) -> Option<i64> {
        self.text(attribute)?.parse().ok()
    }
}
