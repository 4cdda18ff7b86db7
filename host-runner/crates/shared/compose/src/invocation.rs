//! How Compose is invoked for a project: on which files, and under which name.
//!
//! The review and the agent both use this, so that what was reviewed is what runs.

use api::{ApiError, AppProject, ErrorCode};

use crate::folder_index::FolderIndex;
use crate::paths::{parent_dir, within_folder};
use crate::problem::{ComposeProblem, ComposeProblemKind as Kind};
use crate::variables::{UNKNOWN, Variables};
use crate::yaml;

/// Compose's name for a project that declares none.
pub const DEFAULT_PROJECT_NAME: &str = "app";
pub(crate) const ENV_FILE: &str = ".env";
pub(crate) const NAME_VARIABLE: &str = "COMPOSE_PROJECT_NAME";
const FILE_VARIABLE: &str = "COMPOSE_FILE";
/// A project has this file if the user has chosen its Compose file in spite of `COMPOSE_FILE`, as with Compose's `--file`.
/// Changing the variable instead would change `.env`, which a container may have mounted.
pub(crate) const CHOSEN_FILE_MARKER: &str = ".millpond-chosen-file";

/// The options of `docker compose` for a project.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ComposeInvocation {
    /// The name from `COMPOSE_PROJECT_NAME`, or else from `name:`.
    pub name: Option<String>,
    /// The Compose files. Later ones override earlier ones.
    pub files: Vec<String>,
    /// The files of variables. Later ones override earlier ones.
    pub env_files: Vec<String>,
    /// The entries of `COMPOSE_FILE` that cannot be used.
    pub(crate) problems: Vec<ComposeProblem>,
}

impl ComposeInvocation {
    /// Returns the options for a project. If `COMPOSE_FILE` names a file that it lacks, they have the standard
    /// files: version 0.3.0 stored and ran such projects, and a reinstall deploys them again.
    pub fn of(project: &AppProject) -> Self {
        let selected = selected_files(project);
        let problems: Vec<_> = selected
            .iter()
            .filter_map(|file| check_selected(project, file))
            .collect();
        let files = if selected.is_empty() || !problems.is_empty() {
            project.compose_files().into_iter().map(str::to_owned).collect()
        } else {
            selected
        };

        let mut env_files = env_files_for(&files);
        env_files.retain(|file| project.files.contains_key(file));

        Self {
            name: declared_name(project, &files, &env_files),
            files,
            env_files,
            problems,
        }
    }
}

/// Checks that a project can be written to a guest, and has all of its Compose files.
pub fn validate(project: &AppProject) -> Result<(), ApiError> {
    validate_shape(project)?;
    FolderIndex::validate(project)?;

    match selected_files(project)
        .iter()
        .find_map(|file| check_selected(project, file))
    {
        None => Ok(()),
        Some(problem) => Err(ApiError::new(
            ErrorCode::MalformedRequest,
            format!("{problem}. If it is there, upgrade the client, which has ignored {FILE_VARIABLE}"),
        )),
    }
}

/// Fails if the project is too large, or is no project at all.
pub(crate) fn validate_shape(project: &AppProject) -> Result<(), ApiError> {
    if selected_files(project).is_empty() {
        project.validate()
    } else {
        project.validate_content()
    }
}

/// Returns the entries of `COMPOSE_FILE`, if it applies. Those within the project's folder are normalized.
pub(crate) fn selected_files(project: &AppProject) -> Vec<String> {
    if project.files.contains_key(CHOSEN_FILE_MARKER) {
        return Vec::new();
    }

    let variables = load_variables(project, &[ENV_FILE.to_owned()]);
    let list = variables.get(FILE_VARIABLE).unwrap_or_default();
    let separator = match variables.get("COMPOSE_PATH_SEPARATOR") {
        Some(separator) if !separator.is_empty() => separator,
        // The default on Windows.
        _ if list.contains(';') => ";",
        _ => ":",
    };

    list.split(separator)
        .filter(|entry| !entry.is_empty())
        .map(|entry| within_folder("", entry).unwrap_or_else(|| entry.to_owned()))
        .collect()
}

/// Returns the directory of the first Compose file, at which the relative paths in all of them start.
pub(crate) fn base_dir(files: &[String]) -> &str {
    files.first().map_or("", |file| parent_dir(file))
}

/// Returns the places where Compose looks for variables.
pub(crate) fn env_files_for(files: &[String]) -> Vec<String> {
    match base_dir(files) {
        "" => vec![ENV_FILE.to_owned()],
        dir => vec![format!("{dir}/{ENV_FILE}"), ENV_FILE.to_owned()],
    }
}

fn check_selected(project: &AppProject, file: &str) -> Option<ComposeProblem> {
    let kind = match within_folder("", file) {
        None => Kind::OutsideFolder,
        Some(_) if project.files.contains_key(file) => return None,
        Some(_) => Kind::MissingFile,
    };

    let lines = project
        .files
        .get(ENV_FILE)
        .into_iter()
        .flat_map(|text| text.lines());
    let definition = (1..)
        .zip(lines)
        .find(|(_, line)| line.contains(FILE_VARIABLE) && !line.starts_with('#'));
    Some(ComposeProblem::new(
        ENV_FILE,
        definition.map_or(1, |(number, _)| number),
        kind,
        file,
    ))
}

fn load_variables<'a>(project: &'a AppProject, env_files: &[String]) -> Variables<'a> {
    let mut variables = Variables::new(&project.secrets);
    for text in env_files.iter().filter_map(|file| project.files.get(file)) {
        let _the_review_reports_it = variables.load(text);
    }
    variables
}

fn declared_name(project: &AppProject, files: &[String], env_files: &[String]) -> Option<String> {
    let mut variables = load_variables(project, env_files);
    if let Some(name) = variables.get(NAME_VARIABLE).and_then(normalize_name) {
        return Some(name);
    }

    let mut texts = files.iter().rev().filter_map(|file| project.files.get(file));
    texts.find_map(|text| {
        let documents = yaml::load(text, yaml::Origin::default(), &mut |text| {
            variables.interpolate(text)
        })
        .ok()?;
        documents
            .iter()
            .rev()
            .find_map(|root| normalize_name(root.text_of("name")))
    })
}

/// Reduces a name to the characters that Compose allows, as it does itself.
fn normalize_name(text: &str) -> Option<String> {
    let mut name = text.to_ascii_lowercase();
    name.retain(|next| next.is_ascii_alphanumeric() || matches!(next, '-' | '_'));
    let name = name.trim_start_matches(['-', '_']);
    (!name.is_empty() && !text.contains(UNKNOWN)).then(|| name.to_owned())
}
