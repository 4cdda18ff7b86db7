//! Reads a project from a local folder: the Compose file, and only those other files that it refers to.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::Path;

use api::{APP_PROJECT_BYTES_MAX, ApiError, AppProject, ErrorCode};

use crate::built_in::NamedProject;
use crate::review::review;

const IGNORED_NAMES: [&str; 4] = [".git", ".DS_Store", "Thumbs.db", "desktop.ini"];

/// Reads the project in a folder, or that of a Compose file with any name. The paths in it can depend on `secrets`.
pub fn read_project(path: &Path, secrets: BTreeMap<String, String>) -> Result<NamedProject, ApiError> {
    let path = fs::canonicalize(path).map_err(|error| unreadable(path, &error))?;
    let root = path.parent().filter(|_| !path.is_dir()).unwrap_or(&path);
    let first_of = |names: [&'static str; 4]| names.into_iter().find(|name| root.join(name).is_file());
    let mut reader = FolderReader {
        root,
        project: AppProject {
            files: BTreeMap::new(),
            secrets,
        },
        bytes_left: APP_PROJECT_BYTES_MAX,
    };
    let name_source =
        match first_of(AppProject::COMPOSE_FILES).filter(|name| path == root || path.ends_with(name)) {
            Some(standard) => {
                for name in [standard].into_iter().chain(first_of(AppProject::OVERRIDE_FILES)) {
                    reader.add(name, &root.join(name))?;
                }
                root.file_name()
            }
            None if path == root || path.extension().is_none() => {
                return Err(
                    unreadable(&path, &"expected a YAML file, or a folder with a compose.yaml")
                        .with("why", "no_project"),
                );
            }
            None => {
                reader.add(AppProject::COMPOSE_FILES[0], &path)?;
                path.file_stem()
            }
        };
    reader.add(".env", &root.join(".env"))?;
    for name in review(&reader.project)?.paths {
        reader.add(&name, &root.join(&name))?;
    }
    Ok(NamedProject {
        name: instance_name(&name_source.unwrap_or_default().to_string_lossy()),
        project: reader.project,
    })
}

struct FolderReader<'a> {
    root: &'a Path,
    project: AppProject,
    bytes_left: usize,
}

impl FolderReader<'_> {
    /// Adds a file or a directory under `name`, if it exists.
    fn add(&mut self, name: &str, path: &Path) -> Result<(), ApiError> {
        let failed = |error: std::io::Error| unreadable(path, &error);
        if self.project.files.contains_key(name) || !path.try_exists().map_err(failed)? {
            return Ok(());
        }
        // A downloaded project must not be able to take the user's other files with it.
        let real = fs::canonicalize(path).map_err(failed)?;
        if !real.starts_with(self.root) {
            return Err(unreadable(
                path,
                &"it links to a place outside the project's folder; copy it there",
            ));
        }
        // Counting names also ends a cycle of links.
        self.spend(name.len())?;
        if real.is_dir() {
            for entry in fs::read_dir(&real).map_err(failed)? {
                let entry = entry.map_err(failed)?;
                let child = entry.file_name().to_string_lossy().into_owned();
                if !IGNORED_NAMES.contains(&child.as_str()) {
                    self.add(format!("{name}/{child}").trim_start_matches('/'), &entry.path())?;
                }
            }
        } else if real.is_file() {
            let mut bytes = Vec::new();
            File::open(&real)
                .and_then(|file| file.take(self.bytes_left as u64 + 1).read_to_end(&mut bytes))
                .map_err(failed)?;
            self.spend(bytes.len())?;
            let text = decode(name, bytes).map_err(|cause| unreadable(path, &cause))?;
            self.project.files.insert(name.to_owned(), text);
        }
        Ok(())
    }

    fn spend(&mut self, bytes: usize) -> Result<(), ApiError> {
        self.bytes_left = self
            .bytes_left
            .checked_sub(bytes)
            .ok_or_else(AppProject::too_large)?;
        Ok(())
    }
}

/// Converts the files that Compose reads to UTF-8 with Unix line ends. Those of the containers stay as they are.
fn decode(name: &str, bytes: Vec<u8>) -> Result<String, String> {
    let is_for_compose =
        AppProject::COMPOSE_FILES.contains(&name) || AppProject::OVERRIDE_FILES.contains(&name);
    if is_for_compose || name.rsplit('.').next() == Some("env") {
        let text = input::text::decode(bytes).map_err(|error| error.to_string())?;
        return Ok(text.replace("\r\n", "\n").replace('\r', "\n"));
    }
    let text = String::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
    Ok(text.ok_or("it is not UTF-8 text; leave it out of the folder, and copy it later with `millpondctl instance file push`")?)
}

fn instance_name(file_name: &str) -> String {
    let lowercase: String = file_name.to_ascii_lowercase().chars().take(63).collect();
    let words: Vec<&str> = lowercase
        .split(|next: char| !next.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty())
        .collect();
    if words.is_empty() {
        "app".to_owned()
    } else {
        words.join("-")
    }
}

fn unreadable(path: &Path, cause: &dyn Display) -> ApiError {
    let path = path.display().to_string();
    ApiError::new(ErrorCode::BadLocalFile, format!("cannot use {path}: {cause}")).with("path", path)
}
