//! Start checks: decides whether an instance may start on this host now. The same checks apply to API
//! requests, to autostart after a reboot and to every other start.
//!
//! [`check_can_start`] is pure and runs under the registry lock, so checking and allocating are one atomic
//! step. Everything else that it depends on is gathered beforehand into [`AdmissionInputs`].

mod devices;
mod image_binding;
mod occupancy;
mod storage_choice;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use api::planner_input::DEFAULT_STORAGE;
use api::{CatalogueImage, HostInfo, HypervisorKind, HypervisorRequest, Image, InstanceSpec, Mib, Storage};
use planner::Refusal;
use uuid::Uuid;

use crate::compute::admission::{self, Capacity, MemoryLimits, MemoryShortfall, StorageObstacle};
use crate::compute::disk_move_error::DiskMoveError;
use crate::compute::error::InstanceError;
use crate::compute::neighbour_memory::NeighbourMemory;
use crate::host::{HostInfoCache, with_current_passthrough};
use crate::hypervisor::instance_dir::{DiskSpace, InstanceFiles, NewDiskSource, NewDisks};
use crate::hypervisor::passthrough::HostDevices;
use crate::hypervisor::{HypervisorError, Hypervisors};
use crate::images::downloads::DownloadManager;
use crate::images::{BootFiles, BootMethod, ImageError, ImageRef, ImageStore};
use crate::state::db::InstanceRecord;
use crate::state::port_forwards::Transport;
use crate::state::registry::{InstanceRecords, InstanceRegistry};
use crate::state::validation;
use crate::storage::pools::{StorageError, StorageStatus};

pub use self::image_binding::bind;
pub(crate) use self::image_binding::binding_to;
pub(crate) use self::occupancy::Measurement;
pub use self::occupancy::OccupancyReadings;

use self::occupancy::DiskOwner;

/// Gathers the inputs for admission decisions and allocates resources to starting instances.
#[derive(Debug)]
pub struct AdmissionController {
    pub registry: Arc<InstanceRegistry>,
    pub hypervisors: Arc<Hypervisors>,
    pub images: Arc<ImageStore>,
    pub downloads: Arc<DownloadManager>,
    pub facts: Arc<HostInfoCache>,
    pub files: InstanceFiles,
    /// Limit on the disk space allocated to instances, or `None` for no limit.
    pub allocatable_disk: Option<Mib>,
    pub neighbours: NeighbourMemory,
    pub occupancy: Arc<OccupancyReadings>,
}

/// Everything that an admission decision for one instance depends on, except the instance records.
#[derive(Debug)]
pub struct AdmissionInputs {
    facts: Arc<HostInfo>,
    images: Vec<Image>,
    /// Names of the images that the host can download or build on demand.
    downloadable_images: Vec<String>,
    usage: ResourceUsage,
    /// The image's boot files, or `None` if the image is unusable. Admission then gives the same refusal as
    /// the planner.
    pub boot: Option<BootFiles>,
    /// The source images of individual disks, by disk index. Set only for disks that are about to be created.
    pub disk_images: BTreeMap<usize, PathBuf>,
    /// Set if the image still has to be downloaded or copied.
    pending_image: Option<PendingImage>,
    /// Whether the source image of an individual disk still has to be copied.
    awaits_disk_image: bool,
    unavailable_hypervisor: Option<UnavailableHypervisor>,
    /// Whether the instance's disks are already written and need no further space.
    disks_are_written: bool,
}

/// What is known of an image before it arrives.
#[derive(Debug, Clone, Copy)]
struct PendingImage {
    memory_min: Mib,
    /// Zero if it needs no disk.
    disk_min: Mib,
    has_kernel: bool,
}

impl From<&CatalogueImage> for PendingImage {
    fn from(image: &CatalogueImage) -> Self {
        Self {
            memory_min: image.memory_min_mib,
            // The size of its disk is unknown until it has been downloaded.
            disk_min: Mib(1),
            has_kernel: false,
        }
    }
}

impl From<&Image> for PendingImage {
    fn from(image: &Image) -> Self {
        Self {
            memory_min: image.memory_min_mib,
            disk_min: image.disk_min_mib,
            has_kernel: image.has_kernel,
        }
    }
}

/// Measured disk space, and the resources reserved for quarantined database rows.
#[derive(Debug, Clone)]
struct ResourceUsage {
    disk: DiskSpace,
    /// The additional storage pools.
    storage_pools: Vec<StorageStatus>,
    /// The memory that other programs use.
    neighbour_memory: Mib,
    quarantined_memory: Mib,
    quarantined_disk: Mib,
}

