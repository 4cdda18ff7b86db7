#![expect(unsafe_code, reason = "TAP interfaces are configured with ioctls")]
//! TAP backend: attaches to an existing single-queue or multiqueue (`IFF_MULTI_QUEUE`) TAP interface.

mod open_queues;

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::OpenOptionsExt as _;

use rustix::net::{AddressFamily, SocketFlags, SocketType};
use vmm_sys_util::ioctl::{ioctl_with_mut_ref, ioctl_with_ref, ioctl_with_val};

use super::VNET_HEADER_BYTES;
use super::error::OpenNetworkError;
use super::features::Offloads;
use crate::config::QUEUE_PAIRS_MAX;

/// Maximum size of an interface name, including the terminating NUL (`IFNAMSIZ`).
const NAME_BYTES_MAX: usize = 16;
/// Offloads supported by every kernel that has `IFF_VNET_HDR`.
const TCP_OFFLOADS: u32 = libc::TUN_F_CSUM | libc::TUN_F_TSO4 | libc::TUN_F_TSO6 | libc::TUN_F_TSO_ECN;

/// The parts of `struct ifreq` used here, padded to its full size.
#[repr(C)]
#[derive(Clone, Copy)]
struct InterfaceRequest {
    name: [u8; NAME_BYTES_MAX],
    /// 16-bit flags for `TUNSETIFF` and `TUNGETIFF`, or the MTU for `SIOCGIFMTU`.
    value: i32,
    padding: [u8; 20],
}

impl InterfaceRequest {
    fn new(name: &str, value: i32) -> Option<Self> {
        let mut bytes = [0; NAME_BYTES_MAX];
        let valid = !name.is_empty() && name.len() < NAME_BYTES_MAX && !name.contains(['\0', '/', '%']);
        bytes.get_mut(..name.len())?.copy_from_slice(name.as_bytes());
        valid.then_some(Self {
            name: bytes,
            value,
            padding: [0; 20],
        })
    }

    fn name(&self) -> String {
        let name = self.name.split(|byte| *byte == 0).next().unwrap_or_default();
        String::from_utf8_lossy(name).into_owned()
    }
}

/// Interface flags that every TAP queue must have.
const REQUIRED_FLAGS: libc::c_int = libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR;

/// Attaches or detaches a TAP queue; replaceable in tests. A detached queue stays open but receives no
/// frames.
type SetQueueFn = fn(&File, bool) -> io::Result<()>;

/// An open TAP interface. Its frames carry the 12-byte virtio-net header, so offload requests pass through
/// unchanged.
pub struct Tap {
    /// Never empty.
    queues: Vec<File>,
    /// Number of attached queues, counted from the first. The kernel distributes frames over these.
    attached: usize,
    set_queue: SetQueueFn,
    name: String,
    offloads: Offloads,
    /// The `TUN_F_*` flags currently set on the interface.
    enabled_offloads: u32,
    mtu: Option<u16>,
}

impl Tap {
    /// Attaches to the existing interface `name`, and never creates one. Opens `max_queues` queues if the
    /// interface is multiqueue.
    pub fn open(name: &str, max_queues: usize) -> Result<Self, OpenNetworkError> {
        let map_error = |err| attach_error(name, err);
        // Check that the interface exists. With enough privileges, `TUNSETIFF` would create one that is
        // connected to nothing.
        let socket = ioctl_socket().map_err(map_error)?;
        InterfaceRequest::new(name, 0).ok_or_else(|| OpenNetworkError::InvalidName {
            interface: name.to_owned(),
        })?;
        let Ok(index) = rustix::net::netdevice::name_to_index(&socket, name) else {
            return Err(OpenNetworkError::NotFound {
                interface: name.to_owned(),
            });
        };
        let multiqueue_flags = REQUIRED_FLAGS | libc::IFF_MULTI_QUEUE;
        let queues = match open_queue(name, multiqueue_flags) {
            Ok(first) => {
                let mut queues = vec![first];
                while queues.len() < max_queues {
                    queues.push(open_queue(name, multiqueue_flags)?);
                }
                check_exclusive(name, index, queues.len())?;
                queues
            }
            // `IFF_MULTI_QUEUE` must match how the interface was created, so retry as single-queue.
            Err(OpenNetworkError::NotTap { .. }) => vec![open_queue(name, REQUIRED_FLAGS)?],
            Err(error) => return Err(error),
        };
        Self::configure(queues, name.to_owned(), query_mtu(name))
    }

