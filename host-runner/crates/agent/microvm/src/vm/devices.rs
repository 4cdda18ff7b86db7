//! Opens the configured devices. All their host resources are acquired here, before the process is sandboxed.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use serde::Serialize;
use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use crate::config::VmConfig;
use crate::devices::event_loop::lock;
use crate::devices::hub::{ConsoleHub, ConsoleHubError, ConsoleHubStats, ListenError};
use crate::devices::serial::Serial;
use crate::devices::virtio::balloon::{Balloon, BalloonStats, BalloonTargetError};
use crate::devices::virtio::block::{Block, BlockStats, OpenDiskError, WorkerInit};
use crate::devices::virtio::console::Console;
use crate::devices::virtio::entropy::Entropy;
use crate::devices::virtio::net::{NetDevice, NetworkStats, OpenNetworkError};
use crate::devices::virtio::subscriber::SharedDevice;
use crate::devices::virtio::vsock::{Vsock, VsockStats};
use crate::guest_event::{GuestEvent, GuestEventSender};

/// A disk has one virtqueue per vCPU, up to this limit.
const DISK_QUEUES_MAX: u8 = 4;

/// Errors from opening a device.
#[derive(Debug, thiserror::Error)]
pub enum OpenDeviceError {
    /// A disk could not be opened.
    #[error(transparent)]
    Disk(#[from] OpenDiskError),
    /// A network interface could not be opened.
    #[error(transparent)]
    Network(#[from] OpenNetworkError),
    /// The vsock device's host socket could not be created.
    #[error(transparent)]
    Vsock(#[from] ListenError),
    /// The balloon's initial size is invalid.
    #[error(transparent)]
    Balloon(#[from] BalloonTargetError),
    /// A console could not be set up.
    #[error(transparent)]
    Console(#[from] ConsoleHubError),
    /// A file descriptor that a device needs could not be created.
    #[error("cannot create {resource}")]
    System {
        /// The resource being created.
        resource: &'static str,
        /// Underlying I/O error.
        #[source]
        err: io::Error,
    },
}

/// A VM's devices, by type.
pub struct VmDevices {
    /// The serial port.
    pub serial: Arc<Serial>,
    /// irqfd of the serial port.
    pub serial_irq: EventFd,
    /// Disks with their IDs, in configuration order.
    pub disks: Vec<(String, Arc<Mutex<Block>>)>,
    /// Network interfaces with their IDs, in configuration order.
    pub networks: Vec<(String, Arc<Mutex<NetDevice>>)>,
    /// The vsock device.
    pub vsock: Option<Arc<Mutex<Vsock>>>,
    /// The balloon device.
    pub balloon: Option<Arc<Mutex<Balloon>>>,
    /// The virtio console.
    pub console: Option<Arc<Mutex<Console>>>,
    /// The entropy device.
    pub entropy: Option<Arc<Mutex<Entropy>>>,
}

impl VmDevices {
    /// Opens the devices in `config`. Each worker thread that a device spawns later calls `thread_init`
    /// first.
    pub fn open(config: &VmConfig, thread_init: WorkerInit) -> Result<Self, OpenDeviceError> {
        let system_error = |resource| move |err| OpenDeviceError::System { resource, err };
        let open_hub = |path: &Option<PathBuf>| match path {
            Some(path) => ConsoleHub::bind(path),
            None => ConsoleHub::stdout(),
        };
        let serial_irq =
            EventFd::new(EFD_NONBLOCK).map_err(system_error("the serial port's interrupt eventfd"))?;
        let irq = serial_irq
            .try_clone()
            .map_err(system_error("the serial port's interrupt eventfd"))?;
        let serial = Arc::new(Serial::new(irq, Arc::new(open_hub(&config.serial_socket)?)));
        let queues = config.cpus.count.min(DISK_QUEUES_MAX);
        let mut disks = Vec::new();
        for disk in &config.disks {
            let block = Block::open(disk, queues.into(), thread_init)?;
            disks.push((disk.id.clone(), Arc::new(Mutex::new(block))));
        }
        let mut networks = Vec::new();
        for network in &config.networks {
            let opened = NetDevice::open(network, config.cpus.count)?;
            networks.push((network.id.clone(), Arc::new(Mutex::new(opened))));
        }
        let vsock = match &config.vsock {
            Some(vsock) => Some(Arc::new(Mutex::new(Vsock::new(vsock)?))),
            None => None,
        };
        let balloon = match &config.balloon {
            Some(balloon) => Some(Arc::new(Mutex::new(Balloon::new(
                balloon,
                config.memory.size_mib,
            )?))),
            None => None,
        };
        let console = match &config.console_socket {
            Some(path) => Some(Arc::new(Mutex::new(Console::new(Arc::new(ConsoleHub::bind(
                path,
            )?))))),
            None => None,
        };
        let entropy = if config.entropy {
            let entropy = Entropy::new().map_err(system_error("the entropy device"))?;
            Some(Arc::new(Mutex::new(entropy)))
        } else {
            None
        };
        Ok(Self {
            serial,
            serial_irq,
            disks,
            networks,
            vsock,
            balloon,
            console,
            entropy,
        })
    }

    /// Makes each disk notify the state driver, which pauses the VM, when the host runs out of space.
    pub fn pause_on_disk_full(&self, events: &GuestEventSender) {
        for (id, disk) in &self.disks {
            let (id, events) = (id.clone(), events.clone());
            // Runs on the device thread. It must not block, because the state driver may be waiting for that
            // thread.
            lock(disk).on_no_space(move || events.try_send(GuestEvent::DiskFull { id: id.clone() }).is_ok());
        }
    }

    /// Returns the virtio devices in guest enumeration order. Snapshots depend on this order.
    pub fn virtio_devices(&self) -> Vec<SharedDevice> {
        let mut devices: Vec<SharedDevice> = Vec::new();
        for (_, disk) in &self.disks {
            devices.push(Arc::clone(disk) as SharedDevice);
        }
        for (_, network) in &self.networks {
            devices.push(Arc::clone(network) as SharedDevice);
        }
        if let Some(vsock) = &self.vsock {
            devices.push(Arc::clone(vsock) as SharedDevice);
        }
        if let Some(balloon) = &self.balloon {
            devices.push(Arc::clone(balloon) as SharedDevice);
        }
        if let Some(console) = &self.console {
            devices.push(Arc::clone(console) as SharedDevice);
        }
        if let Some(entropy) = &self.entropy {
            devices.push(Arc::clone(entropy) as SharedDevice);
        }
        devices
    }
}

/// Device statistics: the response body of `GET /v1/stats`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DeviceStats {
    /// Disk statistics by ID.
    pub disks: BTreeMap<String, BlockStats>,
    /// Network interface statistics by ID.
    pub networks: BTreeMap<String, NetworkStats>,
    /// Balloon statistics, if the device exists. Guest memory figures are from the last report; each query
    /// requests a new one.
    pub balloon: Option<BalloonStats>,
    /// vsock statistics, if the device exists.
    pub vsock: Option<VsockStats>,
    /// Serial console statistics.
    pub serial: ConsoleHubStats,
}

impl VmDevices {
    /// Collects statistics from all devices.
    pub fn stats(&self) -> DeviceStats {
        let balloon = self.balloon.as_ref().map(|balloon| {
            let mut balloon = lock(balloon);
            balloon.request_stats();
            balloon.stats()
        });
        DeviceStats {
            disks: self
                .disks
                .iter()
                .map(|(id, disk)| (id.clone(), lock(disk).stats()))
                .collect(),
            networks: self
                .networks
                .iter()
                .map(|(id, network)| (id.clone(), lock(network).stats()))
                .collect(),
            balloon,
            vsock: self.vsock.as_ref().map(|vsock| lock(vsock).stats()),
            serial: self.serial.hub().stats(),
        }
    }
}
