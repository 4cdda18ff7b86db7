//! Exports and imports templates as JSON files, for sharing with other users or computers.
//!
//! Imported files are untrusted, so the user previews a template before it is saved. A file refers to an
//! image, never to a path, and its login is discarded: instances get the keys of the user who creates them.

use std::io;
use std::path::{Path, PathBuf};

use api::{CloudInitSettings, ImageOrigin, InstanceSpec};
use serde::{Deserialize, Serialize};
use tokio::fs::{File, OpenOptions};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::app::App;
use crate::contract::{SavedFile, Template};
use crate::error::AppError;
use crate::instances::scheduling;

const FORMAT_VERSION: u32 = 3;
/// User data is at most 64 KiB, and JSON escaping can expand each byte to six.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// Maximum number of title characters in a file name. At four bytes each, the name fits on any file system.
const SLUG_CHARS_MAX: usize = 40;
/// Highest number appended to make a file name unique.
const NAME_SUFFIX_MAX: u32 = 99;

/// Contents of a template file. Version 2 adds the image's origin, and version 3 the hardware section and
/// other NICs than one on the pool network and one on the LAN.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct TemplateFile {
    millpond_template: u32,
    title: String,
    name_prefix: String,
    spec: InstanceSpec,
    /// Download source for hosts that do not have the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    image_origin: Option<ImageOrigin>,
}

/// The version field, which every format version has.
#[derive(Debug, Deserialize)]
struct VersionHeader {
    millpond_template: Option<u32>,
}

/// Writes one of the user's templates to a file in the export directory.
pub(crate) async fn export(app: &App, id: &str) -> Result<SavedFile, AppError> {
    let templates = app.history().templates().await?;
    let found = templates.into_iter().find(|template| template.id == id);
    let (title, template) = found
        .and_then(|template| Some((template.title.clone()?, template)))
        .ok_or(AppError::InvalidText {
            field: "id",
            rule: "must be a custom template",
        })?;
    let name = file_name(&title);
    let image_origin = app.pool().read(|view| {
        let mut images = view.hosts().flat_map(|host| &host.images);
        let with_origin = images.find(|image| image.name == template.spec.image && image.origin.is_some());
        with_origin.and_then(|image| image.origin.clone())
    });
    let text = serde_json::to_string_pretty(&TemplateFile {
        millpond_template: lowest_version(&template.spec, image_origin.as_ref()),
        image_origin,
        title,
        name_prefix: template.name_prefix,
        spec: template.spec,
    })?;
    let dir = scheduling::export_dir(app);
    let path = write_new(&dir, &name, &text)
        .await
        .map_err(|err| AppError::file("write", dir.join(format!("{name}.json")), err))?;
    Ok(SavedFile {
        path: path.display().to_string(),
    })
}

/// Returns the lowest format version that can hold a template, so that older releases can read what they
/// understand and refuse what they would misread.
fn lowest_version(spec: &InstanceSpec, image_origin: Option<&ImageOrigin>) -> u32 {
    if spec.needs_hardware_support() {
        3
    } else if image_origin.is_some() {
        2
    } else {
        1
    }
}

/// Reads a template from a file. The result is not saved and has no id.
pub(crate) async fn read(path: &str) -> Result<Template, AppError> {
    let path = PathBuf::from(path);
    let result = async { parse(read_limited(&path).await?) }.await;
    result.map_err(|err| AppError::file("read", path, err))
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

fn parse(bytes: Vec<u8>) -> io::Result<Template> {
    let text = input::text::decode(bytes).map_err(invalid_data)?;
    let header: VersionHeader = input::json::from_str(&text).map_err(invalid_data)?;
    match header.millpond_template {
        Some(1..=FORMAT_VERSION) => {}
        Some(_) => {
            return Err(invalid_data(
                "the template was written by a newer version of Millpond; install that version",
            ));
        }
        None => return Err(invalid_data("not a Millpond template file")),
    }
    let file: TemplateFile = input::json::from_str(&text).map_err(invalid_data)?;
    if let Some(origin) = &file.image_origin {
        // The host that downloads the image does the remaining validation.
        let is_digest = [64, 128].contains(&origin.digest.len());
        if !origin.address.starts_with("https://") || !is_digest {
            return Err(invalid_data(
                "the template's image origin must be an HTTPS address and a digest",
            ));
        }
    }
    let mut spec = file.spec;
    spec.name.clear();
    if let Some(hardware) = &mut spec.hardware {
        hardware.clear_identity();
    }
    spec.first_boot = spec.first_boot.map(|cloud_init| CloudInitSettings {
        user: String::new(),
        ssh_keys: Vec::new(),
        time_zone: None,
        user_data: cloud_init.user_data,
    });
    Ok(Template {
        id: String::new(),
        title: Some(file.title),
        name_prefix: file.name_prefix,
        spec,
        catalogue: None,
        image_origin: file.image_origin,
    })
}

fn invalid_data(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause)
}

#[cfg(test)]
mod tests {
    use api::Mib;

