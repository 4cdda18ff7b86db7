//! Reads a project from a local folder: the Compose file, and only those other files that it refers to.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::Path;

use api::{APP_PROJECT_BYTES_MAX, ApiError, AppProject, ErrorCode};

use crate::built_in::NamedProject;
use crate::invocation::{CHOSEN_FILE_MARKER, ComposeInvocation, ENV_FILE, env_files_for, selected_files};
use crate::paths::within_folder;
use crate::review::review;

const IGNORED_NAMES: [&str; 5] = [
    ".git",
    ".DS_Store",
    "Thumbs.db",
    "desktop.ini",
    CHOSEN_FILE_MARKER,
];

/// Reads the project in a folder, or that of a Compose file with any name. The paths in it can depend on `secrets`.
pub fn read_project(path: &Path, secrets: BTreeMap<String, String>) -> Result<NamedProject, ApiError> {
    let path = fs::canonicalize(path).map_err(|error| unreadable(path, &error))?;
    let root = path.parent().filter(|_| !path.is_dir()).unwrap_or(&path);
    let mut reader = FolderReader {
        root,
        project: AppProject {
            files: BTreeMap::new(),
            secrets,
        },
        selected: Vec::new(),
        bytes_left: APP_PROJECT_BYTES_MAX,
    };

    if path != root && path.extension().is_none() {
        return Err(no_project(&path));
    }
    reader.add(ENV_FILE, &root.join(ENV_FILE))?;
    reader.selected = selected_files(&reader.project);
    if reader.selected.is_empty() {
        reader.add_default_files(&path)?;
    } else {
        reader.add_selected_files(&path)?;
    }

    for name in review(&reader.project)?.paths {
        reader.add(&name, &root.join(&name))?;
    }

    let declared = ComposeInvocation::of(&reader.project).name;
    Ok(NamedProject {
        name: declared.map_or_else(|| name_from_path(&path), |name| instance_name(&name)),
        project: reader.project,
    })
}

/// Returns the instance name for a project that declares none: that of its folder, or of a Compose file with a name
/// of its own.
pub fn name_from_path(path: &Path) -> String {
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let name = match path.parent() {
        _ if path.is_dir() => path.file_name(),
        Some(root) if standard_file(root, &path).is_some() => root.file_name(),
        _ => path.file_stem(),
    };
    instance_name(&name.unwrap_or_default().to_string_lossy())
}

/// Returns the Compose file that Compose finds in `root` by itself, if `path` is that folder or that file.
fn standard_file(root: &Path, path: &Path) -> Option<&'static str> {
    first_in(root, AppProject::COMPOSE_FILES).filter(|name| path == root || path.ends_with(name))
}

fn first_in(root: &Path, names: [&'static str; 4]) -> Option<&'static str> {
    names.into_iter().find(|name| root.join(name).is_file())
}

struct FolderReader<'a> {
    root: &'a Path,
    project: AppProject,
    /// The entries of `COMPOSE_FILE`.
    selected: Vec<String>,
    bytes_left: usize,
}

impl FolderReader<'_> {
    fn add_default_files(&mut self, path: &Path) -> Result<(), ApiError> {
        match standard_file(self.root, path) {
            Some(standard) => [standard]
                .into_iter()
                .chain(first_in(self.root, AppProject::OVERRIDE_FILES))
                .try_for_each(|name| self.add(name, &self.root.join(name))),
            None if path == self.root => Err(no_project(path)),
            None => self.add(AppProject::COMPOSE_FILES[0], path),
        }
    }

    fn add_selected_files(&mut self, path: &Path) -> Result<(), ApiError> {
        if path != self.root && !self.selected.iter().any(|name| self.root.join(name) == path) {
            return self.add_unselected_file(path);
        }

        // The review reports the files that are missing or outside the folder.
        let names = [self.selected.clone(), env_files_for(&self.selected)].concat();
        for name in names.iter().filter_map(|name| within_folder("", name)) {
            self.add(&name, &self.root.join(&name))?;
        }
        Ok(())
    }

    /// Adds a Compose file that the user has chosen although `COMPOSE_FILE` does not list it.
    fn add_unselected_file(&mut self, path: &Path) -> Result<(), ApiError> {
        // The standard file also stands for its folder, so choosing it does not show that the variable is unwanted.
        if standard_file(self.root, path).is_some() {
            let cause = "COMPOSE_FILE selects other files; add this one to it, or choose the folder";
            return Err(unreadable(path, &cause));
        }

        self.selected.clear();
        let note = "While this file exists, COMPOSE_FILE is ignored.\n".to_owned();
        self.project.files.insert(CHOSEN_FILE_MARKER.to_owned(), note);
        self.add_default_files(path)
    }

    fn is_read_by_compose(&self, name: &str) -> bool {
        AppProject::COMPOSE_FILES.contains(&name)
            || AppProject::OVERRIDE_FILES.contains(&name)
            || self.selected.iter().any(|selected| selected == name)
            || name.rsplit('.').next() == Some("env")
    }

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
            let text =
                decode(bytes, self.is_read_by_compose(name)).map_err(|cause| unreadable(path, &cause))?;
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
fn decode(bytes: Vec<u8>, is_for_compose: bool) -> Result<String, String> {
    if is_for_compose {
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

fn no_project(path: &Path) -> ApiError {
    unreadable(path, &"expected a YAML file, or a folder with a compose.yaml").with("why", "no_project")
}

fn unreadable(path: &Path, cause: &dyn Display) -> ApiError {
    let path = path.display().to_string();
    ApiError::new(ErrorCode::BadLocalFile, format!("cannot use {path}: {cause}")).with("path", path)
}
