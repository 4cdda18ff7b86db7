//! The JSON documents of an image: index, manifest and configuration, in the OCI and Docker formats.
//!
//! Source: the OCI image specification 1.1, and Moby's for `Healthcheck`.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use api_types::{ContainerHealthCheck, ContainerSettings};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use sha2::{Digest as _, Sha256};

use crate::error::printable;
use crate::{ContainerImageError, Result};

pub(crate) const DOCUMENT_BYTES_MAX: u64 = 4 << 20;
/// An archive has an index of its own around that of the image.
pub(crate) const INDEX_DEPTH_MAX: usize = 4;
const LAYERS_MAX: usize = 256;
const PLATFORM: &str = if cfg!(target_arch = "aarch64") {
    "linux/arm64"
} else {
    "linux/amd64"
};

/// A SHA-256 digest. Its hex form is safe as a file name.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Digest(String);

impl Digest {
    pub(crate) fn of(content: &[u8]) -> Self {
        Self::from(Sha256::new_with_prefix(content))
    }

    pub(crate) fn hex(&self) -> &str {
        &self.0
    }

    pub(crate) fn verify(&self, actual: &Self) -> Result<()> {
        if self != actual {
            return Err(ContainerImageError::DigestMismatch(self.to_string()));
        }
        Ok(())
    }
}

impl From<Sha256> for Digest {
    fn from(hasher: Sha256) -> Self {
        Self(hasher.finalize().iter().fold(String::new(), |mut hex, byte| {
            let _infallible = write!(hex, "{byte:02x}");
            hex
        }))
    }
}

impl TryFrom<String> for Digest {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let is_hex =
            |hex: &&str| hex.len() == 64 && hex.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        let hex = text.strip_prefix("sha256:").filter(is_hex);
        hex.map(|hex| Self(hex.to_owned()))
            .ok_or("a digest is not SHA-256")
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha256:{}", self.0)
    }
}

/// An image for this host's platform, whose layers are at hand.
#[derive(Debug)]
pub struct ResolvedImage<Location> {
    pub digest: Digest,
    pub settings: ContainerSettings,
    /// The lowest layer first, each with the digest of its uncompressed content.
    pub layers: Vec<(Location, Digest)>,
}

impl<Location> ResolvedImage<Location> {
    pub fn try_map_layers<T, E>(
        self,
        open: impl Fn(Location) -> Result<T, E>,
    ) -> Result<ResolvedImage<T>, E> {
        let layers = self
            .layers
            .into_iter()
            .map(|(location, digest)| Ok((open(location)?, digest)));
        Ok(ResolvedImage {
            digest: self.digest,
            settings: self.settings,
            layers: layers.collect::<Result<_, E>>()?,
        })
    }

    pub(crate) fn new(digest: Digest, configuration: &[u8], layers: Vec<Location>) -> Result<Self> {
        let Configuration {
            os,
            architecture,
            config,
            rootfs,
        } = parse(configuration)?;
        let platform = format!("{os}/{architecture}");
        if platform != PLATFORM {
            return Err(wrong_platform(&platform));
        }
        if layers.len() > LAYERS_MAX {
            return Err(ContainerImageError::TooLarge("256 layers"));
        }
        if layers.len() != rootfs.diff_ids.len() {
            return Err(ContainerImageError::malformed(
                "its manifest and its configuration list different layers",
            ));
        }
        let settings = ContainerSettings::from(config.unwrap_or_default());
        if !settings.fits_size_limit() {
            return Err(ContainerImageError::TooLarge(
                "32 KiB of variables, commands and volumes",
            ));
        }
        Ok(Self {
            digest,
            settings,
            layers: layers.into_iter().zip(rootfs.diff_ids).collect(),
        })
    }
}

pub(crate) fn parse<T: DeserializeOwned>(document: &[u8]) -> Result<T> {
    check_document_size(document.len() as u64)?;
    serde_json::from_slice(document).map_err(ContainerImageError::malformed)
}

pub(crate) fn check_document_size(bytes: u64) -> Result<()> {
    if bytes > DOCUMENT_BYTES_MAX {
        return Err(ContainerImageError::TooLarge(
            "4 MiB for a manifest or configuration",
        ));
    }
    Ok(())
}