    /// Adopts one or more queues of the same interface that another process has attached with `IFF_TAP`,
    /// `IFF_NO_PI` and `IFF_VNET_HDR`.
    pub fn adopt(fds: Vec<OwnedFd>) -> Result<Self, OpenNetworkError> {
        let count = fds.len();
        if !(1..=QUEUE_PAIRS_MAX).contains(&count) {
            return Err(OpenNetworkError::InvalidFdCount { count });
        }
        let mut name = None;
        let mut queues = Vec::new();
        for fd in fds {
            let raw_fd = fd.as_raw_fd();
            let file = File::from(fd);
            let interface = adopt_queue(&file).and_then(|interface| {
                let same = name.as_ref().is_none_or(|name| *name == interface);
                same.then_some(interface)
                    .ok_or_else(|| "it belongs to a different interface than the previous queue".to_owned())
            });
            name = Some(interface.map_err(|reason| OpenNetworkError::InvalidFd { fd: raw_fd, reason })?);
            queues.push(file);
        }
        // The interface may be in another network namespace, where its MTU cannot be queried.
        Self::configure(queues, name.unwrap_or_default(), None)
    }

    /// Creates a fake TAP interface from datagram sockets. Each datagram is a frame with its virtio-net
    /// header.
    #[cfg(any(test, feature = "fuzzing"))]
    pub fn fake(queues: Vec<File>, set_queue: SetQueueFn) -> Self {
        Self {
            attached: queues.len(),
            queues,
            set_queue,
            name: "double".to_owned(),
            offloads: Offloads::default(),
            enabled_offloads: 0,
            mtu: None,
        }
    }

    fn configure(queues: Vec<File>, name: String, mtu: Option<u16>) -> Result<Self, OpenNetworkError> {
        let map_error = |err| attach_error(&name, err);
        let first = queues
            .first()
            .ok_or(OpenNetworkError::InvalidFdCount { count: 0 })?;
        let header_size = libc::c_int::try_from(VNET_HEADER_BYTES).unwrap_or(libc::c_int::MAX);
        // SAFETY: `TUNSETVNETHDRSZ` reads an `int`, which outlives the call.
        if unsafe { ioctl_with_ref(first, libc::TUNSETVNETHDRSZ, &header_size) } < 0 {
            return Err(map_error(io::Error::last_os_error()));
        }
        let supports = |flags: u32| set_offloads(first, flags).is_ok();
        let offloads = Offloads {
            tcp: supports(TCP_OFFLOADS),
            ufo: supports(TCP_OFFLOADS | libc::TUN_F_UFO),
            uso: supports(TCP_OFFLOADS | libc::TUN_F_USO4 | libc::TUN_F_USO6),
        };
        // Disable offloads until a driver negotiates them.
        set_offloads(first, 0).map_err(map_error)?;
        Ok(Self {
            attached: queues.len(),
            queues,
            set_queue,
            name,
            offloads,
            enabled_offloads: 0,
            mtu,
        })
    }

    /// Returns the number of open queues, whether attached or not.
    pub fn queue_count(&self) -> usize {
        self.queues.len()
    }

    pub fn queue(&self, index: usize) -> Option<&File> {
        self.queues.get(index)
    }

    /// Attaches the first `count` queues (at least one) and detaches the rest. On error, changes already made
    /// remain.
    ///
    /// The kernel numbers queues in attach order and fills a gap with the last queue. Detaching from the end
    /// keeps the numbering stable.
    pub fn set_attached_count(&mut self, count: usize) -> io::Result<()> {
        let count = count.max(1);
        while self.attached > count {
            let last = self.attached - 1;
            self.set_attached(last, false)?;
            self.attached = last;
        }
        while self.attached < count {
            self.set_attached(self.attached, true)?;
            self.attached += 1;
        }
        Ok(())
    }

    fn set_attached(&self, index: usize, attached: bool) -> io::Result<()> {
        let queue = self.queues.get(index).ok_or(io::ErrorKind::InvalidInput)?;
        (self.set_queue)(queue, attached)
    }

