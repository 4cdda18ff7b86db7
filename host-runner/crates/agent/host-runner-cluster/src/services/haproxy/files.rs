//! The files that a configuration refers to: certificates and maps.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::config::routing_map;
use super::paths::{CERTIFICATE_EXTENSION, HaproxyPaths, MAP_EXTENSION};
use crate::services::backend::Backend;
use crate::sys::fs::{FileError, file_error, remove_file_if_exists, write_private};

fn files_of(backends: &[Backend], paths: &HaproxyPaths) -> BTreeMap<PathBuf, String> {
    let certificates = backends.iter().filter_map(|backend| backend.certificate.clone());
    let certificates = certificates.map(|pem| (paths.certificate(&pem), pem));

    let rules = backends
        .iter()
        .flat_map(|backend| &backend.router)
        .flat_map(|router| &router.rules);
    let maps = rules.map(routing_map).map(|text| (paths.map(&text), text));
    certificates.chain(maps).collect()
}

/// Writes the backends' files to the paths in the configuration.
pub fn write(backends: &[Backend], paths: &HaproxyPaths) -> Result<(), FileError> {
    let files = files_of(backends, paths);
    files
        .iter()
        .try_for_each(|(path, text)| write_private(path, text.as_bytes()))
}

/// Removes the files that no backend uses. Those of certificates contain private keys.
pub fn remove_unused(backends: &[Backend], paths: &HaproxyPaths) -> Result<(), FileError> {
    let in_use = files_of(backends, paths);
    let entries = std::fs::read_dir(&paths.directory).map_err(file_error("read", &paths.directory))?;

    let is_ours = |path: &PathBuf| {
        path.extension()
            .is_some_and(|extension| extension == CERTIFICATE_EXTENSION || extension == MAP_EXTENSION)
    };
    let ours = entries.flatten().map(|entry| entry.path()).filter(is_ours);
    ours.filter(|path| !in_use.contains_key(path))
        .try_for_each(|path| remove_file_if_exists(&path))
}