/// A cloneable form of [`HypervisorError::Unavailable`]: why the required hypervisor cannot run the instance
/// on this host.
#[derive(Debug, Clone)]
struct UnavailableHypervisor {
    hypervisor: HypervisorKind,
    reason: String,
    remedy: String,
}

impl From<&UnavailableHypervisor> for InstanceError {
    fn from(unavailable: &UnavailableHypervisor) -> Self {
        let UnavailableHypervisor {
            hypervisor,
            reason,
            remedy,
        } = unavailable.clone();
        HypervisorError::Unavailable {
            hypervisor,
            reason,
            remedy,
        }
        .into()
    }
}

impl AdmissionController {
    /// Gathers the admission inputs for a new instance, which gets the current version of its image.
    pub async fn inputs_for_new(&self, spec: &InstanceSpec) -> Result<AdmissionInputs, InstanceError> {
        self.inputs_with_image(spec, ImageRef::from(&spec.image)).await
    }

    /// Gathers the admission inputs for an existing instance, with the image version that it is bound to.
    pub async fn inputs_for_record(&self, record: &InstanceRecord) -> Result<AdmissionInputs, InstanceError> {
        self.inputs_with_image(&record.spec, self.image_of(record).await)
            .await
    }

    /// Like [`inputs_for_record`](Self::inputs_for_record), for a start, which needs no disk space and creates no disk.
    pub async fn inputs_for_start(&self, record: &InstanceRecord) -> Result<AdmissionInputs, InstanceError> {
        let image = self.image_of(record).await.for_start();
        // The instance's disks are allocated already.
        self.gather_inputs(&record.spec, image, Measurement::UntilFree(Mib::ZERO))
            .await
    }

    /// Gathers the admission inputs for a spec with a given image version.
    pub async fn inputs_with_image(
        &self,
        spec: &InstanceSpec,
        image: ImageRef,
    ) -> Result<AdmissionInputs, InstanceError> {
        self.gather_inputs(spec, image, Measurement::Complete).await
    }

    pub(crate) async fn gather_inputs(
        &self,
        spec: &InstanceSpec,
        image: ImageRef,
        measurement: Measurement,
    ) -> Result<AdmissionInputs, InstanceError> {
        let offer = if image.is_bound() || image.is_absent() {
            None
        } else {
            self.downloads.offer(image.name()).await
        };
        let boot = self
            .images
            .describe(image.clone())
            .await
            .ok()
            .filter(|_| offer.is_none());
        let boot = boot.map(|boot| boot.with_firmware(spec.hardware().firmware));

        let mut images = self.images.list().await?;
        if let Some(offer) = &offer {
            images.retain(|listed| listed.name != offer.image.name);
            images.push(offer.image.clone());
        }
        if image.is_bound()
            && let Ok(version) = self.images.entry(image).await
        {
            images.retain(|listed| listed.name != version.name);
            images.push(version);
        }
        if images
            .iter()
            .any(|image| image.name == spec.image && image.is_data_cd)
        {
            return Err(validation::ValidationError::InvalidName {
                field: "image",
                given: spec.image.clone(),
                rule: "this CD does not boot; put it in a CD drive of an instance instead",
            }
            .into());
        }
        let catalogue = self.downloads.catalogue().to_api();
        let pending_image = catalogue.iter().find(|image| image.name == spec.image);
        let pending_image = match &offer {
            Some(offer) => Some(PendingImage::from(&offer.image)),
            None => pending_image.filter(|_| boot.is_none()).map(PendingImage::from),
        };
        let on_microvm = spec.hypervisor_needed() == HypervisorRequest::Microvm;
        let started_by = match (&boot, &pending_image) {
            // Whether the disk contains a kernel is only known at launch.
            (Some(boot), _) if on_microvm && boot.may_have_kernel_on_disk() => BootMethod::DirectKernel,
            (None, Some(pending)) if on_microvm || pending.has_kernel => BootMethod::DirectKernel,
            (Some(boot), _) => boot.boot_method(),
            (None, Some(_)) => BootMethod::Bios,
            (None, None) => BootMethod::DirectKernel,
        };
        let unavailable_hypervisor = match self.hypervisors.select(spec, started_by) {
            Ok(_) => None,
            Err(HypervisorError::Unavailable {
                hypervisor,
                reason,
                remedy,
            }) => Some(UnavailableHypervisor {
                hypervisor,
                reason,
                remedy,
            }),
            Err(error) => return Err(error.into()),
        };
        Ok(AdmissionInputs {
            facts: self.facts_for(spec).await?,
            images,
            usage: self.measure_usage(measurement).await?,
            boot,
            disk_images: BTreeMap::new(),
            pending_image,
            awaits_disk_image: false,
            downloadable_images: catalogue
                .into_iter()
                .map(|image| image.name)
                .chain(self.downloads.buildable_images())
                .collect(),
            unavailable_hypervisor,
            disks_are_written: false,
        })
    }

