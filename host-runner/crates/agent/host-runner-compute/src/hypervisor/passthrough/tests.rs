//! Tests of the inventory, assignments and shared folders, on a fake sysfs tree.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use api::{DeviceBus, DeviceObstacle, DeviceRequest, HostDevice, SharedFolderMount};
use uuid::Uuid;

use super::{FolderError, HostDevices, PassthroughError, SharedFolders};

const GPU: &str = "10de:2204";
const STICK: &str = "1a86:55d4";
const FIRST: Uuid = Uuid::from_u128(1);
const SECOND: Uuid = Uuid::from_u128(2);

/// A root directory with the parts of sysfs and procfs that are read.
struct FakeHost(tempfile::TempDir);

impl FakeHost {
    fn new() -> Self {
        let host = Self(tempfile::tempdir().unwrap());
        for file in [
            "pci/drivers_probe",
            "usb/drivers_probe",
            "pci/drivers/vfio-pci/bind",
        ] {
            host.write(&format!("sys/bus/{file}"), "");
        }
        fs::create_dir(host.path("state")).unwrap();
        host
    }

    fn path(&self, path: &str) -> PathBuf {
        self.0.path().join(path)
    }

    fn write(&self, path: &str, text: &str) {
        fs::create_dir_all(self.path(path).parent().unwrap()).unwrap();
        fs::write(self.path(path), text).unwrap();
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.path(path)).unwrap()
    }

    fn link(&self, path: &str, target: &str) {
        fs::create_dir_all(self.path(target)).unwrap();
        fs::create_dir_all(self.path(path).parent().unwrap()).unwrap();
        let _may_not_exist = fs::remove_file(self.path(path));
        symlink(self.path(target), self.path(path)).unwrap();
    }

    /// Adds a PCI function and returns its directory.
    fn pci(&self, address: &str, model: &str, class: &str, group: Option<u32>) -> String {
        let dir = format!("sys/devices/pci0000:00/{address}");
        let (vendor, device) = model.split_once(':').unwrap();
        for (file, value) in [("vendor", vendor), ("device", device), ("class", class)] {
            self.write(&format!("{dir}/{file}"), &format!("0x{value}\n"));
        }
        self.write(&format!("{dir}/driver_override"), "(null)\n");
        if let Some(group) = group {
            self.link(
                &format!("{dir}/iommu_group"),
                &format!("sys/kernel/iommu_groups/{group}"),
            );
        }
        self.link(&format!("sys/bus/pci/devices/{address}"), &dir);
        dir
    }

    fn set_driver(&self, dir: &str, driver: &str) {
        self.write(&format!("sys/bus/pci/drivers/{driver}/unbind"), "");
        self.link(&format!("{dir}/driver"), &format!("sys/bus/pci/drivers/{driver}"));
    }

    /// Plugs in a USB device with one interface, and returns its directory.
    fn usb(&self, port: &str, model: &str, number: u8) -> String {
        let dir = format!("sys/devices/pci0000:00/0000:00:14.0/usb1/{port}");
        let (vendor, product) = model.split_once(':').unwrap();
        let devnum = number.to_string();
        for (file, value) in [
            ("idVendor", vendor),
            ("idProduct", product),
            ("bDeviceClass", "00"),
            ("busnum", "1"),
            ("devnum", &devnum),
        ] {
            self.write(&format!("{dir}/{file}"), value);
        }
        self.write(&format!("dev/bus/usb/001/{number:03}"), "");
        self.link(&format!("sys/bus/usb/devices/{port}"), &dir);
        self.link(
            &format!("sys/bus/usb/devices/{port}:1.0"),
            &format!("{dir}/{port}:1.0"),
        );
        dir
    }

    fn unplug(&self, port: &str) {
        fs::remove_file(self.path(&format!("sys/bus/usb/devices/{port}"))).unwrap();
    }

    /// Adds the partition `sda1`, number 8:1, below a directory.
    fn partition(&self, parent: &str) {
        self.write(&format!("{parent}/sda/sda1/dev"), "8:1\n");
        self.link("sys/class/block/sda1", &format!("{parent}/sda/sda1"));
    }

    /// Returns a new handle each time, as a restarted agent would have.
    fn devices(&self) -> HostDevices {
        HostDevices::below(self.0.path(), &self.path("state"), true)
    }

    fn device(&self, address: &str) -> HostDevice {
        let all = self.devices().list().unwrap();
        all.into_iter().find(|device| device.address == address).unwrap()
    }

    fn usb_nodes(&self, id: Uuid) -> Vec<String> {
        let devices = self.devices().usb_devices(id).unwrap();
        let number = |node: &Path| node.file_name().unwrap().to_string_lossy().into_owned();
        devices.iter().map(|device| number(&device.node)).collect()
    }
}

