//! Picks the newest cloud image from Fedora's `releases.json`.

use serde::Deserialize;
use url::Url;

use crate::image_build::{file_name, version_key};
use crate::{Build, Digest};

/// One downloadable file. Some entries have no checksum.
#[derive(Debug, Deserialize)]
pub(crate) struct Entry {
    version: String,
    #[serde(default)]
    arch: String,
    #[serde(default)]
    subvariant: String,
    #[serde(default)]
    link: String,
    #[serde(default)]
    sha256: Option<String>,
}

impl Entry {
    /// Returns the release number, or `None` for a prerelease such as `45 Beta`.
    fn release(&self) -> Option<u32> {
        self.version.parse().ok()
    }

    /// The position of the architecture in the file name varies between releases, so only the extension is matched.
    fn is_cloud_image(&self) -> bool {
        self.subvariant == "Cloud_Base"
            && self.link.rsplit('.').next() == Some("qcow2")
            && !self.link.contains("UKI")
    }

    /// Returns the release and compose, such as `44-1.7`.
    fn build_version(&self) -> String {
        let name = self.link.rsplit('/').next().unwrap_or_default();
        let name = name.trim_end_matches(".qcow2").replace(&self.arch, "");
        let version = name.trim_matches(|character: char| !character.is_ascii_digit());
        if version.is_empty() {
            &self.version
        } else {
            version
        }
        .to_owned()
    }
}

/// Returns the cloud image of the newest release.
///
/// The release is determined from all entries before an image is looked for. If Fedora renames its images again, the result is an error
/// rather than an older release that still matches.
pub(crate) fn newest_build(entries: &[Entry], arch: &str) -> Result<Build, String> {
    let release = entries.iter().filter_map(Entry::release).max();
    let release = release.ok_or("the index lists no release")?;
    let image = entries
        .iter()
        .filter(|entry| entry.release() == Some(release) && entry.arch == arch && entry.is_cloud_image())
        .max_by_key(|entry| version_key(&entry.build_version()))
        .ok_or_else(|| format!("Fedora {release} has no Cloud_Base qcow2 image for {arch}"))?;
    let address = Url::parse(&image.link).map_err(|err| err.to_string())?;
    let digest = image.sha256.as_deref().unwrap_or_default().parse::<Digest>();
    let digest = digest.map_err(|_| format!("{} has no valid checksum", file_name(&address)))?;
    Ok(Build {
        version: image.build_version(),
        digest: Some(digest),
        address,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ARCH: &str = "x86_64";

    fn entry(version: &str, subvariant: &str, file: &str) -> Entry {
        Entry {
            version: version.to_owned(),
            arch: ARCH.to_owned(),
            subvariant: subvariant.to_owned(),
            link: format!("https://mirror.example/{file}"),
            sha256: Some("a".repeat(64)),
        }
    }

    fn fedora_39() -> Entry {
        entry("39", "Cloud_Base", "Fedora-Cloud-Base-39-1.5.x86_64.qcow2")
    }

    #[test]
    fn every_naming_scheme_is_recognized() {
        let mut entries = vec![fedora_39()];
        assert_eq!(newest_build(&entries, ARCH).unwrap().version, "39-1.5");
        entries.extend([
            entry(
                "40",
                "Cloud_Base",
                "Fedora-Cloud-Base-Generic.x86_64-40-1.14.qcow2",
            ),
            entry("40", "Cloud_Base", "Fedora-Cloud-Base-GCE.x86_64-40-1.14.tar.gz"),
            entry(
                "40",
                "Cloud_Base_UKI",
                "Fedora-Cloud-Base-UEFI-UKI.x86_64-40-1.14.qcow2",
            ),
            entry(
                "41 Beta",
                "Cloud_Base",
                "Fedora-Cloud-Base-Generic-41_Beta-1.2.x86_64.qcow2",
            ),
        ]);
        let build = newest_build(&entries, ARCH).unwrap();
        assert_eq!(build.version, "40-1.14");
        assert_eq!(
            file_name(&build.address),
            "Fedora-Cloud-Base-Generic.x86_64-40-1.14.qcow2"
        );
    }

    #[test]
    fn unrecognized_newest_release_is_an_error() {
        let entries = [
            fedora_39(),
            entry("40", "Cloud_Generic", "Fedora-Cloud-40-1.1.x86_64.qcow2"),
        ];
        assert!(
            newest_build(&entries, ARCH)
                .unwrap_err()
                .contains("Fedora 40 has no")
        );
    }
}