    /// Returns the host's facts. Cached ones would miss a device that was just plugged in or released.
    async fn facts_for(&self, spec: &InstanceSpec) -> Result<Arc<HostInfo>, InstanceError> {
        let facts = self.facts.current();
        if !spec.hardware().has_passthrough() {
            return Ok(facts);
        }
        let files = self.files.clone();
        let refresh = move || with_current_passthrough(HostInfo::clone(&facts), files.agent_state_dir());
        Ok(Arc::new(tokio::task::spawn_blocking(refresh).await?))
    }

    /// Returns the verified source images that the spec names for individual disks, by disk index.
    pub async fn disk_images(&self, spec: &InstanceSpec) -> Result<BTreeMap<usize, PathBuf>, InstanceError> {
        let mut files = BTreeMap::new();
        for (index, disk) in spec.hardware().disks.iter().enumerate() {
            let Some(image) = &disk.image else { continue };
            let base = self.images.resolve(image).await?.disk;
            let base = base.ok_or_else(|| InstanceError::NotADisk { image: image.clone() })?;
            validation::check_disk_size(spec, index, base.size)?;
            files.insert(index, base.path);
        }
        Ok(files)
    }

    /// Adds the source images of a new instance's disks to its inputs. Those on other hosts are copied afterwards.
    pub async fn add_disk_images(
        &self,
        spec: &InstanceSpec,
        inputs: &mut AdmissionInputs,
    ) -> Result<(), InstanceError> {
        for (index, disk) in spec.hardware().disks.iter().enumerate() {
            if let Some(name) = &disk.image
                && let Some(offer) = self.downloads.offer(name).await
            {
                validation::check_disk_size(spec, index, offer.image.disk_min_mib)?;
                inputs.awaits_disk_image = true;
            }
        }

        if !inputs.awaits_disk_image {
            inputs.disk_images = self.disk_images(spec).await?;
        }
        Ok(())
    }

