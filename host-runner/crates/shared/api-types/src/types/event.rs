//! A host's event stream, and the state snapshot from which a client follows it.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::{PartialSchema, ToSchema, openapi};
use uuid::Uuid;

use super::{
    CatalogueImage, HostInfo, HostUsage, Image, ImageDownload, Instance, InstanceUsage, PlanExecution,
    PowerAction, Task,
};

/// A position in a host's event stream.
///
/// Serialized as `EPOCH-SEQUENCE`, both decimal. It is the `id` of a server-sent event; pass it as
/// `Last-Event-ID` to resume after that event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, TS)]
#[ts(type = "string")]
pub struct EventCursor {
    /// Random number chosen when the agent starts. A cursor from another epoch cannot be resumed.
    pub epoch: u64,
    /// Sequence number of the last event seen; 0 before the first.
    pub sequence: u64,
}

impl fmt::Display for EventCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.epoch, self.sequence)
    }
}

/// The string is not of the form `EPOCH-SEQUENCE`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid event ID: expected two decimal numbers separated by a hyphen")]
pub struct ParseCursorError;

impl FromStr for EventCursor {
    type Err = ParseCursorError;

    fn from_str(text: &str) -> Result<Self, ParseCursorError> {
        let (epoch, sequence) = text.split_once('-').ok_or(ParseCursorError)?;
        let number = |digits: &str| {
            if digits.bytes().all(|byte| byte.is_ascii_digit()) {
                digits.parse::<u64>().map_err(|_| ParseCursorError)
            } else {
                Err(ParseCursorError)
            }
        };
        Ok(Self {
            epoch: number(epoch)?,
            sequence: number(sequence)?,
        })
    }
}

impl Serialize for EventCursor {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for EventCursor {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

impl PartialSchema for EventCursor {
    fn schema() -> openapi::RefOr<openapi::schema::Schema> {
        openapi::ObjectBuilder::new()
            .schema_type(openapi::schema::Type::String)
            .pattern(Some("^[0-9]+-[0-9]+$"))
            .into()
    }
}

impl ToSchema for EventCursor {}

/// An event on a host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum EventBody {
    /// An instance was created, or changed in anything other than its usage.
    InstanceChanged {
        /// The instance's current state.
        instance: Instance,
    },
    /// An instance was removed from this host.
    InstanceDeleted {
        /// Instance ID.
        id: Uuid,
    },
    /// A resource usage sample of the host and its running instances.
    UsageSampled {
        /// Usage of the host.
        host: HostUsage,
        /// Pairs of instance ID and usage, for the running instances that were sampled.
        instances: Vec<(Uuid, InstanceUsage)>,
    },
    /// The host's properties changed, such as its name, memory, capabilities or draining state.
    HostChanged {
        /// The host's current properties.
        host: HostInfo,
    },
    /// A power action was requested, so the host is expected to become unreachable.
    HostSwitching {
        /// The pending action, or `null` if the host refused it and stays up.
        action: Option<PowerAction>,
    },
    /// The list of images changed.
    ImagesChanged {
        /// All current images.
        images: Vec<Image>,
    },
    /// The images that the host would copy from its peers changed.
    PeerImagesChanged {
        /// All of them.
        images: Vec<super::PeerImage>,
    },
    /// An image download started, progressed or finished.
    DownloadsChanged {
        /// All current downloads.
        downloads: Vec<ImageDownload>,
    },
    /// A plan execution started, progressed or finished.
    PlansChanged {
        /// All current plan executions.
        plans: Vec<PlanExecution>,
    },
    /// A task started, progressed, finished or was dismissed.
    TaskChanged {
        /// The task's current state.
        task: Task,
    },
    /// An event kind added in a newer version.
    #[serde(other)]
    Unknown,
}

/// An event and its position in the stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema, TS)]
pub struct Event {
    /// Position in the stream.
    pub cursor: EventCursor,
    /// The event.
    pub body: EventBody,
}

/// The complete state of a host at one point in time, with the cursor from which to follow its events.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = Snapshot)]
pub struct HostSnapshot {
    /// Host properties.
    pub host: HostInfo,
    /// Resource usage.
    pub usage: HostUsage,
    /// Images on the host.
    pub images: Vec<Image>,
    /// Images that the host can download on demand.
    #[serde(default)]
    pub catalogue: Vec<CatalogueImage>,
    /// Names of the images that the host can build on demand.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub makes: Vec<String>,
    /// Images that the host copies from another when an instance needs them, because it lacks them or has a replaced
    /// version.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub peer_images: Vec<super::PeerImage>,
    /// Image downloads.
    #[serde(default)]
    pub downloads: Vec<ImageDownload>,
    /// Running and recently finished plan executions on this host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub plans: Vec<PlanExecution>,
    /// Instances on the host.
    pub instances: Vec<Instance>,
    /// Cursor after which to read events.
    pub cursor: EventCursor,
}

impl HostSnapshot {
    /// Returns the version of an image that a new instance on this host would get, if a host of the pool has it.
    pub fn find_image(&self, name: &str) -> Option<&Image> {
        // A peer's version is listed only if the host has none, or one that has been replaced.
        let on_peers = self.peer_images.iter().map(|peer| &peer.image);
        on_peers.chain(&self.images).find(|image| image.name == name)
    }
}