fn by_model(bus: DeviceBus, model: &str) -> [DeviceRequest; 1] {
    [DeviceRequest {
        bus,
        model: Some(model.to_owned()),
        address: None,
    }]
}

#[test]
fn devices_are_listed_with_names_and_functions_but_without_bridges_and_hubs() {
    let host = FakeHost::new();
    host.write(
        "usr/share/misc/pci.ids",
        "# list\n10de  NVIDIA\n# note\n\t2204  RTX 3090\n\t\t10de 147d  Founders\n8086  Intel\n1000  Other\n\t1521  Wrong\n",
    );
    host.pci("0000:00:01.0", "8086:1901", "060400", Some(1));
    host.pci("0000:01:00.0", GPU, "030000", Some(1));
    host.pci("0000:01:00.1", "10de:1aef", "040300", Some(2));
    host.pci("0000:02:00.0", "8086:1521", "020000", Some(3));
    host.pci("0000:02:00.1", "8086:1521", "020000", Some(4));
    let hub = host.usb("1-1", "05e3:0610", 2);
    host.write(&format!("{hub}/bDeviceClass"), "09\n");
    let stick = host.usb("1-1.2", STICK, 3);
    host.write(&format!("{stick}/product"), "Zigbee\u{1b} dongle\n");
    let devices = host.devices().list().unwrap();
    let listed: Vec<_> = devices
        .iter()
        .map(|device| (device.address.as_str(), device.name.as_str()))
        .collect();
    assert_eq!(
        listed,
        [
            ("0000:01:00.0", "NVIDIA RTX 3090"),
            ("0000:02:00.0", "Intel 8086:1521"),
            ("0000:02:00.1", "Intel 8086:1521"),
            ("1-1.2", "Zigbee dongle"),
        ]
    );
    assert!(devices[0].is_gpu && devices.iter().all(|device| device.obstacle.is_none()));
    assert_eq!(devices[0].functions, ["0000:01:00.1"]);
    let unprivileged = HostDevices::below(host.0.path(), &host.path("state"), false);
    assert_eq!(
        unprivileged.list().unwrap()[0].obstacle,
        Some(DeviceObstacle::NotPrivileged)
    );
}

#[test]
fn pci_device_needs_an_iommu_group_of_its_own() {
    let host = FakeHost::new();
    host.pci("0000:01:00.0", GPU, "030000", None);
    host.pci("0000:02:00.0", GPU, "030000", Some(5));
    host.pci("0000:03:00.0", "8086:1521", "020000", Some(5));
    assert_eq!(
        host.device("0000:01:00.0").obstacle,
        Some(DeviceObstacle::NoIommu)
    );
    assert_eq!(
        host.device("0000:02:00.0").obstacle,
        Some(DeviceObstacle::SharedIommuGroup)
    );
}

#[test]
fn disk_in_use_blocks_its_device_and_its_controller() {
    let zfs_label = (
        "run/udev/data/b8:1",
        "E:ID_FS_TYPE=zfs_member\nE:ID_FS_LABEL=tank\n",
    );
    let obstacles = |files: &[(&str, &str)]| {
        let host = FakeHost::new();
        host.pci("0000:00:14.0", "8086:a36d", "0c0330", Some(1));
        host.usb("1-2", STICK, 3);
        host.partition(&host.usb("1-1", "0781:5581", 2));
        for (path, text) in files {
            host.write(path, text);
        }
        ["0000:00:14.0", "1-1", "1-2"].map(|address| host.device(address).obstacle)
    };
    let uses: [&[(&str, &str)]; 6] = [
        &[("proc/self/mountinfo", "29 1 8:1 / / rw - ext4 /dev/root rw\n")],
        &[("proc/swaps", "Filename Type\n/dev/sda1 partition 1024 0 -2\n")],
        &[("sys/class/block/sda1/holders/dm-0", "")],
        &[("sys/class/block/sda1/holders/md0", "")],
        &[("sys/fs/btrfs/1234/devices/sda1", "")],
        &[zfs_label, ("proc/spl/kstat/zfs/tank/state", "ONLINE")],
    ];
    let blocked = Some(DeviceObstacle::HostDisk);
    for files in uses {
        assert_eq!(obstacles(files), [blocked, blocked, None], "{files:?}");
    }
    assert_eq!(
        obstacles(&[zfs_label, ("proc/spl/kstat/zfs/other/state", "ONLINE")]),
        [None; 3]
    );
}