    /// Runs the start checks for an instance that should be running but is not, and allocates its resources
    /// if they pass.
    pub async fn admit(&self, record: &InstanceRecord) -> Result<(), InstanceError> {
        let inputs = self.inputs_for_start(record).await?;
        let (mut spec, requests) = (record.spec.clone(), &record.spec.hardware().devices);
        if !requests.is_empty() {
            let devices = HostDevices::new(self.files.agent_state_dir());
            spec.hardware_mut().devices = devices.required_at_start(record.id, requests);
        }
        let decide = |records: &InstanceRecords| check_can_start(record.id, &spec, records, &inputs);
        match self.registry.allocate(record.id, decide).await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.with_image_details(error).await),
        }
    }

    /// Replaces a refusal caused by a corrupt image with the image store's error, which names the file and
    /// the remedy. Other errors are returned unchanged.
    pub async fn with_image_details(&self, error: InstanceError) -> InstanceError {
        if let InstanceError::Refused { refusals, .. } = &error
            && let Some(Refusal::ImageCorrupt { image }) = refusals.first()
            && let Err(corruption @ ImageError::Corrupt { .. }) = self.images.describe(image).await
        {
            return corruption.into();
        }
        error
    }

    /// Returns the host's current allocated and free capacity.
    pub async fn capacity(&self) -> Result<Capacity, InstanceError> {
        self.measure_capacity(Measurement::Complete).await
    }

    pub(crate) async fn measure_capacity(&self, measurement: Measurement) -> Result<Capacity, InstanceError> {
        let usage = self.measure_usage(measurement).await?;
        let facts = self.facts.current();
        let compute = |records: &InstanceRecords| {
            capacity_with_quarantined(records.values(), &facts, &usage, HypervisorRequest::Auto)
        };
        Ok(self.registry.read(compute).await)
    }

    /// Returns the current usage of the additional storage pools.
    pub async fn storage_usage(&self) -> Vec<Storage> {
        let pools = self.files.storage_statuses();
        self.registry
            .read(|records| admission::storage_usage(records, &pools, &self.facts.current()))
            .await
    }

    /// Measures the memory that other programs use.
    pub async fn sample_neighbours(&self) {
        let facts = self.facts.current();
        self.registry
            .read(|records| self.neighbours.sample(&facts, records))
            .await;
    }

    /// Returns what other programs use, if the instances cannot all fill their memory for it.
    pub async fn find_memory_overcommitment(&self) -> Option<Mib> {
        let neighbours = self.neighbours.used()?;
        let total = self.facts.current().memory_total_mib;
        let allocated: Mib = self
            .registry
            .read(|records| records.values().map(InstanceRecord::memory_allocated).sum())
            .await;

        (allocated > total.saturating_sub(neighbours)).then_some(neighbours)
    }

    async fn measure_usage(&self, measurement: Measurement) -> Result<ResourceUsage, InstanceError> {
        // A start can come before the first periodic sample.
        if self.neighbours.used().is_none() {
            self.sample_neighbours().await;
        }
        let neighbour_memory = self.neighbours.used().unwrap_or_default();

        let list_owners = |records: &InstanceRecords| records.values().filter_map(DiskOwner::of).collect();
        let owners: Vec<DiskOwner> = self.registry.read(list_owners).await;
        let readings = Arc::clone(&self.occupancy);
        let thin = self.facts.current().thin_provisioning(DEFAULT_STORAGE);
        let (files, allocatable) = (self.files.clone(), self.allocatable_disk);
        let registry = Arc::clone(&self.registry);
        let allocatable_memory = self.facts.current().memory_offered_mib;
        let measure = move || {
            let quarantined = registry.quarantined_rows();
            let running = quarantined
                .iter()
                .filter(|row| row.uuid().is_some_and(|id| files.may_be_running(id)));
            let memory: Mib = running
                .map(|row| row.memory_while_running().min(allocatable_memory))
                .sum();
            let quarantined_disk: Mib = quarantined.iter().map(|row| row.disk).sum();

            let space = files.disk_space(allocatable)?;
            let storage_pools = files.storage_statuses();
            let measure = |id| files.disk_usage(id);
            let occupied = match measurement {
                // Where the local disk is not the default, it competes with other storages by its free space.
                Measurement::UntilFree(needed)
                    if needed == Mib::ZERO || storage_pools.iter().all(|storage| !storage.is_default) =>
                {
                    let allocated = owners.iter().map(|owner| owner.allocated).sum();
                    let is_enough = |occupied| {
                        let free = admission::free_disk(allocated, DiskSpace { occupied, ..space }, thin);
                        free.saturating_sub(quarantined_disk) >= needed
                    };
                    occupancy::sum_until(owners, measure, is_enough)
                }
                Measurement::UntilFree(_) | Measurement::Complete => {
                    owners.iter().map(|owner| measure(owner.id)).sum()
                }
                Measurement::Recent => readings.sum_recent(&owners, measure, Instant::now()),
            };

            Ok(ResourceUsage {
                disk: DiskSpace { occupied, ..space },
                storage_pools,
                // The guests of unreadable rows were measured as neighbours.
                neighbour_memory: neighbour_memory.saturating_sub(memory),
                quarantined_memory: memory,
                quarantined_disk,
            })
        };
        tokio::task::spawn_blocking(measure).await?
    }
}

/// Checks that an instance can start now, given the allocations of all others. Pure.
pub fn check_can_start(
    id: Uuid,
    spec: &InstanceSpec,
    records: &InstanceRecords,
    inputs: &AdmissionInputs,
) -> Result<(), InstanceError> {
    let hypervisor = inputs.hypervisor_for(spec);
    let others = records.values().filter(|other| other.id != id);
    let capacity = Capacity {
        // The instance's own memory allocation does not count against it.
        memory_free: capacity_with_quarantined(others, &inputs.facts, &inputs.usage, hypervisor).memory_free,
        ..capacity_with_quarantined(records.values(), &inputs.facts, &inputs.usage, hypervisor)
    };
    check_network_available(spec, &inputs.facts)?;
    inputs.check_pools_available(spec)?;
    inputs.check_fits(id, spec, records, capacity)?;
    if let Some(support) = &inputs.facts.hardware {
        devices::check_devices_free(id, spec, records, &support.devices)?;
    }
    check_ports_free(id, spec, records)
}

/// Checks that the host can give the instance's NICs the networking that it is configured for. Pure.
///
/// A disconnected NIC counts too, because it can be connected while the guest runs.
pub fn check_network_available(spec: &InstanceSpec, facts: &HostInfo) -> Result<(), InstanceError> {
    if let Some(blocker) = facts.network_blocker().filter(|_| !spec.networks.is_empty()) {
        return Err(InstanceError::NetworkBlocked {
            name: spec.name.clone(),
            cause: blocker.finding.clone(),
            remedy: blocker.remedy.clone().unwrap_or_default(),
        });
    }

    facts.lan_networks_for(spec, &facts.hostname)?;
    Ok(())
}

