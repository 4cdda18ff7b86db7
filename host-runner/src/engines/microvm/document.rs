//! The document that tells the monitor what its machine is made of. Pure.
//!
//! Sockets are named relative to the guest's runtime folder, which is the monitor's working directory: a socket's path may have 107
//! bytes, and a state directory may be anywhere.

use api::{DiskLimit, NetworkLimit};
use microvm_api::{
    BalloonConfig, BootConfig, BucketConfig, DiskConfig, DiskFormat, IntroductionConfig, MachineConfig,
    NetworkBackend, NetworkConfig, RateLimits, VsockConfig,
};

use super::notify::NOTIFY_PORT;
use crate::device_name::device_name;
use crate::disks::Format;
use crate::engines::{CLOCK_PARAMETERS, FIRST_BOOT, LaunchOrder, Membership, NetworkCard};
use crate::images::KernelFiles;

/// The document, in the runtime folder.
pub const CONFIG_FILE: &str = "config.json";
/// The control socket.
pub const API_SOCKET: &str = "api.sock";
/// The serial console's socket.
pub const SERIAL_SOCKET: &str = "serial.sock";
/// Where the monitor finds the guest's network.
pub const NETWORK_SOCKET: &str = "net.sock";
/// Where the monitor's end of its guest's vsock is; a guest that connects to port P of the host arrives at this name with `_P` behind it.
pub const VSOCK_SOCKET: &str = "vsock";
/// What the monitor leaves of its guest's end.
pub const ENDING_FILE: &str = "ending.json";

/// The guest's address on its vsock: the first that means nothing else.
const GUEST_ADDRESS: u32 = 3;

/// The word on its kernel's command line by which an image says that its guests can ask who they are.
const ASKS: &str = "millpond.asks=1";
/// What a guest finds in the place of its name that is to ask.
const ASK: &str = "?";

/// What the monitor is told of one guest, which this kernel starts.
pub fn document(order: &LaunchOrder, kernel: &KernelFiles) -> MachineConfig {
    let asks =
        order.membership != Membership::None && kernel.command_line.split(' ').any(|word| word == ASKS);
    let boot = BootConfig {
        kernel: kernel.path.clone(),
        initrd: kernel.initrd.clone(),
        command_line: command_line(if asks { ASK } else { &order.name }, kernel),
    };
    let disks = order.disks.iter().enumerate().filter_map(|(index, disk)| {
        // What lies below it, the monitor finds by the names in the files, which the agent has looked at.
        let top = disk.chain.first()?;
        Some(DiskConfig {
            id: device_name("disk", index),
            path: top.path.clone(),
            format: match top.format {
                Format::Raw => DiskFormat::Raw,
                Format::Qcow2 => DiskFormat::Qcow2,
            },
            read_only: false,
            direct: false,
            limit: disk_limit(disk.limit),
        })
    });
    let first_boot = order.first_boot.iter().map(|disk| DiskConfig {
        id: FIRST_BOOT.to_owned(),
        path: disk.path.clone(),
        format: DiskFormat::Raw,
        read_only: true,
        direct: false,
        limit: RateLimits::default(),
    });
    // There is one passt for a guest, and it is one network.
    let is_connected = |(index, card): &(usize, &NetworkCard)| *index == 0 || card.port.is_some();
    let networks = order.networks.iter().enumerate().filter(is_connected);
    let networks = networks.map(|(index, card)| NetworkConfig {
        id: device_name("net", index),
        mac: card.mac.to_string(),
        backend: match &card.port {
            Some(port) => NetworkBackend::Tap {
                name: port.name.clone(),
                vhost: true,
                queue_pairs: None,
            },
            None => NetworkBackend::Stream {
                path: NETWORK_SOCKET.into(),
            },
        },
        limit: network_limit(card.limit),
    });
    // More vCPUs than can be written are more than the monitor takes: it refuses them by name.
    let vcpus = u8::try_from(order.vcpus).unwrap_or(u8::MAX);
    MachineConfig {
        disks: disks.chain(first_boot).collect(),
        networks: networks.collect(),
        // Each monitor has a vsock of its own: their guests may all have the same address.
        vsock: Some(VsockConfig {
            cid: GUEST_ADDRESS,
            path: VSOCK_SOCKET.into(),
        }),
        // Nothing is taken from the guest: what it does not use goes back to the machine by itself.
        balloon: Some(BalloonConfig { size_mib: 0 }),
        serial_socket: Some(SERIAL_SOCKET.into()),
        api_socket: Some(API_SOCKET.into()),
        ending_file: Some(ENDING_FILE.into()),
        paused: true,
        restore: order.memory_file.iter().cloned().collect(),
        introduction: asks.then(|| IntroductionConfig {
            name: order.name.clone(),
            state: None,
        }),
        ..MachineConfig::new(order.id.to_string(), vcpus, order.memory.0, boot)
    }
}

/// A limit, of which a tenth of a second's worth can be used at once, as with QEMU.
fn bucket(per_second: u64) -> BucketConfig {
    BucketConfig {
        per_second,
        burst: per_second.div_ceil(10),
    }
}