#[test]
fn multipath_nvme_disk_blocks_its_controller() {
    let host = FakeHost::new();
    let controller = host.pci("0000:04:00.0", "144d:a808", "010802", Some(1));
    let subsystem = "sys/devices/virtual/nvme-subsystem/nvme-subsys0";
    host.link(&format!("{subsystem}/nvme0"), &format!("{controller}/nvme/nvme0"));
    host.partition(subsystem);
    host.write("proc/self/mountinfo", "29 1 8:1 / / rw - xfs /dev/root rw\n");
    assert_eq!(
        host.device("0000:04:00.0").obstacle,
        Some(DeviceObstacle::HostDisk)
    );
}

#[test]
fn interface_with_a_route_or_an_upper_device_is_blocked() {
    let obstacle = |path: &str, text: &str| {
        let host = FakeHost::new();
        let nic = host.pci("0000:02:00.0", "8086:1521", "020000", Some(1));
        host.link("sys/class/net/eno1", &format!("{nic}/net/eno1"));
        host.write(path, text);
        host.device("0000:02:00.0").obstacle
    };
    for (path, text) in [
        ("proc/net/route", "Iface\tDestination\neno1\t00000000\n"),
        (
            "proc/net/ipv6_route",
            "20010db8000000000000000000000000 40 eno1\n",
        ),
        ("sys/class/net/eno1/upper_br0", ""),
        ("sys/class/net/eno1/upper_bond0", ""),
        ("sys/class/net/eno1/upper_eno1.20", ""),
    ] {
        assert_eq!(obstacle(path, text), Some(DeviceObstacle::HostNetwork), "{path}");
    }
    assert_eq!(
        obstacle(
            "proc/net/ipv6_route",
            "fe800000000000000000000000000000 40 eno1\n"
        ),
        None
    );
}

#[test]
fn concurrent_starts_never_get_the_same_device() {
    let host = FakeHost::new();
    for bus in 1..=3 {
        host.pci(&format!("0000:0{bus}:00.0"), GPU, "030000", Some(bus));
    }
    let acquire = |id| {
        host.devices()
            .acquire(Uuid::from_u128(id), &by_model(DeviceBus::Pci, GPU))
    };
    let results: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..8).map(|id| scope.spawn(move || acquire(id))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    let mut assigned: Vec<String> = results.iter().flatten().flatten().flatten().cloned().collect();
    assigned.sort();
    assert_eq!(assigned, ["0000:01:00.0", "0000:02:00.0", "0000:03:00.0"]);
    for error in results.into_iter().filter_map(Result::err) {
        assert_eq!(error.to_string(), "needs 1 of device PCI 10de:2204, 0 of 3 free");
    }
}

#[test]
fn pci_device_returns_to_its_driver_unless_it_was_bound_to_vfio_before() {
    let host = FakeHost::new();
    let video = host.pci("0000:01:00.0", GPU, "030000", Some(1));
    let audio = host.pci("0000:01:00.1", "10de:1aef", "040300", Some(1));
    host.set_driver(&video, "nouveau");
    host.set_driver(&audio, "vfio-pci");
    let acquire = || {
        host.devices()
            .acquire(FIRST, &by_model(DeviceBus::Pci, GPU))
            .unwrap()
    };
    assert_eq!(acquire(), [["0000:01:00.0", "0000:01:00.1"]]);
    assert_eq!(host.read(&format!("{video}/driver_override")), "vfio-pci");
    assert_eq!(host.read("sys/bus/pci/drivers/nouveau/unbind"), "0000:01:00.0");
    assert_eq!(host.read("sys/bus/pci/drivers/vfio-pci/bind"), "0000:01:00.0");
    host.set_driver(&video, "vfio-pci");

    acquire();
    assert_eq!(
        host.read("sys/bus/pci/drivers_probe"),
        "",
        "a restart keeps the device"
    );
    assert_eq!(host.device("0000:01:00.0").used_by, Some(FIRST));

    host.devices().release(FIRST).unwrap();
    assert_eq!(host.read(&format!("{video}/driver_override")), "\n");
    assert_eq!(host.read("sys/bus/pci/drivers/vfio-pci/unbind"), "0000:01:00.0");
    assert_eq!(host.read("sys/bus/pci/drivers_probe"), "0000:01:00.0");
    assert_eq!(host.read(&format!("{audio}/driver_override")), "(null)\n");
    assert_eq!(host.device("0000:01:00.0").used_by, None);
}

