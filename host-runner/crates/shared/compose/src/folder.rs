//! Reads a project from a local folder: the Compose files, and only those other files that they refer to.
//!
//! Small text files become part of the project, which the instance's record keeps and a form can edit. The rest goes
//! into an archive, which only the guest keeps.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use api::{APP_PROJECT_BYTES_MAX, ApiError, AppProject, AppResources};

use crate::archive::{self, Entries, ProjectArchive, unreadable};
use crate::built_in::NamedProject;
use crate::dockerignore::IgnoreRules;
use crate::folder_index::{Attributes, FolderIndex};
use crate::invocation::{CHOSEN_FILE_MARKER, ComposeInvocation, ENV_FILE, env_files_for, selected_files};
use crate::paths::{is_within, project_path, within_folder};
use crate::review::{Analysis, Build};

/// Leaves room in the project for its variables and its index.
const INLINE_BYTES_MAX: usize = APP_PROJECT_BYTES_MAX - 16 * 1024;
/// What a file's entry in the index costs at most, beside its path.
const INDEX_ENTRY_BYTES: usize = 72;

/// Reads the project in a folder, or that of a Compose file with any name. The paths in it can depend on `secrets`.
///
/// Fails if it has binary files, or exceeds [`APP_PROJECT_BYTES_MAX`].
pub fn read_project(path: &Path, secrets: BTreeMap<String, String>) -> Result<NamedProject, ApiError> {
    let local = LocalProject::read(path, secrets, &AppResources::default())?;
    match local.archived.values().next() {
        Some(entry) => Err(unreadable(&entry.local, &"it is too large, or not UTF-8 text")),
        None => Ok(local.app),
    }
}

/// A project on this computer.
#[derive(Debug)]
pub struct LocalProject {
    /// It can be reviewed, but must be [packed](Self::pack) before it is deployed.
    pub app: NamedProject,
    archived: Entries,
}

impl From<NamedProject> for LocalProject {
    fn from(app: NamedProject) -> Self {
        let archived = Entries::new();
        Self { app, archived }
    }
}

impl LocalProject {
    /// Like [`read_project`], for a project of any kind. Leaves out the directories that `resources` put elsewhere.
    pub fn read(
        path: &Path,
        secrets: BTreeMap<String, String>,
        resources: &AppResources,
    ) -> Result<Self, ApiError> {
        let path = fs::canonicalize(path).map_err(|error| unreadable(path, &error))?;
        let root = path.parent().filter(|_| !path.is_dir()).unwrap_or(&path);
        if path != root && path.extension().is_none() {
            return Err(no_project(&path));
        }

        let mut reader = FolderReader {
            root,
            project: AppProject {
                files: BTreeMap::new(),
                secrets,
            },
            selected: Vec::new(),
            skipped: resources
                .paths
                .keys()
                .filter_map(|path| project_path("", path))
                .collect(),
            index: FolderIndex::default(),
            archived: Entries::new(),
            bytes: 0,
        };

        reader.add_source(ENV_FILE, &root.join(ENV_FILE))?;
        reader.selected = selected_files(&reader.project);
        if reader.selected.is_empty() {
            reader.add_default_files(&path)?;
        } else {
            reader.add_selected_files(&path)?;
        }

        let analysis = reader.add_further_sources()?;
        reader.add_content(&analysis)?;
        Ok(reader.finish(&path))
    }

    /// Writes the archive, if the project needs one.
    pub fn pack(mut self) -> Result<(NamedProject, Option<ProjectArchive>), ApiError> {
        let mut index = FolderIndex::of(&self.app.project);
        let Some(reference) = &mut index.archive else {
            return Ok((self.app, None));
        };

        let archive = ProjectArchive::pack(&self.archived, reference)?;
        index.store(&mut self.app.project);
        Ok((self.app, Some(archive)))
    }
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
    /// The directories whose files are on a share.
    skipped: Vec<String>,
    index: FolderIndex,
    archived: Entries,
    /// The size of the files and the index so far, as JSON.
    bytes: usize,
}