/// Checks that the host can reserve more memory for a running instance. Pure.
pub fn check_can_grow(
    grown: &InstanceRecord,
    records: &InstanceRecords,
    inputs: &AdmissionInputs,
) -> Result<(), InstanceError> {
    let others = records.values().filter(|other| other.id != grown.id);
    let free_mib =
        capacity_with_quarantined(others, &inputs.facts, &inputs.usage, HypervisorRequest::Qemu).memory_free;
    let needed_mib = grown.memory_allocated();
    if needed_mib <= free_mib {
        return Ok(());
    }
    let refusals = vec![Refusal::InsufficientMemory { needed_mib, free_mib }];
    Err(inputs.refuse(grown.spec.name.clone(), refusals))
}

/// Checks that an instance could ever run on this host. A stopped instance is allocated no memory, so this
/// only requires that the host has enough in total; free memory is checked at start. Pure.
pub fn check_fits_host(
    id: Uuid,
    spec: &InstanceSpec,
    records: &InstanceRecords,
    inputs: &AdmissionInputs,
) -> Result<(), InstanceError> {
    let capacity = Capacity {
        memory_free: inputs.facts.memory_offered_mib,
        ..capacity_with_quarantined(
            records.values(),
            &inputs.facts,
            &inputs.usage,
            inputs.hypervisor_for(spec),
        )
    };
    inputs.check_fits(id, spec, records, capacity)
}

/// Checks only that there is space for the disks of an instance being restored. Other problems are reported
/// when it starts, since the user may only want the data. Pure.
pub fn check_disk_space(
    id: Uuid,
    spec: &InstanceSpec,
    records: &InstanceRecords,
    inputs: &AdmissionInputs,
) -> Result<(), InstanceError> {
    match check_fits_host(id, spec, records, inputs) {
        Err(
            InstanceError::Refused { name, mut refusals }
            | InstanceError::MemoryLimit {
                name, mut refusals, ..
            }
            | InstanceError::StorageBlocked {
                name, mut refusals, ..
            }
            | InstanceError::ThinLimit {
                name, mut refusals, ..
            },
        ) => {
            refusals.retain(|refusal| admission::full_storage(refusal).is_some());
            if refusals.is_empty() {
                return Ok(());
            }
            Err(inputs.refuse(name, refusals))
        }
        _ => Ok(()),
    }
}

impl AdmissionInputs {
    /// Fails if the host is draining.
    pub fn check_not_draining(&self, name: &str) -> Result<(), InstanceError> {
        if self.facts.draining == Some(true) {
            return Err(InstanceError::Refused {
                name: name.to_owned(),
                refusals: vec![Refusal::Draining],
            });
        }
        Ok(())
    }

    /// Counts the space that this instance already occupies on each storage pool as free.
    pub fn count_pool_usage_as_free(&mut self, occupied: &BTreeMap<String, Mib>) {
        for storage in &mut self.usage.storage_pools {
            let occupied = occupied.get(&storage.name).copied().unwrap_or(Mib::ZERO);
            storage.space.available = storage.space.available.saturating_add(occupied);
        }
    }

    /// Treats an image as available because it is transferred with the instance.
    pub fn count_image_as_available(&mut self, name: &str) {
        // A local image of the same name may be a different version.
        self.images.retain(|image| image.name != name);
        self.boot = None;
        self.pending_image = None;
        self.downloadable_images.push(name.to_owned());
    }

    /// Counts the space of this instance's local replica as free, since the replica becomes its disks.
    pub fn count_replica_as_free(&mut self, occupied: Mib) {
        self.usage.disk.reclaimable = self.usage.disk.reclaimable.saturating_add(occupied);
    }

    /// Admits the instance based on the data that it already has here, even if its disks could not grow to
    /// their full size.
    pub fn count_disks_as_written(&mut self) {
        self.disks_are_written = true;
    }

    /// Checks that the storage pools of the instance's disks are available. A pool that the host does not
    /// have is reported later, with the other refusals.
    pub fn check_pools_available(&self, spec: &InstanceSpec) -> Result<(), InstanceError> {
        let mut pools = self.usage.storage_pools.iter();
        pools.try_for_each(|storage| {
            if spec.disk_mib_on(Some(&storage.name)) > Mib::ZERO {
                storage.ensure_available()?;
            }
            Ok(())
        })
    }

