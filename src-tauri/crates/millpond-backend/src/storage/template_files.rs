//! Exports and imports templates as JSON files, for sharing with other users or computers.
//!
//! Imported files are untrusted, so the user previews a template before it is saved.

use std::io;
use std::path::{Path, PathBuf};

use api::{ApiError, ErrorCode, InstanceSpec};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pool_ops::template_file::{FILE_BYTES_MAX, TemplateFile};
use tokio::fs::{File, OpenOptions};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::app::App;
use crate::cluster::scheduling;
use crate::contract::{SavedFile, Template, TextFile};
use crate::error::AppError;

/// Maximum number of title characters in a file name. At four bytes each, the name fits on any file system.
const SLUG_CHARS_MAX: usize = 40;
/// Highest number appended to make a file name unique.
const NAME_SUFFIX_MAX: u32 = 99;

/// Returns whether a spec has a command or user data. Either may contain a password, and unlike the value of a variable,
/// neither can be left out without changing what runs.
fn has_scripts(spec: &InstanceSpec) -> bool {
    let has_user_data = (spec.first_boot.as_ref()).is_some_and(|cloud_init| cloud_init.user_data.is_some());

    let mut commands = spec.container.iter().flat_map(|settings| {
        let health_check = settings.health_check.as_ref().map(|check| &check.command);
        [
            settings.entrypoint.as_ref(),
            settings.command.as_ref(),
            health_check,
        ]
    });
    has_user_data || commands.any(|command| command.is_some_and(|words| !words.is_empty()))
}

/// Returns one of the user's templates as a file.
pub(crate) async fn to_file(app: &App, id: &str, with_scripts: bool) -> Result<TextFile, AppError> {
    let templates = app.history().templates().await?;
    let found = templates.into_iter().find(|template| template.id == id);
    let (title, template) = found
        .and_then(|template| Some((template.title.clone()?, template)))
        .ok_or(AppError::InvalidText {
            field: "id",
            rule: "must be a custom template",
        })?;
    if !with_scripts && has_scripts(&template.spec) {
        let message = "the template has a command or user data, which may contain passwords; check them, then confirm the export";
        let refusal = ApiError::new(ErrorCode::WrongState, message).with("why", "has_scripts");
        return Err(AppError::Export(refusal));
    }

    let name = format!("{}.json", file_name(&title));
    let image_origin = app.pool().read(|view| {
        let mut images = view.hosts().flat_map(|host| &host.images);
        let with_origin = images.find(|image| image.name == template.spec.image && image.origin.is_some());
        with_origin.and_then(|image| image.origin.clone())
    });
    let text = serde_json::to_string_pretty(&TemplateFile::new(
        title,
        template.name_prefix,
        template.spec,
        image_origin,
    ))?;
    Ok(TextFile { name, text })
}

/// Writes that file to the export directory.
pub(crate) async fn export(app: &App, id: &str, with_scripts: bool) -> Result<SavedFile, AppError> {
    let TextFile { name, text } = to_file(app, id, with_scripts).await?;

    let dir = scheduling::export_dir(app);
    let path = write_new(&dir, name.trim_end_matches(".json"), &text)
        .await
        .map_err(|err| AppError::file("write", dir.join(&name), err))?;
    Ok(SavedFile {
        path: path.display().to_string(),
    })
}

/// Reads a template from a file. The result is not saved and has no id.
pub(crate) async fn read(path: &str) -> Result<Template, AppError> {
    let path = PathBuf::from(path);
    let result = read_limited(&path).await.and_then(parse);
    result.map_err(|err| AppError::file("read", path, err))
}

/// Like [`read`], for the contents of a file that a browser has opened.
pub(crate) fn parse_upload(name: &str, base64: &str) -> Result<Template, AppError> {
    let bytes = STANDARD.decode(base64).map_err(io::Error::other);
    bytes
        .and_then(parse)
        .map_err(|err| AppError::file("read", name, err))
}

fn parse(bytes: Vec<u8>) -> io::Result<Template> {
    let file = pool_ops::template_file::parse(bytes)?;
    Ok(Template {
        id: String::new(),
        title: Some(file.title),
        name_prefix: file.name_prefix,
        spec: file.spec,
        catalogue: None,
        image_origin: file.image_origin,
    })
}

fn file_name(title: &str) -> String {
    let lower = title.to_lowercase();
    let words = lower.split(|letter: char| !letter.is_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let slug: String = words.join("-").chars().take(SLUG_CHARS_MAX).collect();
    format!("millpond-template-{slug}")
}

/// Writes a new file, appending a number to the name if it is already taken.
async fn write_new(dir: &Path, name: &str, text: &str) -> io::Result<PathBuf> {
    let mut number = 1;
    loop {
        let path = dir.join(match number {
            1 => format!("{name}.json"),
            _ => format!("{name}-{number}.json"),
        });
        match OpenOptions::new().write(true).create_new(true).open(&path).await {
            Ok(mut file) => {
                file.write_all(text.as_bytes()).await?;
                file.flush().await?;
                return Ok(path);
            }
            Err(err) if err.kind() == io::ErrorKind::AlreadyExists && number < NAME_SUFFIX_MAX => number += 1,
            Err(err) => return Err(err),
        }
    }
}

async fn read_limited(path: &Path) -> io::Result<Vec<u8>> {
    // Reading from a FIFO would block.
    if !tokio::fs::metadata(path).await?.is_file() {
        return Err(invalid_data("not a regular file"));
    }
    let mut bytes = Vec::new();
    let file = File::open(path).await?;
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).await?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(invalid_data("not a template file: larger than 1 MiB"));
    }
    Ok(bytes)
}

fn invalid_data(cause: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_of_a_container_needs_consent() {
        let has = |container: serde_json::Value| {
            let mut spec = InstanceSpec::new("cache", "redis", 1, api::Mib(64));
            spec.container = Some(serde_json::from_value(container).expect("valid settings"));
            has_scripts(&spec)
        };
        let words = ["--requirepass", "secret"];

        assert!(!has(serde_json::json!({"environment": {"PASSWORD": "secret"}})));
        assert!(has(serde_json::json!({"command": words})));
        assert!(has(serde_json::json!({"entrypoint": words})));
        assert!(has(serde_json::json!({"health_check": {"command": words}})));
    }

    #[tokio::test]
    async fn export_names_file_after_title_without_overwriting() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let name = file_name(" Web/../server: \u{96ea} ");
        assert_eq!(name, "millpond-template-web-server-\u{96ea}");
        for (text, number) in [("first", ""), ("second", "-2")] {
            let path = write_new(dir.path(), &name, text).await.expect("a new file");
            assert_eq!(path, dir.path().join(format!("{name}{number}.json")));
            assert_eq!(std::fs::read_to_string(path).expect("the file"), text);
        }
        let dir_path = dir.path().to_str().expect("a path");
        assert!(read(dir_path).await.is_err(), "a directory is not a template");
    }
}