fn wrong_platform(available: &str) -> ContainerImageError {
    ContainerImageError::WrongPlatform {
        needed: PLATFORM.to_owned(),
        available: printable(available),
    }
}

/// An image's manifest if it has `config`, and otherwise an index.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Manifest {
    pub config: Option<Descriptor>,
    pub layers: Vec<Descriptor>,
    pub manifests: Vec<Descriptor>,
}

impl Manifest {
    /// Returns the entry of an index for this host. Variants such as `v3` need a newer CPU than some hosts have.
    pub fn select_platform(&self) -> Result<&Digest> {
        if self.manifests.is_empty() {
            return Err(ContainerImageError::malformed(
                "its manifest has an obsolete or unknown format",
            ));
        }
        let name = |entry: &Descriptor| {
            entry
                .platform
                .as_ref()
                .map(|it| format!("{}/{}", it.os, it.architecture))
        };
        let fitting = self
            .manifests
            .iter()
            .filter(|entry| name(entry).is_none_or(|name| name == PLATFORM));
        let best = fitting.min_by_key(|entry| {
            (
                entry.platform.is_none(),
                entry.platform.as_ref().map(|it| &it.variant),
            )
        });
        best.map(|entry| &entry.digest).ok_or_else(|| {
            // Attestations have this platform.
            let names: Vec<_> = self
                .manifests
                .iter()
                .filter_map(name)
                .filter(|name| name != "unknown/unknown")
                .collect();
            wrong_platform(&names.join(", "))
        })
    }
}

#[derive(Debug, Deserialize)]
pub(crate) struct Descriptor {
    pub digest: Digest,
    pub size: u64,
    pub platform: Option<Platform>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Platform {
    os: String,
    architecture: String,
    variant: Option<String>,
}

#[derive(Deserialize)]
struct Configuration {
    os: String,
    architecture: String,
    config: Option<RunConfig>,
    rootfs: LayerDigests,
}

#[derive(Deserialize)]
struct LayerDigests {
    diff_ids: Vec<Digest>,
}

/// Docker writes `null` or an empty string for what is not set.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RunConfig {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    user: Option<String>,
    working_dir: Option<String>,
    stop_signal: Option<String>,
    volumes: Option<BTreeMap<String, Option<IgnoredAny>>>,
    healthcheck: Option<Healthcheck>,
}

impl From<RunConfig> for ContainerSettings {
    fn from(config: RunConfig) -> Self {
        let if_set = |text: Option<String>| text.filter(|text| !text.is_empty());
        let variables = config
            .env
            .iter()
            .flatten()
            .filter_map(|line| line.split_once('='));
        let volumes = config.volumes.into_iter().flatten();
        Self {
            entrypoint: config.entrypoint.filter(|words| *words != [""]),
            command: config.cmd,
            environment: variables
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
            user: if_set(config.user),
            directory: if_set(config.working_dir),
            stop_signal: if_set(config.stop_signal),
            health_check: config.healthcheck.and_then(Healthcheck::convert),
            volumes: volumes
                .map(|(path, _)| (format!("/{}", path.trim_matches('/')), 0))
                .collect(),
            ..Self::default()
        }
    }
}

/// Durations are in nanoseconds, and 0 selects the default.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Healthcheck {
    test: Option<Vec<String>>,
    interval: u64,
    timeout: u64,
    start_period: u64,
    retries: u64,
}

impl Healthcheck {
    fn convert(self) -> Option<ContainerHealthCheck> {
        let (kind, words) = self.test.as_ref()?.split_first()?;
        let command = match kind.as_str() {
            "CMD" => words.to_vec(),
            "CMD-SHELL" => [&["/bin/sh".to_owned(), "-c".to_owned()], words].concat(),
            _ => return None,
        };
        let or = |value: u64, default| {
            u32::try_from(value)
                .ok()
                .filter(|value| *value > 0)
                .unwrap_or(default)
        };
        let seconds = |nanoseconds: u64| nanoseconds.div_ceil(1_000_000_000);
        let default = ContainerHealthCheck::default();
        Some(ContainerHealthCheck {
            command,
            interval_s: or(seconds(self.interval), default.interval_s),
            timeout_s: or(seconds(self.timeout), default.timeout_s),
            start_period_s: or(seconds(self.start_period), default.start_period_s),
            retries: or(self.retries, default.retries),
        })
    }
}
