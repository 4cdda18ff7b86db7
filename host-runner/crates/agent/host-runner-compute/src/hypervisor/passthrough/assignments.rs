//! Assigns the host's devices to guests, and returns them to the host afterwards.
//!
//! Every change is made under one file lock, so two guests never get the same device. An assignment is saved
//! before its device is taken from the host and deleted after it has been returned, so the next agent can
//! finish what a crashed one began.

use std::fs::{File, TryLockError};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use api::admission::choose_devices;
use api::{DeviceBus, DeviceObstacle, DeviceRequest, HostDevice};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::error::PassthroughError;
use super::sysfs::{self, USB_DEVICES};
use super::{drivers, inventory};
use crate::sys::fs::{FileError, file_error};
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const ASSIGNMENTS_FILE: &str = "devices.json";
const LOCK_FILE: &str = "devices.lock";
const FORMAT_VERSION: u32 = 1;
/// Time to wait for another change. Returning a GPU to its driver takes several seconds.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Serialize, Deserialize)]
struct AssignmentList {
    version: u32,
    assignments: Vec<Assignment>,
}

/// The device that meets one request of an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Assignment {
    instance: Uuid,
    request: DeviceRequest,
    address: String,
    /// The PCI functions to return. One that the administrator had bound to `vfio-pci` stays bound.
    borrowed: Vec<String>,
}

impl Assignment {
    fn holds(&self, device: &HostDevice) -> bool {
        self.address == device.address && self.request.matches(device)
    }
}

/// A USB device to attach to a guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuestUsbDevice {
    /// The device node.
    pub node: PathBuf,
    /// Inode of the node. Unlike the path, it changes each time that the device is plugged in.
    pub inode: u64,
}

/// The devices of a host and their assignments. All methods block.
#[derive(Debug)]
pub struct HostDevices {
    /// The directory that contains `sys`, `proc` and `dev`.
    root: PathBuf,
    is_privileged: bool,
    file: StateFile<AssignmentList>,
}

impl HostDevices {
    /// Refers to this host's devices, and the assignments in an agent's state directory.
    pub fn new(state_dir: &Path) -> Self {
        Self::below(Path::new("/"), state_dir, rustix::process::geteuid().is_root())
    }

    pub(super) fn below(root: &Path, state_dir: &Path, is_privileged: bool) -> Self {
        Self {
            root: root.to_owned(),
            is_privileged,
            file: StateFile::declare(
                state_dir.join(ASSIGNMENTS_FILE),
                FORMAT_VERSION,
                OnCorruption::SetAside,
                BackupClass::HostSpecific,
            ),
        }
    }

    /// Returns all devices, with their obstacles and users.
    pub fn list(&self) -> Result<Vec<HostDevice>, FileError> {
        Ok(self.scan(&self.load()?))
    }

    /// Returns whether devices may be assigned to the instance.
    pub fn has_assignments(&self, id: Uuid) -> bool {
        self.load()
            .is_ok_and(|all| all.iter().any(|assignment| assignment.instance == id))
    }

    /// Returns the requests whose devices must be present for the instance to start. A guest that restarts can do
    /// without its USB devices, as it could while it ran.
    pub fn required_at_start(&self, id: Uuid, requests: &[DeviceRequest]) -> Vec<DeviceRequest> {
        let is_restart = self.load().is_ok_and(|all| is_assigned(&all, id, requests));
        let required = requests
            .iter()
            .filter(|request| !is_restart || request.bus != DeviceBus::Usb);
        required.cloned().collect()
    }

