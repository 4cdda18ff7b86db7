//! Builds the VMM's JSON configuration for a guest. No I/O.
//!
//! Socket paths are relative to the guest's runtime directory, which is the VMM's working directory. An
//! absolute path could exceed the 107-byte limit on socket addresses.

use api::{DiskLimit, NetworkLimit};
use microvm_api::{
    BalloonConfig, BootConfig, BucketConfig, DiskConfig, DiskFormat, IdentityHandshakeConfig, NetworkBackend,
    NetworkConfig, RateLimits, VmConfig, VsockConfig,
};

use crate::hypervisor::{CLOCK_PARAMETERS, GuestNic, LaunchConfig, ServiceMembership};
use crate::images::KernelFiles;
use crate::state::device_name::device_name;
use crate::storage::disks::LayerFormat;

/// The VM configuration, in the runtime directory.
pub const CONFIG_FILE: &str = "config.json";
/// The control socket.
pub const API_SOCKET: &str = "api.sock";
/// The serial console's socket.
pub const SERIAL_SOCKET: &str = "serial.sock";
/// Socket through which the VMM connects to its network backend.
pub const NETWORK_SOCKET: &str = "net.sock";
/// Host end of the guest's vsock. A guest connection to host port P arrives at this name with the suffix
/// `_P`.
pub const VSOCK_SOCKET: &str = "vsock";
/// File in which the VMM records why the guest exited.
pub const EXIT_RECORD_FILE: &str = "ending.json";

/// The guest's vsock CID: the lowest unreserved value.
const GUEST_CID: u32 = 3;

/// Kernel parameter by which an image declares that its guests can request their identity at boot.
const IDENTITY_REQUEST_PARAMETER: &str = "millpond.asks=1";
/// Passed instead of the name to make the guest request its identity.
const NAME_PLACEHOLDER: &str = "?";

/// Host vsock port to which guests send notifications.
pub const NOTIFY_PORT: u32 = 1024;

/// Builds the configuration for a guest that boots `kernel`.
pub fn build_vm_config(config: &LaunchConfig, kernel: &KernelFiles) -> VmConfig {
    let requests_identity = config.membership != ServiceMembership::None
        && kernel
            .command_line
            .split(' ')
            .any(|parameter| parameter == IDENTITY_REQUEST_PARAMETER);
    let boot = BootConfig {
        kernel: kernel.path.clone(),
        initrd: kernel.initrd.clone(),
        command_line: kernel_command_line(
            if requests_identity {
                NAME_PLACEHOLDER
            } else {
                &config.name
            },
            kernel,
        ),
    };
    let disks = config.disks.iter().enumerate().filter_map(|(index, disk)| {
        // The VMM follows the backing file names in the image headers, which the agent has validated.
        let top = disk.chain().first()?;
        Some(DiskConfig {
            id: device_name("disk", index),
            path: top.path.clone(),
            format: disk_format(top.format),
            read_only: false,
            direct: false,
            limit: disk_rate_limits(disk.limit),
        })
    });
    let read_only_disks = config.read_only_disks().map(|(name, path)| DiskConfig {
        id: name.to_owned(),
        path: path.to_owned(),
        format: DiskFormat::Raw,
        read_only: true,
        direct: false,
        limit: RateLimits::default(),
    });
    // A guest has one passt, which serves only the first NIC.
    let is_connected = |(index, nic): &(usize, &GuestNic)| *index == 0 || nic.tap.is_some();
    let networks = config.nics.iter().enumerate().filter(is_connected);
    let networks = networks.map(|(index, nic)| NetworkConfig {
        id: device_name("net", index),
        mac: nic.mac.to_string(),
        backend: match &nic.tap {
            Some(tap) => NetworkBackend::Tap {
                name: tap.name.clone(),
                vhost: true,
                queue_pairs: None,
            },
            None => NetworkBackend::Stream {
                path: NETWORK_SOCKET.into(),
            },
        },
        limit: network_rate_limits(nic.limit),
    });
    // Saturate; the VMM then rejects the count with a specific error.
    let vcpus = u8::try_from(config.vcpus).unwrap_or(u8::MAX);
    VmConfig {
        disks: disks.chain(read_only_disks).collect(),
        networks: networks.collect(),
        // Each VMM has a private vsock, so all guests can use the same CID.
        vsock: Some(VsockConfig {
            cid: GUEST_CID,
            path: VSOCK_SOCKET.into(),
        }),
        // The balloon is never inflated; the guest returns its free pages to the host automatically.
        balloon: Some(BalloonConfig { size_mib: 0 }),
        serial_socket: Some(SERIAL_SOCKET.into()),
        api_socket: Some(API_SOCKET.into()),
        ending_file: Some(EXIT_RECORD_FILE.into()),
        paused: true,
        restore: config.memory_file.iter().cloned().collect(),
        introduction: requests_identity.then(|| IdentityHandshakeConfig {
            name: config.name.clone(),
            state: None,
        }),
        ..VmConfig::new(config.id.to_string(), vcpus, config.memory.0, boot)
    }
}

