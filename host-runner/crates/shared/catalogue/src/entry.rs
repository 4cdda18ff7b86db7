//! The catalogue and its entries, including those that a host's administrator adds.

use std::path::Path;

use api_types::{Architecture, CatalogueImage, Mib};
use serde::Deserialize;

use crate::built_in::built_in_entries;

/// An operating system image that can be downloaded.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CatalogueEntry {
    /// Image name on a host. Must be a host name label, such as `debian-13`.
    pub name: String,
    /// Display name.
    pub title: String,
    /// The distribution's documented default user, suggested for new instances.
    pub user: String,
    /// Minimum memory needed to boot.
    pub memory_min_mib: Mib,
    /// Suggested memory size.
    pub memory_mib: Mib,
    /// Suggested disk size. Must be at least the size of the image's disk.
    pub disk_mib: Mib,
    /// How to find the newest build.
    pub source: BuildSource,
}

/// How to find the newest build of an image. URLs must use HTTPS, because they supply the digest that the
/// image is verified against.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum BuildSource {
    /// Ubuntu's simplestreams: an index of product lists, each product with dated builds.
    SimpleStreams {
        /// URL of `streams/v1/index.json`.
        index: String,
        /// The product, such as `com.ubuntu.cloud:server:24.04:amd64`.
        product: String,
    },
    /// Debian's layout: `latest/NAME.json` names the newest build, which has its own directory.
    Debian {
        /// URL of the release's directory.
        folder: String,
        /// Base name of the image, such as `debian-13-genericcloud-amd64`.
        name: String,
    },
    /// Fedora's index of all releases.
    Fedora {
        /// URL of `releases.json`. A fragment such as `#aarch64` selects the architecture, which defaults to `x86_64`.
        index: String,
    },
    /// A directory of images and checksum files.
    Folder {
        /// URL of the directory.
        folder: String,
        /// Regular expression that matches the entire file name. Its capture groups form the version; the
        /// highest version wins.
        file: String,
        /// Name of the checksum file, in which `*` stands for the image's file name.
        digests: String,
    },
    /// A single image file.
    File {
        /// URL of the file.
        address: String,
        /// SHA-256 or SHA-512 of the file in hex, if known.
        #[serde(default)]
        digest: Option<String>,
    },
}

/// The images that a host can download.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Catalogue(Vec<CatalogueEntry>);

impl Default for Catalogue {
    /// Returns the built-in catalogue for this computer's architecture.
    fn default() -> Self {
        Self::built_in(Architecture::from_name(std::env::consts::ARCH))
    }
}

/// Contents of a host's custom catalogue file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CustomCatalogue {
    systems: Vec<CatalogueEntry>,
}

impl Catalogue {
    /// Returns the built-in catalogue. An image has the same name on every architecture.
    pub fn built_in(architecture: Architecture) -> Self {
        Self(built_in_entries(architecture))
    }

    /// Returns the built-in catalogue extended by the entries in `file`, which replace built-in entries of
    /// the same name. A missing file adds nothing.
    ///
    /// # Errors
    /// Returns a message if the file cannot be read or parsed.
    pub fn load(file: &Path) -> Result<Self, String> {
        let bytes = match std::fs::read(file) {
            Ok(bytes) => bytes,
            Err(err) if err.kind() == std::io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(err) => return Err(err.to_string()),
        };
        let text = input::text::decode(bytes).map_err(|error| error.to_string())?;
        Self::default().with_custom(&text)
    }

    fn with_custom(mut self, custom: &str) -> Result<Self, String> {
        let custom: CustomCatalogue = input::json::from_str(custom).map_err(|error| error.to_string())?;
        for entry in custom.systems {
            match self.0.iter_mut().find(|existing| existing.name == entry.name) {
                Some(existing) => *existing = entry,
                None => self.0.push(entry),
            }
        }
        Ok(self)
    }

    /// Returns all entries, in display order.
    pub fn entries(&self) -> &[CatalogueEntry] {
        &self.0
    }

    /// Returns the entry with this image name.
    pub fn entry(&self, name: &str) -> Option<&CatalogueEntry> {
        self.0.iter().find(|entry| entry.name == name)
    }

    /// Converts the entries to their API form.
    pub fn to_api(&self) -> Vec<CatalogueImage> {
        let to_image = |entry: &CatalogueEntry| CatalogueImage {
            name: entry.name.clone(),
            title: entry.title.clone(),
            user: entry.user.clone(),
            memory_min_mib: entry.memory_min_mib,
            memory_mib: entry.memory_mib,
            disk_mib: entry.disk_mib,
        };
        self.0.iter().map(to_image).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn custom_entries_extend_and_replace_built_in_ones() {
        let before = Catalogue::default().entries().len();
        let entry_json = |name: &str| {
            format!(
                r#"{{"name":"{name}","title":"Ours","user":"ada","memory_min_mib":512,"memory_mib":1024,"disk_mib":4096,
                "source":{{"kind":"file","address":"https://images.example/ours.qcow2"}}}}"#
            )
        };
        let custom = format!(
            r#"{{"systems":[{},{}]}}"#,
            entry_json("ours"),
            entry_json("debian-13")
        );
        let catalogue = Catalogue::default().with_custom(&custom).unwrap();
        assert_eq!(catalogue.entries().len(), before + 1);
        assert_eq!(catalogue.entry("debian-13").unwrap().title, "Ours");
        let error = Catalogue::default().with_custom(r#"{"systems":[{"name":"x"}]}"#);
        assert!(error.unwrap_err().contains("systems[0]"));
    }

    #[test]
    fn missing_file_yields_built_in_catalogue() {
        let missing = Path::new("/nowhere/catalogue.json");
        assert_eq!(Catalogue::load(missing).unwrap(), Catalogue::default());
    }
}
