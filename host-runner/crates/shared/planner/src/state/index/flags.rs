//! Bit set of host properties, used to prune the host tree.

use crate::HypervisorKind;
use crate::ImageState;
use crate::inventory::{AffinityKind, HostState};
use crate::state::symbols::{HardwareClasses, Images, Sites, Symbol, Tags};
use crate::state::{HostEntry, RequestSpec, ResolvedTarget};

/// A host's state and properties as a bit set. As in a Bloom filter, several names share a bit: a clear bit
/// proves absence, and a set bit only indicates possible presence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct HostFlags(u128);

impl HostFlags {
    /// The host is ready.
    pub const READY: Self = Self(1);
    /// The host is suspended.
    pub const ASLEEP: Self = Self(1 << 1);
    /// The host has at least one instance.
    pub const OCCUPIED: Self = Self(1 << 2);

    /// The host is not portable.
    pub const STATIONARY: Self = Self(1 << 3);

    const HYPERVISORS_OFFSET: u32 = 8;
    const HARDWARE_OFFSET: u32 = 16;
    const SITES_OFFSET: u32 = 32;
    const TAGS_OFFSET: u32 = 64;
    const IMAGES_OFFSET: u32 = 96;

    /// Computes a host's flags.
    pub fn of(entry: &HostEntry) -> Self {
        let mut flags = match entry.state {
            HostState::Ready => Self::READY,
            HostState::Asleep => Self::ASLEEP,
            HostState::Draining | HostState::Unreachable => Self::default(),
        };
        if !entry.instances.is_empty() {
            flags = flags.with(Self::OCCUPIED);
        }
        if !entry.is_portable {
            flags = flags.with(Self::STATIONARY);
        }
        let hypervisors = entry
            .engines
            .iter()
            .map(|hypervisor| Self::hypervisor(*hypervisor));
        let images = entry
            .images
            .iter()
            .filter(|(_, state)| *state == ImageState::Ready);
        hypervisors
            .chain(entry.hardware.map(Self::hardware))
            .chain(entry.site.map(Self::site))
            .chain(entry.tags.iter().map(|tag| Self::tag(*tag)))
            .chain(images.map(|(name, _)| Self::image(*name)))
            .fold(flags, Self::with)
    }

    /// Returns the flags that a host must have to run the instance.
    pub fn needed_by(spec: &RequestSpec) -> Self {
        let affinities =
            spec.hard_affinities()
                .filter_map(|affinity| match (affinity.kind, affinity.target) {
                    (AffinityKind::Together, ResolvedTarget::Tag(tag)) => Some(Self::tag(tag)),
                    (AffinityKind::Together, ResolvedTarget::Site(site)) => Some(Self::site(site)),
                    (AffinityKind::Together | AffinityKind::Apart, _) => None,
                });
        affinities
            .chain(spec.engine.map(Self::hypervisor))
            .chain(spec.hardware.map(Self::hardware))
            .chain(spec.image.map(Self::image))
            .fold(Self::default(), Self::with)
    }

    /// Returns only the ready and suspended flags.
    #[must_use]
    pub fn of_state(self) -> Self {
        Self(self.0 & (Self::READY.0 | Self::ASLEEP.0))
    }

    /// Returns the union of both sets.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns these flags with those of `other` cleared.
    #[must_use]
    pub fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// Returns whether all flags in `other` are set.
    pub fn has(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// Returns the flag for a site.
    pub fn site(site: Symbol<Sites>) -> Self {
        Self(1 << (Self::SITES_OFFSET + site.bucket(32)))
    }

    /// Returns the flag for a tag.
    pub fn tag(tag: Symbol<Tags>) -> Self {
        Self(1 << (Self::TAGS_OFFSET + tag.bucket(32)))
    }

    fn hypervisor(hypervisor: HypervisorKind) -> Self {
        match hypervisor {
            HypervisorKind::Qemu => Self(1 << Self::HYPERVISORS_OFFSET),
            HypervisorKind::Microvm => Self(1 << (Self::HYPERVISORS_OFFSET + 1)),
            // No request can require an unknown hypervisor.
            HypervisorKind::Unknown => Self(0),
        }
    }

    fn hardware(class: Symbol<HardwareClasses>) -> Self {
        Self(1 << (Self::HARDWARE_OFFSET + class.bucket(16)))
    }

    fn image(image: Symbol<Images>) -> Self {
        Self(1 << (Self::IMAGES_OFFSET + image.bucket(32)))
    }
}
