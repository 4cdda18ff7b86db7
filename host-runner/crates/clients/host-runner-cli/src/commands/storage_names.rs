//! Names storages in sentences.

/// Names a storage in a sentence.
pub(super) fn describe(name: &str) -> &str {
    api::storage_choice::parse_name(name).unwrap_or("the local disk")
}

/// Names the storages of an instance's disks in a sentence.
pub(super) fn list(storages: &[String]) -> String {
    let mut names: Vec<&str> = storages.iter().map(|name| describe(name)).collect();
    names.dedup();
    names.join(", ")
}