impl FolderReader<'_> {
    fn add_default_files(&mut self, path: &Path) -> Result<(), ApiError> {
        match standard_file(self.root, path) {
            Some(standard) => [standard]
                .into_iter()
                .chain(first_in(self.root, AppProject::OVERRIDE_FILES))
                .try_for_each(|name| self.add_source(name, &self.root.join(name))),
            None if path == self.root => Err(no_project(path)),
            None => self.add_source(AppProject::COMPOSE_FILES[0], path),
        }
    }

    fn add_selected_files(&mut self, path: &Path) -> Result<(), ApiError> {
        if path != self.root && !self.selected.iter().any(|name| self.root.join(name) == path) {
            return self.add_unselected_file(path);
        }

        // The review reports the files that are missing or outside the folder.
        let names = [self.selected.clone(), env_files_for(&self.selected)].concat();
        for name in names.iter().filter_map(|name| within_folder("", name)) {
            self.add_source(&name, &self.root.join(&name))?;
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

    /// Adds the files that `include`, `extends` and `env_file` name, each of which can name more.
    fn add_further_sources(&mut self) -> Result<Analysis, ApiError> {
        let mut tried = BTreeSet::new();
        loop {
            let analysis = Analysis::of(&self.project)?;
            let count = self.project.files.len();
            for name in &analysis.sources {
                if tried.insert(name.clone()) {
                    self.add_source(name, &self.root.join(name))?;
                }
            }

            if self.project.files.len() == count {
                return Ok(analysis);
            }
        }
    }

    /// Adds a file that Compose reads, if it exists, in UTF-8 and with Unix line ends.
    fn add_source(&mut self, name: &str, path: &Path) -> Result<(), ApiError> {
        let real = self.resolve(path)?.filter(|real| real.is_file());
        let Some(real) = real.filter(|_| !self.project.files.contains_key(name)) else {
            return Ok(());
        };

        let bytes = read_bounded(&real)?;
        if self.bytes + bytes.len() > APP_PROJECT_BYTES_MAX {
            return Err(AppProject::too_large());
        }
        let text = input::text::decode(bytes).map_err(|error| unreadable(path, &error))?;
        let text = text.replace("\r\n", "\n").replace('\r', "\n");

        self.bytes += json_bytes(name) + json_bytes(&text);
        self.project.files.insert(name.to_owned(), text);
        Ok(())
    }

    /// Returns the path without links, or `None` if it does not exist.
    fn resolve(&self, path: &Path) -> Result<Option<PathBuf>, ApiError> {
        let failed = |error: std::io::Error| unreadable(path, &error);
        if !path.try_exists().map_err(failed)? {
            return Ok(None);
        }

        // A downloaded project must not be able to take the user's other files with it.
        let real = fs::canonicalize(path).map_err(failed)?;
        if !real.starts_with(self.root) {
            return Err(unreadable(
                path,
                &"it links to a place outside the project's folder; copy it there",
            ));
        }
        Ok(Some(real))
    }

    /// Adds what containers mount, and what images are built from.
    fn add_content(&mut self, analysis: &Analysis) -> Result<(), ApiError> {
        let none = IgnoreRules::default();

        // Single files come first, so that a large directory does not push them out of the editable part.
        let mut whole = analysis.mounted.clone();
        for build in &analysis.builds {
            whole.extend(build.dockerfile.clone());
            whole.extend(ignore_files(build));
        }
        let (files, dirs): (Vec<_>, Vec<_>) = whole.iter().partition(|name| self.root.join(name).is_file());
        for name in files.into_iter().chain(dirs) {
            self.add_tree(name, &none)?;
        }

        for build in &analysis.builds {
            let mut ignore_files = ignore_files(build).map(|name| self.root.join(name));
            let text = ignore_files
                .find(|path| path.is_file())
                .map(|path| read_bounded(&path))
                .transpose()?;
            let rules = IgnoreRules::parse(&String::from_utf8_lossy(&text.unwrap_or_default()));
            self.add_tree(&build.context, &rules)?;
        }

        // A path that leads through a link has been read as a directory, which takes the link's place.
        let contexts = analysis.builds.iter().map(|build| &build.context);
        let named: Vec<_> = whole
            .iter()
            .chain(contexts)
            .chain(self.project.files.keys())
            .collect();
        self.archived.retain(|path, entry| {
            let is_replaced = entry.metadata.is_symlink() && named.iter().any(|named| is_within(named, path));
            !is_replaced && !self.project.files.contains_key(path)
        });
        Ok(())
    }

    /// Adds a file or a directory, if it exists: all of it as text, or else all of it to the archive.
    fn add_tree(&mut self, name: &str, ignored: &IgnoreRules) -> Result<(), ApiError> {
        if self.skipped.iter().any(|skipped| is_within(name, skipped)) {
            let mount_point = Attributes {
                mode: 0o755,
                uid: 0,
                gid: 0,
            };
            self.index.attributes.insert(format!("{name}/"), mount_point);
            return Ok(());
        }
        let Some(real) = self.resolve(&self.root.join(name))? else {
            return Ok(());
        };

        let entries = archive::scan(name, &real, ignored, &self.skipped)?;
        let Some((texts, bytes)) = self.read_texts(&entries)? else {
            self.index
                .archive
                .get_or_insert_default()
                .paths
                .insert(name.to_owned());
            self.archived.extend(entries);
            return archive::check_total(name, &self.archived);
        };

        self.bytes = bytes;
        self.project.files.extend(texts);
        for (path, entry) in entries {
            let slash = if entry.metadata.is_dir() { "/" } else { "" };
            self.index.attributes.insert(path + slash, entry.attributes());
        }
        Ok(())
    }

    /// Returns the new files and the project's size with them, if all of them are text and fit.
    fn read_texts(&self, entries: &Entries) -> Result<Option<(Texts, usize)>, ApiError> {
        let mut texts = Texts::new();
        let mut bytes = self.bytes;

        for (path, entry) in entries {
            if entry.metadata.is_symlink() || path.contains(char::is_control) {
                return Ok(None);
            }
            bytes += 2 * json_bytes(path) + INDEX_ENTRY_BYTES;

            if entry.metadata.is_file() && !self.project.files.contains_key(path) {
                let text = String::from_utf8(read_bounded(&entry.local)?).ok();
                let Some(text) = text.filter(|text| !text.contains('\0')) else {
                    return Ok(None);
                };
                bytes += json_bytes(&text);
                texts.insert(path.clone(), text);
            }
            if bytes > INLINE_BYTES_MAX {
                return Ok(None);
            }
        }
        Ok(Some((texts, bytes)))
    }

    fn finish(mut self, path: &Path) -> LocalProject {
        self.index.store(&mut self.project);

        let declared = ComposeInvocation::of(&self.project).name;
        LocalProject {
            app: NamedProject {
                name: declared.map_or_else(|| name_from_path(path), |name| instance_name(&name)),
                project: self.project,
            },
            archived: self.archived,
        }
    }
}

type Texts = BTreeMap<String, String>;

/// Returns the places of a build's ignore file, of which the first that exists applies.
fn ignore_files(build: &Build) -> impl Iterator<Item = String> + use<> {
    let own = build
        .dockerfile
        .as_ref()
        .map(|file| format!("{file}.dockerignore"));
    own.into_iter()
        .chain(project_path(&build.context, ".dockerignore"))
}

/// Reads a file, or enough of it to tell that no project has room for it.
fn read_bounded(path: &Path) -> Result<Vec<u8>, ApiError> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| {
        file.take(APP_PROJECT_BYTES_MAX as u64 + 1)
            .read_to_end(&mut bytes)
    });
    read.map_err(|error| unreadable(path, &error))?;
    Ok(bytes)
}

fn json_bytes(text: &str) -> usize {
    serde_json::Value::from(text).to_string().len()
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