    /// Checks that `needed` can be allocated for a disk move on a storage pool, or on the default one for `None`.
    /// The disk may be full, so a thin-provisioned pool must really have the space.
    pub fn check_space_on(
        &self,
        storage: Option<&str>,
        needed: Mib,
        records: &InstanceRecords,
    ) -> Result<(), InstanceError> {
        let free = if let Some(storage) = storage {
            let pools = &self.usage.storage_pools;
            let pool = pools.iter().find(|pool| pool.name == storage);
            let name = storage.to_owned();
            let pool = pool.ok_or(DiskMoveError::NoSuchStorage { name })?;
            pool.ensure_available()?;
            if pool.is_evacuated {
                let name = storage.to_owned();
                return Err(StorageError::Evacuated { name }.into());
            }

            let usage = admission::storage_usage(records, std::slice::from_ref(pool), &self.facts);
            usage
                .iter()
                .map(|usage| usage.free_mib.min(usage.available_mib))
                .sum()
        } else {
            capacity_with_quarantined(
                records.values(),
                &self.facts,
                &self.usage,
                HypervisorRequest::Auto,
            )
            .disk_free
            .min(
                self.usage
                    .disk
                    .available
                    .saturating_add(self.usage.disk.reclaimable),
            )
        };
        if needed <= free {
            return Ok(());
        }
        Err(DiskMoveError::NoSpace { needed, free }.into())
    }

    /// Checks that a reinstalled instance will fit. Its allocation passes to the new disks, but what it has `written`
    /// stays in the recycle bin.
    pub fn check_room_beside_old_disks(
        &self,
        spec: &InstanceSpec,
        written: Mib,
        records: &InstanceRecords,
    ) -> Result<(), InstanceError> {
        let needed_mib = spec.disk_mib_on(None);
        let allocated: Mib = records
            .values()
            .map(|record| record.disk_allocated_on(None))
            .sum();

        let mut disk = self.usage.disk;
        disk.occupied = disk.occupied.saturating_sub(written);
        let thin = self.facts.thin_provisioning(DEFAULT_STORAGE);
        let free_mib = admission::free_disk(allocated.saturating_sub(needed_mib), disk, thin)
            .saturating_sub(self.usage.quarantined_disk);

        if needed_mib <= free_mib {
            return Ok(());
        }
        Err(InstanceError::Refused {
            name: spec.name.clone(),
            refusals: vec![Refusal::InsufficientDisk { needed_mib, free_mib }],
        })
    }

    /// Binds a new instance to the image version that it was admitted with. If the image is still
    /// downloading, the instance is bound afterwards.
    pub fn bind_image(&self, record: &mut InstanceRecord) {
        if let Some(boot) = &self.boot {
            bind(record, boot);
        }
    }

    /// Returns the disks to create for a new instance.
    pub fn new_disks(&self, spec: &InstanceSpec) -> NewDisks {
        if self.awaits_disk_image {
            return NewDisks::with_sources(&spec.disks, [NewDiskSource::PendingImage]);
        }

        let disks = match &self.pending_image {
            Some(_) => NewDisks::with_sources(&spec.disks, [NewDiskSource::PendingImage]),
            None => NewDisks::from_image(&spec.disks, self.boot.as_ref()),
        };
        disks.with_images(&self.disk_images)
    }

    /// Returns the hypervisor whose overhead applies. Unless the spec chooses one, an image without a kernel
    /// runs on QEMU.
    fn hypervisor_for(&self, spec: &InstanceSpec) -> HypervisorRequest {
        let has_kernel = self.boot.as_ref().map(|boot| boot.kernel.is_some());
        let has_kernel = has_kernel.or(self.pending_image.map(|image| image.has_kernel));
        match spec.hypervisor_needed() {
            HypervisorRequest::Auto if has_kernel == Some(false) => HypervisorRequest::Qemu,
            needed => needed,
        }
    }

    fn check_fits(
        &self,
        id: Uuid,
        spec: &InstanceSpec,
        records: &InstanceRecords,
        capacity: Capacity,
    ) -> Result<(), InstanceError> {
        let allocated_disks = match records.get(&id) {
            Some(record) => record.spec.disks.as_slice(),
            None if self.disks_are_written => &spec.disks,
            None => &[],
        };
        let needs = api::admission::resource_needs(spec, Mib::ZERO, allocated_disks);
        let storage_pools = admission::storage_usage(records, &self.usage.storage_pools, &self.facts);
        let (images, downloadable_images) = (&self.images, &self.downloadable_images);
        let mut refusals = api::admission::refusals(
            &needs,
            &self.facts,
            images,
            downloadable_images,
            capacity.free(),
            &storage_pools,
        )?;
        let is_microvm_missing = |refusal: &Refusal| {
            let needed = Some(HypervisorKind::Microvm);
            matches!(refusal, Refusal::NoEngine { needed: missing } if *missing == needed)
        };
        if refusals.iter().any(is_microvm_missing) {
            // The host facts date from agent startup. Prefer the hypervisor's current status, which includes
            // a remedy.
            self.check_hypervisor_available()?;
            refusals.retain(|refusal| !matches!(refusal, Refusal::NoEngine { .. }));
        }
        if !refusals.is_empty() {
            return Err(self.refuse(spec.name.clone(), refusals));
        }
        if spec.is_container() {
            validation::check_memory_for_image(spec, crate::images::tiny::MEMORY_MIN)?;
        }
        if let Some(pending_image) = &self.pending_image {
            validation::check_memory_for_image(spec, pending_image.memory_min)?;
            if pending_image.disk_min > Mib::ZERO {
                validation::check_disk_for_image(spec, pending_image.disk_min)?;
            }
        }
        if let Some(boot) = &self.boot {
            if spec.hypervisor_needed() == HypervisorRequest::Microvm {
                self.check_hypervisor_available()?;
            }
            validation::check_memory_for_image(spec, boot.memory_min)?;
        }

        // An instance whose first disk was deleted boots from another.
        if spec.is_disk_placeholder(0) {
            return Ok(());
        }
        self.check_image_fits_disk(spec)
    }