/// Returns a token bucket with a burst of 100 ms, as in QEMU.
fn token_bucket(per_second: u64) -> BucketConfig {
    BucketConfig {
        per_second,
        burst: per_second.div_ceil(10),
    }
}

fn disk_rate_limits(limit: DiskLimit) -> RateLimits {
    RateLimits {
        bytes: limit.mib_per_second.map(|mib| token_bucket(u64::from(mib) << 20)),
        operations: limit
            .requests_per_second
            .map(|requests| token_bucket(requests.into())),
    }
}

/// Returns the VMM's name for a layer's format.
pub(super) fn disk_format(format: LayerFormat) -> DiskFormat {
    match format {
        LayerFormat::Raw => DiskFormat::Raw,
        LayerFormat::Qcow2 => DiskFormat::Qcow2,
    }
}

/// Returns a NIC's rate limits, which apply to each direction separately.
fn network_rate_limits(limit: NetworkLimit) -> RateLimits {
    const BYTES_PER_MBIT: u64 = 125_000;
    RateLimits {
        bytes: limit
            .mbit_per_second
            .map(|mbit| token_bucket(u64::from(mbit) * BYTES_PER_MBIT)),
        operations: limit.frames_per_second.map(|frames| token_bucket(frames.into())),
    }
}

/// Builds the kernel command line from the defaults, the image's parameters and the guest's name.
///
/// By default a panic ends the VM immediately so that the agent notices, the TSC watchdog is off, and systemd
/// gets a socket for readiness notifications (other guests ignore it). The image can override these because
/// later parameters win.
fn kernel_command_line(name: &str, kernel: &KernelFiles) -> String {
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
    use crate::hypervisor::tests::{launch_config, layered_disk, new_member_config, raw_disk};

    fn kernel() -> KernelFiles {
        KernelFiles {
            path: "/images/vmlinuz".into(),
            initrd: None,
            command_line: "console=ttyS0 quiet".into(),
        }
    }

    #[test]
    fn config_matches_launch_and_starts_paused() {
        let vm = build_vm_config(&launch_config(), &kernel());
        assert_eq!((vm.cpus.count, vm.memory.size_mib), (2, 128));
        assert_eq!(vm.boot.initrd, None);
        assert!(vm.paused && vm.restore.is_empty());
        assert_eq!(vm.balloon, Some(BalloonConfig { size_mib: 0 }));
        assert_eq!(vm.vsock.map(|vsock| vsock.cid), Some(3));
        assert_eq!(vm.disks, []);
        assert_eq!(vm.networks[0].mac, "52:00:00:00:00:01");
    }

    #[test]
    fn image_parameters_follow_defaults_and_precede_name() {
        let kernel = KernelFiles {
            command_line: "console=ttyS0 panic=5".into(),
            ..kernel()
        };
        assert_eq!(
            build_vm_config(&launch_config(), &kernel).boot.command_line,
            "panic=-1 tsc=nowatchdog systemd.set_credential=vmm.notify_socket:vsock-stream:2:1024 console=ttyS0 panic=5 millpond.name=tiny-1"
        );
    }

    #[test]
    fn member_requests_identity_if_image_supports_it() {
        let capable_kernel = new_member_config().boot.kernel.unwrap();
        let member = build_vm_config(&new_member_config(), &capable_kernel);
        assert!(member.boot.command_line.ends_with(" millpond.name=?"));
        assert_eq!(member.introduction.unwrap().name, "tiny-1");
        for other in [
            build_vm_config(&launch_config(), &capable_kernel),
            build_vm_config(&new_member_config(), &kernel()),
        ] {
            assert!(other.boot.command_line.ends_with(" millpond.name=tiny-1"));
            assert_eq!(other.introduction, None);
        }
    }

    #[test]
    fn disk_path_and_format_are_passed_verbatim() {
        let mut config = launch_config();
        config.disks = vec![raw_disk("/state/a,\"b\"/disk.raw")];
        let first_disk = |config: &LaunchConfig| build_vm_config(config, &kernel()).disks[0].clone();
        assert_eq!(
            first_disk(&config).path,
            std::path::Path::new("/state/a,\"b\"/disk.raw")
        );
        assert_eq!(first_disk(&config).format, DiskFormat::Raw);
        config.disks = vec![layered_disk(&[("/state/disk.qcow2", LayerFormat::Qcow2)])];
        assert_eq!(first_disk(&config).format, DiskFormat::Qcow2);
    }

    #[test]
    fn disk_limit_becomes_token_buckets() {
        let mut config = launch_config();
        config.disks = vec![raw_disk("/state/disk.raw")];
        let limit = |config: &LaunchConfig| build_vm_config(config, &kernel()).disks[0].limit.clone();
        assert_eq!(limit(&config), RateLimits::default());
        config.disks[0].limit = DiskLimit {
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
        assert_eq!(limit(&config), expected);
    }

    #[test]
    fn network_limit_becomes_token_buckets() {
        let mut config = launch_config();
        let limit = |config: &LaunchConfig| build_vm_config(config, &kernel()).networks[0].limit.clone();
        assert_eq!(limit(&config), RateLimits::default());
        config.nics[0].limit = NetworkLimit {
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
        assert_eq!(limit(&config), expected);
    }
}
