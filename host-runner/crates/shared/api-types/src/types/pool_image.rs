//! The images of the whole pool, and how hosts copy them from each other.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{Architecture, Image, ImageOrigin, Mib};

/// Prefix of the pool records that hold the settings of container registries.
pub const REGISTRY_RECORDS: &str = "registries/";
/// Key of the pool record that holds the proxy.
pub const PROXY_RECORD: &str = "proxy";

/// An image on another host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct PeerImage {
    /// The image.
    pub image: Image,
    /// How much a copy transfers. Empty regions of a disk do not count.
    pub copy_mib: Mib,
}

/// One version of an image, and the hosts that list it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct PoolImage {
    /// The image.
    pub image: Image,
    /// The architecture of its hosts. Each has its own image of a name.
    pub architecture: Architecture,
    /// IDs of the hosts, including those that are down.
    pub hosts: Vec<Uuid>,
    /// Whether a host that lacks the image gets this version.
    pub is_current: bool,
    /// Whether a host could download or build it again. Other images are kept on two hosts.
    pub is_reproducible: bool,
    /// Whether owners, and tokens that are restricted to groups, may use it. Absent from an agent up to release 0.4.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub is_shared: Option<bool>,
}

/// The HTTP proxy through which the pool's hosts and apps download images.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct ProxySettings {
    /// Such as `http://proxy.example:3128`, without a login.
    pub url: String,
    /// User to log in as.
    pub user: Option<String>,
    /// The user's password. Responses omit it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub password: Option<String>,
    /// Domains, addresses and networks to reach directly, besides private addresses.
    pub exceptions: Vec<String>,
}

impl std::fmt::Debug for ProxySettings {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("ProxySettings")
            .field("url", &self.url)
            .finish_non_exhaustive()
    }
}

/// What a peer needs to copy one version of an image.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageVersion {
    /// The manifest, as JSON.
    pub manifest: String,
    /// The bytes of data in each of its files, in the manifest's order.
    pub data_bytes: Vec<u64>,
    /// Where it was downloaded from.
    pub origin: Option<ImageOrigin>,
}

/// A host's part in fetching an image from outside the pool, which only one host does at a time.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OriginFetch {
    /// Fingerprint of the request. Only equal requests share a download.
    pub source: String,
    /// How far the host is.
    pub stage: OriginFetchStage,
}

/// See [`OriginFetch`].
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum OriginFetchStage {
    /// It will fetch unless it finds that another host does.
    Claimed,
    /// It is fetching.
    Running,
    /// It has the image.
    Finished {
        /// The version.
        digest: String,
        /// Since when.
        age_ms: u64,
    },
    /// A stage added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Size limit of one chunk of an image's file, without its framing.
#[doc(hidden)]
pub const IMAGE_CHUNK_BYTES: usize = 4 << 20;