    /// Assigns a device for each request and binds the PCI devices to `vfio-pci`. Returns the functions of each
    /// PCI device. The instance must have no guest; after an error, [`release`](Self::release) it.
    pub fn acquire(
        &self,
        id: Uuid,
        requests: &[DeviceRequest],
    ) -> Result<Vec<Vec<String>>, PassthroughError> {
        let _lock = self.lock()?;
        let mut all = self.load()?;
        let devices = self.choose(id, requests, &mut all)?;
        let own = (all.iter_mut())
            .filter(|assignment| assignment.instance == id && assignment.request.bus == DeviceBus::Pci);
        let mut pci = Vec::new();
        for (assignment, device) in own.zip(devices) {
            let functions: Vec<String> = [device.address].into_iter().chain(device.functions).collect();
            let is_borrowed = |function: &&String| {
                assignment.borrowed.contains(function) || !drivers::is_bound_to_vfio(&self.root, function)
            };
            let borrowed = functions.iter().filter(is_borrowed).cloned().collect();
            assignment.borrowed = borrowed;
            pci.push(functions);
        }
        self.save(all)?;
        for function in pci.iter().flatten() {
            drivers::bind_to_vfio(&self.root, function)?;
        }
        Ok(pci)
    }

    /// Gives the instance one assignment per request, in order, and returns the PCI devices. A guest that
    /// restarts keeps its devices, so that the host does not start to use them in between. That includes a USB
    /// device that is unplugged, which is attached when it returns.
    fn choose(
        &self,
        id: Uuid,
        requests: &[DeviceRequest],
        all: &mut Vec<Assignment>,
    ) -> Result<Vec<HostDevice>, PassthroughError> {
        if is_assigned(all, id, requests) {
            let devices = self.scan(all);
            let own = all.iter().filter(|assignment| assignment.instance == id);
            let kept = own
                .filter(|assignment| assignment.request.bus == DeviceBus::Pci)
                .map(|assignment| usable_device(assignment, &devices).cloned());
            if let Some(kept) = kept.collect::<Option<Vec<_>>>() {
                return Ok(kept);
            }
        }
        self.return_to_host(id, all)?;
        let devices = self.scan(all);
        let chosen = choose_devices(requests, &devices).map_err(PassthroughError::Refused)?;
        let chosen: Vec<HostDevice> = chosen
            .iter()
            .filter_map(|index| devices.get(*index))
            .cloned()
            .collect();
        all.extend(requests.iter().zip(&chosen).map(|(request, device)| Assignment {
            instance: id,
            request: request.clone(),
            address: device.address.clone(),
            borrowed: Vec::new(),
        }));
        Ok(chosen
            .into_iter()
            .filter(|device| device.bus == DeviceBus::Pci)
            .collect())
    }

    /// Returns the instance's devices to the host. Its guest must have exited.
    pub fn release(&self, id: Uuid) -> Result<(), PassthroughError> {
        let _lock = self.lock()?;
        Ok(self.return_to_host(id, &mut self.load()?)?)
    }

    fn return_to_host(&self, id: Uuid, all: &mut Vec<Assignment>) -> Result<(), FileError> {
        let own: Vec<Assignment> = all
            .extract_if(.., |assignment| assignment.instance == id)
            .collect();
        if own.is_empty() {
            return Ok(());
        }
        let devices = self.scan(all);
        for assignment in own {
            let mut results: Vec<_> = (assignment.borrowed.iter())
                .map(|function| drivers::return_pci_function(&self.root, function))
                .collect();
            // Another guest's device may have been plugged into the port since.
            let is_unassigned = |device: &HostDevice| assignment.holds(device) && device.used_by.is_none();
            if assignment.request.bus == DeviceBus::Usb && devices.iter().any(is_unassigned) {
                results.push(drivers::return_usb_device(&self.root, &assignment.address));
            }
            // A device without a host driver can still be assigned again, so do not keep it reserved.
            for error in results.into_iter().filter_map(Result::err) {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(instance = %id, error, "cannot return a device to its host driver");
            }
        }
        self.save(all.clone())
    }

    /// Returns the instance's USB devices that are plugged in. A request by model whose device is gone moves
    /// to any free device of that model, which may be the same one in another port.
    pub fn usb_devices(&self, id: Uuid) -> Result<Vec<GuestUsbDevice>, PassthroughError> {
        let mut all = self.load()?;
        if self.follow_usb_devices(id, &mut all) {
            let _lock = self.lock()?;
            all = self.load()?;
            self.follow_usb_devices(id, &mut all);
            self.save(all.clone())?;
        }
        let devices = self.scan(&all);
        let is_own = |device: &&HostDevice| {
            device.bus == DeviceBus::Usb && device.used_by == Some(id) && device.obstacle.is_none()
        };
        Ok(devices
            .iter()
            .filter(is_own)
            .filter_map(|device| self.usb_node(&device.address))
            .collect())
    }