    /// Checks that the first disk is large enough to be created from the image.
    pub(crate) fn check_image_fits_disk(&self, spec: &InstanceSpec) -> Result<(), InstanceError> {
        if let Some(disk) = self.boot.as_ref().and_then(|boot| boot.disk.as_ref()) {
            validation::check_disk_for_image(spec, disk.size)?;
        }
        Ok(())
    }

    /// Returns what keeps the most memory from the instances, beyond the host's reserve.
    fn memory_shortfall(&self) -> Option<MemoryShortfall> {
        let neighbours = self.usage.neighbour_memory;
        let limits = MemoryLimits::from_facts(&self.facts);
        let left = limits
            .beside_neighbours(self.facts.memory_total_mib, neighbours)
            .usable;

        if left < limits.allocatable {
            Some(MemoryShortfall::Neighbours(neighbours))
        } else if limits.allocatable < limits.usable && !self.facts.witness {
            Some(MemoryShortfall::Limit(limits.allocatable))
        } else {
            None
        }
    }

    /// Returns the error for `refusals`. It names the limit behind the first one, if that is not plain capacity.
    fn refuse(&self, name: String, refusals: Vec<Refusal>) -> InstanceError {
        if let Some(Refusal::InsufficientMemory { .. }) = refusals.first()
            && let Some(shortfall) = self.memory_shortfall()
        {
            return InstanceError::MemoryLimit {
                name,
                refusals,
                shortfall,
            };
        }

        let storage = refusals.first().and_then(admission::full_storage);
        if let Some(obstacle) =
            storage.and_then(|full| StorageObstacle::find(full, &self.usage.storage_pools))
        {
            return InstanceError::StorageBlocked {
                name,
                refusals,
                obstacle,
            };
        }

        match storage.and_then(|storage| self.facts.thin_provisioning(storage)) {
            Some(thin) => InstanceError::ThinLimit { name, refusals, thin },
            None => InstanceError::Refused { name, refusals },
        }
    }

    fn check_hypervisor_available(&self) -> Result<(), InstanceError> {
        self.unavailable_hypervisor
            .as_ref()
            .map_or(Ok(()), |unavailable| Err(unavailable.into()))
    }
}

fn capacity_with_quarantined<'a>(
    records: impl Iterator<Item = &'a InstanceRecord>,
    facts: &HostInfo,
    usage: &ResourceUsage,
    hypervisor: HypervisorRequest,
) -> Capacity {
    let memory =
        MemoryLimits::from_facts(facts).beside_neighbours(facts.memory_total_mib, usage.neighbour_memory);
    let mut capacity = admission::compute_capacity(records, memory, usage.disk, hypervisor);
    let thin = facts.thin_provisioning(DEFAULT_STORAGE);
    capacity.disk_free = admission::free_disk(capacity.disk_allocated, usage.disk, thin);
    capacity.memory_allocated = capacity.memory_allocated.saturating_add(usage.quarantined_memory);
    capacity.memory_free = capacity.memory_free.saturating_sub(usage.quarantined_memory);
    capacity.disk_allocated = capacity.disk_allocated.saturating_add(usage.quarantined_disk);
    capacity.disk_free = capacity.disk_free.saturating_sub(usage.quarantined_disk);
    capacity
}

/// Checks that no other instance uses the spec's fixed host ports. Like memory, a port is allocated from the
/// start request until the guest has exited.
pub fn check_ports_free(
    id: Uuid,
    spec: &InstanceSpec,
    records: &InstanceRecords,
) -> Result<(), InstanceError> {
    match find_port_conflict(id, spec, records) {
        Some((_, port, holder)) => Err(InstanceError::PortTaken { port, holder }),
        None => Ok(()),
    }
}

