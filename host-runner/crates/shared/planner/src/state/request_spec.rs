//! Instance requirements resolved against a pool, in the form that filters and weighers read.

use uuid::Uuid;

use super::symbols::{Groups, HardwareClasses, Images, Sites, Storages, Symbol, Tags};
use super::{HostIndex, Pool};
use crate::HypervisorKind;
use crate::inventory::{
    Affinity, AffinityKind, AffinityTarget, DeviceRequirement, HostFeature, Mobility, Requirements,
};

/// An instance's [`Requirements`] with names interned and host IDs resolved to indices.
#[derive(Debug, Clone, PartialEq)]
pub struct RequestSpec {
    /// Number of vCPUs.
    pub vcpus: u32,
    /// Guest memory, in MiB.
    pub memory_mib: u64,
    /// Required disks.
    pub disks: Box<[ResolvedDisk]>,
    /// Required image.
    pub image: Option<Symbol<Images>>,
    /// Required hypervisor.
    pub engine: Option<HypervisorKind>,
    /// Required hardware class.
    pub hardware: Option<Symbol<HardwareClasses>>,
    /// Required host features.
    pub features: Box<[HostFeature]>,
    /// Required devices.
    pub devices: Box<[DeviceRequirement]>,
    /// Group that the instance belongs to.
    pub group: Option<Symbol<Groups>>,
    /// Affinity and anti-affinity rules.
    pub affinities: Box<[ResolvedAffinity]>,
    /// Preferred host, if it is in this pool.
    pub hint: Option<HostIndex>,
    /// Host that the instance is pinned to.
    pub pin: Option<Pin>,
    /// Scheduling priority; higher values are placed first.
    pub priority: i32,
    /// How the instance may be migrated.
    pub mobility: Mobility,
    /// Whether it need not restart if its host fails.
    pub is_disposable: bool,
}

/// A disk requirement with its storage pool name interned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResolvedDisk {
    /// Disk size, in MiB.
    pub size_mib: u64,
    /// Required storage pool.
    pub storage: Option<Symbol<Storages>>,
    /// Whether another storage pool may be used if the host lacks the required one.
    pub may_leave: bool,
}

/// A pin to one host. If that host is not in the pool, every host is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pin {
    /// Host ID.
    pub id: Uuid,
    /// The host's index, if it is in this pool.
    pub machine: Option<HostIndex>,
}

/// An affinity or anti-affinity rule with its target interned.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ResolvedAffinity {
    /// Affinity or anti-affinity.
    pub kind: AffinityKind,
    /// What the rule refers to.
    pub target: ResolvedTarget,
    /// Whether a violation rejects the host.
    pub hard: bool,
}

/// The interned target of an affinity or anti-affinity rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ResolvedTarget {
    /// An instance, which need not be in this pool yet.
    Instance(Uuid),
    /// An instance group.
    Group(Symbol<Groups>),
    /// A host tag.
    Tag(Symbol<Tags>),
    /// A site.
    Site(Symbol<Sites>),
}

impl RequestSpec {
    /// Returns the hard affinity and anti-affinity rules.
    pub fn hard_affinities(&self) -> impl Iterator<Item = &ResolvedAffinity> {
        self.affinities.iter().filter(|affinity| affinity.hard)
    }

    /// Returns the total size of all disks, in MiB.
    pub fn disk_mib(&self) -> u64 {
        self.disks.iter().map(|disk| disk.size_mib).sum()
    }
}

impl Pool {
    /// Resolves requirements against this pool, interning any new names.
    pub fn resolve(&mut self, needs: &Requirements) -> RequestSpec {
        let symbols = &mut self.symbols;
        let affinities: Box<[ResolvedAffinity]> = needs
            .affinities
            .iter()
            .filter_map(|affinity| resolve_affinity(symbols, affinity))
            .collect();
        // Never migrate an instance whose rules this version does not understand.
        let is_understood = affinities.len() == needs.affinities.len() && needs.mobility != Mobility::Unknown;
        RequestSpec {
            vcpus: needs.vcpus,
            memory_mib: u64::from(needs.memory_mib.0),
            disks: needs
                .disks
                .iter()
                .map(|disk| ResolvedDisk {
                    size_mib: u64::from(disk.size_mib.0),
                    storage: disk
                        .storage
                        .as_deref()
                        .map(|label| symbols.storages.intern(label)),
                    may_leave: disk.may_leave,
                })
                .collect(),
            image: needs.image.as_deref().map(|label| symbols.images.intern(label)),
            engine: needs.engine,
            hardware: needs
                .hardware
                .as_deref()
                .map(|label| symbols.hardware.intern(label)),
            features: needs.features.as_slice().into(),
            devices: needs.devices.as_slice().into(),
            group: needs.group.as_deref().map(|label| symbols.groups.intern(label)),
            affinities,
            hint: needs.hint.and_then(|id| self.host_indices.get(&id).copied()),
            pin: needs.pin.map(|id| Pin {
                id,
                machine: self.host_indices.get(&id).copied(),
            }),
            priority: needs.priority,
            is_disposable: needs.is_disposable,
            mobility: if is_understood {
                needs.mobility
            } else {
                Mobility::Fixed
            },
        }
    }
}

/// Returns `None` for a target added in a later version.
fn resolve_affinity(symbols: &mut super::SymbolTables, affinity: &Affinity) -> Option<ResolvedAffinity> {
    let target = match &affinity.target {
        AffinityTarget::Instance { id } => ResolvedTarget::Instance(*id),
        AffinityTarget::Group { name } => ResolvedTarget::Group(symbols.groups.intern(name)),
        AffinityTarget::Tag { name } => ResolvedTarget::Tag(symbols.tags.intern(name)),
        AffinityTarget::Site { name } => ResolvedTarget::Site(symbols.sites.intern(name)),
        AffinityTarget::Unknown => return None,
    };
    Some(ResolvedAffinity {
        kind: affinity.kind,
        target,
        hard: affinity.hard,
    })
}