    /// Reassigns the instance's unplugged USB devices. Returns whether an assignment has changed.
    fn follow_usb_devices(&self, id: Uuid, all: &mut [Assignment]) -> bool {
        let mut devices = self.scan(all);
        let mut has_changed = false;
        let is_own = |assignment: &&mut Assignment| {
            assignment.instance == id && assignment.request.bus == DeviceBus::Usb
        };
        for assignment in all.iter_mut().filter(is_own) {
            if devices
                .iter()
                .any(|device| assignment.holds(device) && device.used_by == Some(id))
            {
                continue;
            }
            let is_replacement = |device: &&mut HostDevice| {
                assignment.request.matches(device) && device.used_by.is_none() && device.obstacle.is_none()
            };
            if let Some(device) = devices.iter_mut().find(is_replacement) {
                device.used_by = Some(id);
                assignment.address.clone_from(&device.address);
                has_changed = true;
            }
        }
        has_changed
    }

    fn usb_node(&self, port: &str) -> Option<GuestUsbDevice> {
        let dir = self.root.join(USB_DEVICES).join(port);
        let number = |file| sysfs::read(dir.join(file)).parse::<u16>().ok();
        let (bus, device) = (number("busnum")?, number("devnum")?);
        let node = self.root.join(format!("dev/bus/usb/{bus:03}/{device:03}"));
        let inode = node.metadata().ok()?.ino();
        Some(GuestUsbDevice { node, inode })
    }

    fn scan(&self, assignments: &[Assignment]) -> Vec<HostDevice> {
        let mut devices = inventory::scan(&self.root);
        for device in &mut devices {
            // A port can have two assignments while their devices are unplugged. The one for the port wins.
            let holders = assignments.iter().filter(|assignment| assignment.holds(device));
            let holder = holders.min_by_key(|assignment| assignment.request.address.is_none());
            device.used_by = holder.map(|assignment| assignment.instance);
            if !self.is_privileged {
                device.obstacle.get_or_insert(DeviceObstacle::NotPrivileged);
            }
        }
        devices
    }

    fn load(&self) -> Result<Vec<Assignment>, FileError> {
        Ok(self.file.load()?.map(|list| list.assignments).unwrap_or_default())
    }

    fn save(&self, assignments: Vec<Assignment>) -> Result<(), FileError> {
        let version = FORMAT_VERSION;
        self.file.save(&AssignmentList { version, assignments })
    }

    /// Takes the lock, with a timeout so that threads do not pile up behind a driver that hangs.
    fn lock(&self) -> Result<File, PassthroughError> {
        let path = self.file.path().with_file_name(LOCK_FILE);
        let file = File::create(&path).map_err(file_error("create", &path))?;
        let started = Instant::now();
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(file),
                Err(TryLockError::WouldBlock) if started.elapsed() < LOCK_TIMEOUT => {
                    std::thread::sleep(LOCK_POLL_INTERVAL);
                }
                Err(TryLockError::WouldBlock) => return Err(PassthroughError::DriverStuck),
                Err(TryLockError::Error(err)) => return Err(file_error("lock", &path)(err).into()),
            }
        }
    }
}

/// Returns whether the instance has an assignment for exactly these requests.
fn is_assigned(all: &[Assignment], id: Uuid, requests: &[DeviceRequest]) -> bool {
    let own = all.iter().filter(|assignment| assignment.instance == id);
    own.map(|assignment| &assignment.request).eq(requests)
}

fn usable_device<'a>(assignment: &Assignment, devices: &'a [HostDevice]) -> Option<&'a HostDevice> {
    let device = devices.iter().find(|device| assignment.holds(device))?;
    (device.obstacle.is_none() && device.used_by == Some(assignment.instance)).then_some(device)
}