/// Returns the first fixed host port that another instance uses, and that instance's name.
fn find_port_conflict(
    id: Uuid,
    spec: &InstanceSpec,
    records: &InstanceRecords,
) -> Option<(Transport, u16, String)> {
    for transport in Transport::ALL {
        for port in transport.requests(spec).iter().filter_map(|request| request.host) {
            let mut others = records.values().filter(|other| other.id != id);
            if let Some(holder) = others.find(|other| uses_host_port(other, transport, port)) {
                return Some((transport, port, holder.spec.name.clone()));
            }
        }
    }
    None
}

/// Releases the fixed host ports that are allocated to other instances, if the instance [may be given
/// different ones](crate::state::db::InstanceIntent::may_reassign_ports). Pure.
pub fn release_conflicting_ports(record: &mut InstanceRecord, records: &InstanceRecords) {
    while record.intent.may_reassign_ports
        && let Some((transport, port, _)) = find_port_conflict(record.id, &record.spec, records)
    {
        record.release_fixed_port(transport, port);
    }
}

fn uses_host_port(record: &InstanceRecord, transport: Transport, port: u16) -> bool {
    let fixed = transport
        .requests(&record.spec)
        .iter()
        .any(|request| request.host == Some(port));
    let assigned = record.launch.as_ref().is_some_and(|launch| {
        launch
            .forwards(transport)
            .iter()
            .any(|forward| forward.host == port)
    });
    (fixed && record.memory_allocated() > Mib::ZERO) || (assigned && record.may_be_running())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::testing::{facts, launch, record, tiny_linux};

    /// Runs the start checks for `candidate` alongside `others`, on a host with 1,000 MiB of allocatable
    /// memory.
    fn check_start(candidate: &InstanceRecord, others: &[InstanceRecord]) -> Result<(), InstanceError> {
        let facts = HostInfo {
            memory_offered_mib: Mib(1_000),
            ..facts()
        };
        let inputs = AdmissionInputs {
            facts: Arc::new(facts),
            images: vec![tiny_linux()],
            disk_images: BTreeMap::new(),
            usage: ResourceUsage {
                neighbour_memory: Mib::ZERO,
                disk: DiskSpace {
                    total: Mib(10_000),
                    available: Mib(10_000),
                    reclaimable: Mib::ZERO,
                    occupied: Mib::ZERO,
                    allocatable: None,
                },
                storage_pools: Vec::new(),
                quarantined_memory: Mib::ZERO,
                quarantined_disk: Mib::ZERO,
            },
            boot: None,
            pending_image: None,
            awaits_disk_image: false,
            downloadable_images: Vec::new(),
            unavailable_hypervisor: None,
            disks_are_written: false,
        };
        let all = others.iter().chain([candidate]).cloned();
        let records: InstanceRecords = all.map(|record| (record.id, record)).collect();
        check_can_start(candidate.id, &candidate.spec, &records, &inputs)
    }

    fn starting_instance() -> InstanceRecord {
        let mut record = record(512, 0);
        record.intent.power_on();
        record
    }

    #[test]
    fn only_admitted_or_running_instances_use_memory() {
        let (candidate, mut other) = (starting_instance(), starting_instance());
        assert!(
            check_start(&candidate, &[]).is_ok(),
            "its own allocation does not count against it"
        );
        let refused = check_start(&candidate, std::slice::from_ref(&other))
            .unwrap_err()
            .to_api();
        assert!(
            refused.message.contains("needs 512 MiB of memory, 488 MiB free"),
            "{refused}"
        );
        other.runtime.awaits_admission = true;
        assert!(check_start(&candidate, std::slice::from_ref(&other)).is_ok());
        other.launch = Some(launch(1, false));
        assert!(
            check_start(&candidate, &[other]).is_err(),
            "a running guest keeps its allocation"
        );
    }

    #[test]
    fn fixed_host_port_is_exclusive() {
        let with_port = || {
            let mut record = starting_instance();
            record.spec.memory_mib = Mib(16);
            record.spec.ports = vec![api::PortForwardSpec {
                guest: 80,
                host: Some(8080),
                open: false,
                public: false,
            }];
            record
        };
        let mut holder = with_port();
        let result = check_start(&with_port(), std::slice::from_ref(&holder));
        assert!(matches!(result, Err(InstanceError::PortTaken { port: 8080, .. })));
        holder.runtime.awaits_admission = true;
        assert!(check_start(&with_port(), &[holder]).is_ok());
    }
}