/// The limits of a disk.
fn disk_limit(limit: DiskLimit) -> RateLimits {
    RateLimits {
        bytes: limit.mib_per_second.map(|mib| bucket(u64::from(mib) << 20)),
        operations: limit.requests_per_second.map(|requests| bucket(requests.into())),
    }
}

/// The limits of a network interface: each direction has them.
fn network_limit(limit: NetworkLimit) -> RateLimits {
    const BYTES_PER_MBIT: u64 = 125_000;
    RateLimits {
        bytes: limit
            .mbit_per_second
            .map(|mbit| bucket(u64::from(mbit) * BYTES_PER_MBIT)),
        operations: limit.frames_per_second.map(|frames| bucket(frames.into())),
    }
}

/// The image's own command line and the guest's name. A kernel that panics ends its machine at once, so that the agent learns of it, and
/// has one clock to look at; an image that has its own wish keeps it, since what comes later on a kernel's command line counts. A systemd learns
/// where it can tell that it has started all; other guests do not mind.
fn command_line(name: &str, kernel: &KernelFiles) -> String {
    let notify = format!("systemd.set_credential=vmm.notify_socket:vsock-stream:2:{NOTIFY_PORT}");
    let text = format!(
        "panic=-1 {CLOCK_PARAMETERS} {notify} {} millpond.name={name}",
        kernel.command_line
    );
    text.trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engines::tests::{disk, new_member, order};

    fn kernel() -> KernelFiles {
        KernelFiles {
            path: "/images/vmlinuz".into(),
            initrd: None,
            command_line: "console=ttyS0 quiet".into(),
        }
    }

    #[test]
    fn the_machine_is_as_ordered_and_held() {
        let document = document(&order(), &kernel());
        assert_eq!((document.cpus.count, document.memory.size_mib), (2, 128));
        assert_eq!(document.boot.initrd, None);
        assert!(document.paused && document.restore.is_empty());
        assert_eq!(document.balloon, Some(BalloonConfig { size_mib: 0 }));
        assert_eq!(document.vsock.map(|vsock| vsock.cid), Some(3));
        assert_eq!(document.disks, []);
        assert_eq!(document.networks[0].mac, "52:00:00:00:00:01");
    }

    #[test]
    fn the_guest_is_told_its_name_and_an_images_wish_about_panics_comes_later() {
        let kernel = KernelFiles {
            command_line: "console=ttyS0 panic=5".into(),
            ..kernel()
        };
        assert_eq!(
            document(&order(), &kernel).boot.command_line,
            "panic=-1 tsc=nowatchdog systemd.set_credential=vmm.notify_socket:vsock-stream:2:1024 console=ttyS0 panic=5 millpond.name=tiny-1"
        );
    }

    #[test]
    fn a_member_asks_for_its_name_where_its_image_can() {
        let can = new_member().boot.kernel.unwrap();
        let member = document(&new_member(), &can);
        assert!(member.boot.command_line.ends_with(" millpond.name=?"));
        assert_eq!(member.introduction.unwrap().name, "tiny-1");
        for other in [document(&order(), &can), document(&new_member(), &kernel())] {
            assert!(other.boot.command_line.ends_with(" millpond.name=tiny-1"));
            assert_eq!(other.introduction, None);
        }
    }

    #[test]
    fn a_disk_has_its_format_and_its_path_is_only_a_path() {
        let mut order = order();
        order.disks = vec![disk("/state/a,\"b\"/disk.raw")];
        let told = |order: &LaunchOrder| document(order, &kernel()).disks[0].clone();
        assert_eq!(told(&order).path, std::path::Path::new("/state/a,\"b\"/disk.raw"));
        assert_eq!(told(&order).format, DiskFormat::Raw);
        order.disks[0].chain[0].format = Format::Qcow2;
        assert_eq!(told(&order).format, DiskFormat::Qcow2);
    }

    #[test]
    fn a_disk_is_as_fast_as_it_may_be() {
        let mut order = order();
        order.disks = vec![disk("/state/disk.raw")];
        let limit = |order: &LaunchOrder| document(order, &kernel()).disks[0].limit.clone();
        assert_eq!(limit(&order), RateLimits::default());
        order.disks[0].limit = DiskLimit {
            mib_per_second: Some(20),
            requests_per_second: Some(7),
        };
        let expected = RateLimits {
            bytes: Some(BucketConfig {
                per_second: 20 << 20,
                burst: 2 << 20,
            }),
            operations: Some(BucketConfig {
                per_second: 7,
                burst: 1,
            }),
        };
        assert_eq!(limit(&order), expected);
    }

    #[test]
    fn a_network_is_as_fast_as_it_may_be() {
        let mut order = order();
        let limit = |order: &LaunchOrder| document(order, &kernel()).networks[0].limit.clone();
        assert_eq!(limit(&order), RateLimits::default());
        order.networks[0].limit = NetworkLimit {
            mbit_per_second: Some(8),
            frames_per_second: Some(7),
        };
        let expected = RateLimits {
            bytes: Some(BucketConfig {
                per_second: 1_000_000,
                burst: 100_000,
            }),
            operations: Some(BucketConfig {
                per_second: 7,
                burst: 1,
            }),
        };
        assert_eq!(limit(&order), expected);
    }
}