    use super::*;

    /// A version 1 file that tries to grant its author SSH access.
    const SAMPLE_FILE: &str = r##"{
  "millpond_template": 1,
  "title": "Web server",
  "name_prefix": "web",
  "spec": {
    "name": "web-1",
    "image": "debian-13",
    "vcpus": 2,
    "memory_mib": 1024,
    "disks": [{"size_mib": 10240}],
    "networks": [{}],
    "engine": "auto",
    "ports": [{"guest": 80, "host": null}],
    "first_boot": {"user": "eve", "ssh_keys": ["ssh-ed25519 AAAA eve@elsewhere"], "user_data": "#cloud-config\npackages: [nginx]\n"}
  }
}"##;

    fn parse_error(text: &str) -> String {
        parse(text.into()).expect_err(text).to_string()
    }

    #[test]
    fn version_1_file_is_imported_without_its_login() {
        let template = parse(SAMPLE_FILE.into()).expect("a template");
        assert_eq!(template.title.as_deref(), Some("Web server"));
        assert_eq!(
            (template.spec.image.as_str(), template.spec.memory_mib),
            ("debian-13", Mib(1024))
        );
        let cloud_init = template.spec.first_boot.as_ref().expect("cloud-init settings");
        assert_eq!(
            cloud_init.user_data.as_deref(),
            Some("#cloud-config\npackages: [nginx]\n")
        );
        assert!(
            template.spec.name.is_empty() && cloud_init.user.is_empty() && cloud_init.ssh_keys.is_empty()
        );
    }

    #[test]
    fn hardware_is_imported_without_its_identifiers() {
        let hardware = r#""hardware": {"tpm": true, "smbios_uuid": "0198c0de-0000-7000-8000-000000000001",
            "nics": [{"model": "e1000", "mac": "bc:24:11:a3:da:b1"}]}, "engine""#;
        let text = SAMPLE_FILE
            .replace("\"engine\"", hardware)
            .replace(": 1,\n", ": 3,\n");
        let spec = parse(text.into()).expect("a template").spec;
        let (hardware, nic) = (spec.hardware(), spec.hardware().nic(0));
        assert!(hardware.tpm && nic.model == Some(api::NicModel::E1000));
        assert_eq!((hardware.smbios_uuid, nic.mac), (None, None));
    }

    #[test]
    fn only_custom_hardware_or_nics_need_version_3() {
        let mut spec = parse(SAMPLE_FILE.into()).expect("a template").spec;
        assert_eq!(lowest_version(&spec, None), 1);
        spec.networks.resize(3, api::NetworkSpec::default());
        assert_eq!(lowest_version(&spec, None), 3);
        spec.networks.truncate(1);
        assert_eq!(lowest_version(&spec, None), 1);
        spec.hardware_mut().tpm = true;
        assert_eq!(lowest_version(&spec, None), 3);
    }

    #[test]
    fn image_origin_requires_https_address_and_digest() {
        let with_origin = |address: &str, digest: &str| {
            let origin =
                format!(r#""image_origin": {{"address": "{address}", "digest": "{digest}"}}, "title""#);
            SAMPLE_FILE
                .replace("\"title\"", &origin)
                .replace(": 1,\n", ": 2,\n")
        };
        let digest = "a".repeat(64);
        let template =
            parse(with_origin("https://example.org/shop.qcow2", &digest).into()).expect("a template");
        let origin = template.image_origin.expect("an origin");
        assert_eq!(
            (origin.address.as_str(), &origin.digest),
            ("https://example.org/shop.qcow2", &digest)
        );
        for (address, digest) in [
            ("file:///etc/shadow", digest.as_str()),
            ("/srv/shop.qcow2", &digest),
            ("https://example.org/x", ""),
        ] {
            assert!(
                parse_error(&with_origin(address, digest)).contains("HTTPS address"),
                "{address}"
            );
        }
    }

    #[test]
    fn import_accepts_bom_crlf_utf16_and_quoted_numbers() {
        let expected = parse(SAMPLE_FILE.into()).expect("a template");
        let with_bom = format!("\u{feff}{}", SAMPLE_FILE.replace('\n', "\r\n"));
        let utf16 = with_bom.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [
            with_bom.into_bytes(),
            utf16,
            SAMPLE_FILE.replace("1024,", "\"1024\",").into(),
        ] {
            assert_eq!(parse(saved).expect("a template"), expected);
        }
    }

    #[test]
    fn invalid_file_is_rejected_with_reason() {
        assert_eq!(parse_error(r#"{"machines": []}"#), "not a Millpond template file");
        assert!(
            parse_error(&SAMPLE_FILE.replace("_template\": 1", "_template\": 4"))
                .contains("a newer version of Millpond")
        );
        let wrong_type = parse_error(&SAMPLE_FILE.replace("\"vcpus\": 2", "\"vcpus\": \"many\""));
        assert!(wrong_type.contains("line 8"), "{wrong_type}");
        assert!(parse_error("PK\u{3}\u{4}").contains("ZIP"));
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
