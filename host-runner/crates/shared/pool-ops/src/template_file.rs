//! The JSON file in which a template is shared.
//!
//! A file is untrusted. It refers to an image, never to a path, and its login is discarded: instances get the keys of
//! the user who creates them.

use std::io;

use api::{CloudInitSettings, ImageOrigin, InstanceSpec};
use serde::{Deserialize, Serialize};

const FORMAT_VERSION: u32 = 5;
/// User data is at most 64 KiB, and JSON escaping can expand each byte to six.
pub const FILE_BYTES_MAX: u64 = 1 << 20;

/// Contents of a template file. Version 2 adds the image's origin, version 3 the hardware section and
/// other NICs than one on the pool network and one on the LAN, version 4 tags and a description, and version 5
/// container images and elastic sizing.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TemplateFile {
    millpond_template: u32,
    pub title: String,
    pub name_prefix: String,
    pub spec: InstanceSpec,
    /// Download source for hosts that do not have the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_origin: Option<ImageOrigin>,
}

/// The version field, which every format version has.
#[derive(Debug, Deserialize)]
struct VersionHeader {
    millpond_template: Option<u32>,
}

impl TemplateFile {
    pub fn new(
        title: String,
        name_prefix: String,
        mut spec: InstanceSpec,
        image_origin: Option<ImageOrigin>,
    ) -> Self {
        // Any variable may hold a password.
        spec.container
            .iter_mut()
            .flat_map(|settings| settings.environment.values_mut())
            .for_each(String::clear);
        Self {
            millpond_template: lowest_version(&spec, image_origin.as_ref()),
            title,
            name_prefix,
            spec,
            image_origin,
        }
    }
}

/// Returns the lowest format version that can hold a template, so that older releases can read what they
/// understand and refuse what they would misread.
fn lowest_version(spec: &InstanceSpec, image_origin: Option<&ImageOrigin>) -> u32 {
    if spec.is_container() || spec.hardware().has_elastic_settings() {
        5
    } else if spec.tags.is_some() || spec.description.is_some() {
        4
    } else if spec.needs_hardware_support() {
        3
    } else if image_origin.is_some() {
        2
    } else {
        1
    }
}

/// Reads a template, without what identifies its author or an instance.
pub fn parse(bytes: Vec<u8>) -> io::Result<TemplateFile> {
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
    spec.clear_identity();
    spec.first_boot = spec.first_boot.map(|cloud_init| CloudInitSettings {
        user: String::new(),
        ssh_keys: Vec::new(),
        time_zone: None,
        user_data: cloud_init.user_data,
    });
    Ok(TemplateFile { spec, ..file })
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
        assert_eq!(template.title, "Web server");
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
    fn file_has_the_lowest_version_that_holds_it() {
        let mut spec = parse(SAMPLE_FILE.into()).expect("a template").spec;
        assert_eq!(lowest_version(&spec, None), 1);
        spec.networks.resize(3, api::NetworkSpec::default());
        assert_eq!(lowest_version(&spec, None), 3);
        spec.networks.truncate(1);
        assert_eq!(lowest_version(&spec, None), 1);
        spec.hardware_mut().tpm = true;
        assert_eq!(lowest_version(&spec, None), 3);
        spec.set_tags(vec!["web".to_owned()]);
        assert_eq!(lowest_version(&spec, None), 4);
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
            parse_error(&SAMPLE_FILE.replace("_template\": 1", "_template\": 6"))
                .contains("a newer version of Millpond")
        );
        let wrong_type = parse_error(&SAMPLE_FILE.replace("\"vcpus\": 2", "\"vcpus\": \"many\""));
        assert!(wrong_type.contains("line 8"), "{wrong_type}");
        assert!(parse_error("PK\u{3}\u{4}").contains("ZIP"));
    }
}