    /// Enables the `TUN_F_*` offloads in `flags` for frames that the guest receives. Applies to all queues.
    pub fn enable_offloads(&mut self, flags: u32) -> io::Result<()> {
        if flags == self.enabled_offloads {
            // Skip the ioctl, so that repeated driver resets do not take the lock shared by all of the host's
            // interfaces.
            return Ok(());
        }
        set_offloads(self.queues.first().ok_or(io::ErrorKind::InvalidInput)?, flags)?;
        self.enabled_offloads = flags;
        Ok(())
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the offloads that the kernel supports.
    pub fn offloads(&self) -> Offloads {
        self.offloads
    }

    /// Returns the interface's MTU at the time it was opened, if known.
    pub fn mtu(&self) -> Option<u16> {
        self.mtu
    }
}

/// Opens a new queue on the existing interface `name`.
fn open_queue(name: &str, flags: libc::c_int) -> Result<File, OpenNetworkError> {
    let mut request = InterfaceRequest::new(name, flags).ok_or_else(|| OpenNetworkError::InvalidName {
        interface: name.to_owned(),
    })?;
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .custom_flags(libc::O_NONBLOCK | libc::O_CLOEXEC)
        .open("/dev/net/tun")
        .map_err(|err| OpenNetworkError::TunDevice { err })?;
    // SAFETY: `TUNSETIFF` reads and writes a `struct ifreq`. `InterfaceRequest` has the same size and
    // outlives the call.
    if unsafe { ioctl_with_mut_ref(&file, libc::TUNSETIFF, &mut request) } < 0 {
        return Err(attach_error(name, io::Error::last_os_error()));
    }
    Ok(file)
}

/// Checks that no other process has a queue of this multiqueue interface open. A single-queue interface
/// rejects a second user, but a multiqueue one would split its frames between them.
fn check_exclusive(name: &str, index: u32, own_queues: usize) -> Result<(), OpenNetworkError> {
    let open = open_queues::count_open_queues(index).map_err(|err| attach_error(name, err))?;
    match open {
        Some(open) if open as usize > own_queues => Err(OpenNetworkError::Busy {
            interface: name.to_owned(),
        }),
        _ => Ok(()),
    }
}

/// Validates a queue attached by another process, makes it non-blocking and returns its interface's name.
fn adopt_queue(file: &File) -> Result<String, String> {
    let mut request = InterfaceRequest {
        name: [0; NAME_BYTES_MAX],
        value: 0,
        padding: [0; 20],
    };
    // SAFETY: `TUNGETIFF` writes a `struct ifreq`. `InterfaceRequest` has the same size and outlives the
    // call.
    if unsafe { ioctl_with_mut_ref(file, libc::TUNGETIFF, &mut request) } < 0 {
        let err = io::Error::last_os_error();
        return Err(format!("it is not attached to a TAP interface: {err}"));
    }
    if request.value & REQUIRED_FLAGS != REQUIRED_FLAGS {
        return Err("attach it with IFF_TAP, IFF_NO_PI and IFF_VNET_HDR".to_owned());
    }
    if request.value & libc::IFF_DETACH_QUEUE != 0 {
        return Err("the queue is detached; attach it with IFF_ATTACH_QUEUE first".to_owned());
    }
    rustix::io::ioctl_fionbio(file, true).map_err(|err| format!("cannot make it non-blocking: {err}"))?;
    Ok(request.name())
}

fn set_offloads(queue: &File, flags: u32) -> io::Result<()> {
    // SAFETY: `TUNSETOFFLOAD` takes its argument by value.
    let result = unsafe { ioctl_with_val(queue, libc::TUNSETOFFLOAD, flags.into()) };
    if result < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(())
    }
}

/// Attaches or detaches a queue of a multiqueue interface.
fn set_queue(queue: &File, attached: bool) -> io::Result<()> {
    let request = InterfaceRequest {
        name: [0; NAME_BYTES_MAX],
        value: if attached {
            libc::IFF_ATTACH_QUEUE
        } else {
            libc::IFF_DETACH_QUEUE
        },
        padding: [0; 20],
    };
    // SAFETY: `TUNSETQUEUE` reads a `struct ifreq`. `InterfaceRequest` has the same size and outlives the
    // call.
    if unsafe { ioctl_with_ref(queue, libc::TUNSETQUEUE, &request) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

fn ioctl_socket() -> io::Result<OwnedFd> {
    let socket =
        rustix::net::socket_with(AddressFamily::INET, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
    Ok(socket)
}

fn query_mtu(name: &str) -> Option<u16> {
    let socket = ioctl_socket().ok()?;
    let mut request = InterfaceRequest::new(name, 0)?;
    // SAFETY: `SIOCGIFMTU` reads and writes a `struct ifreq`. `InterfaceRequest` has the same size and
    // outlives the call.
    if unsafe { ioctl_with_mut_ref(&socket, libc::SIOCGIFMTU, &mut request) } < 0 {
        return None;
    }
    // The MTU must be at least 68, the IPv4 minimum (section 5.1.4.1), and fit in the 16-bit field.
    u16::try_from(request.value).ok().filter(|mtu| *mtu >= 68)
}

fn attach_error(name: &str, err: io::Error) -> OpenNetworkError {
    let interface = name.to_owned();
    match err.raw_os_error() {
        Some(libc::EBUSY) => OpenNetworkError::Busy { interface },
        Some(libc::EPERM) => OpenNetworkError::PermissionDenied { interface },
        Some(libc::EINVAL) => OpenNetworkError::NotTap { interface },
        _ => OpenNetworkError::Attach { interface, err },
    }
}