#[test]
fn usb_request_by_model_follows_its_device_to_another_port() {
    let host = FakeHost::new();
    host.usb("1-1", STICK, 2);
    host.usb("1-2", STICK, 3);
    for id in [FIRST, SECOND] {
        host.devices()
            .acquire(id, &by_model(DeviceBus::Usb, STICK))
            .unwrap();
    }
    assert_eq!(host.usb_nodes(FIRST), ["002"]);
    host.unplug("1-1");
    assert!(
        host.usb_nodes(FIRST).is_empty(),
        "the other guest's device is not taken"
    );
    host.usb("1-3", STICK, 4);
    assert_eq!(host.usb_nodes(SECOND), ["003"]);
    assert_eq!(host.usb_nodes(FIRST), ["004"]);
    host.devices().release(FIRST).unwrap();
    assert_eq!(host.read("sys/bus/usb/drivers_probe"), "1-3:1.0");
}

#[test]
fn unplugged_usb_device_prevents_a_start_but_not_a_restart() {
    let (host, requests) = (FakeHost::new(), by_model(DeviceBus::Usb, STICK));
    let devices = host.devices();
    host.usb("1-1", STICK, 2);
    devices.acquire(FIRST, &requests).unwrap();
    host.unplug("1-1");
    assert_eq!(devices.required_at_start(FIRST, &requests), []);
    devices.acquire(FIRST, &requests).unwrap();
    host.usb("1-2", STICK, 3);
    assert_eq!(host.usb_nodes(FIRST), ["003"]);

    host.unplug("1-2");
    devices.release(FIRST).unwrap();
    assert_eq!(devices.required_at_start(FIRST, &requests), requests);
    assert!(devices.acquire(FIRST, &requests).is_err());
}

#[test]
fn usb_request_by_port_gets_any_device_there_that_the_host_does_not_use() {
    let host = FakeHost::new();
    host.usb("1-1", STICK, 2);
    let request = DeviceRequest {
        bus: DeviceBus::Usb,
        model: None,
        address: Some("1-1".to_owned()),
    };
    host.devices().acquire(FIRST, &[request]).unwrap();
    host.unplug("1-1");
    host.usb("1-2", STICK, 3);
    assert!(host.usb_nodes(FIRST).is_empty());
    host.partition(&host.usb("1-1", "0781:5581", 4));
    assert_eq!(host.usb_nodes(FIRST), ["004"]);
    host.write("proc/self/mountinfo", "29 1 8:1 / /mnt rw - vfat /dev/sda1 rw\n");
    assert!(host.usb_nodes(FIRST).is_empty());
}

#[test]
fn shared_folder_cannot_expose_the_state_directory_or_be_redirected() {
    let host = FakeHost::new();
    let folders = SharedFolders::new(&host.path("state"));
    host.write("state/instances/file", "");
    for path in ["", "state", "state/instances"] {
        let result = folders.add("media", &host.path(path));
        assert!(matches!(result, Err(FolderError::ExposesState(_))), "{path}");
    }
    let mount = SharedFolderMount {
        name: "media".to_owned(),
        read_only: true,
    };
    assert!(matches!(
        folders.resolve(&mount),
        Err(PassthroughError::Refused(_))
    ));
    fs::create_dir(host.path("media")).unwrap();
    folders.add("media", &host.path("media")).unwrap();
    assert!(folders.resolve(&mount).unwrap().read_only);
    fs::remove_dir(host.path("media")).unwrap();
    host.link("media", "state");
    assert!(matches!(
        folders.resolve(&mount),
        Err(PassthroughError::FolderMoved { .. })
    ));
}
