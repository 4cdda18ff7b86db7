//! PCI and USB passthrough, with devices and an IOMMU that the lab's own QEMU emulates.

mod long {
    use std::path::Path;
    use std::process::Command;

    use api::{DeviceObstacle, HostDevice};
    use support::{host_runner, run, tiny_image_state};

    const DISK_MODEL: &str = "1af4:1042";
    const STICK_MODEL: &str = "46f4:0001";
    const DISK_BYTES: u64 = 16 << 20;

    fn lab_hardware(disk: &Path) -> String {
        [
            "-machine q35,kernel-irqchip=split -device intel-iommu,intremap=on,caching-mode=on",
            &format!("-blockdev file,node-name=disk,filename={}", disk.display()),
            "-device pcie-root-port,id=slot1,chassis=1 -device virtio-blk-pci,drive=disk,bus=slot1,iommu_platform=on",
            "-blockdev null-co,node-name=stick,read-zeroes=on -device qemu-xhci -device usb-storage,drive=stick",
        ]
        .join(" ")
    }

    #[test]
    fn guest_uses_pci_and_usb_devices_and_the_host_gets_them_back_after_a_crash() {
        let tests_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
        let output = tempfile::tempdir().expect("create a temporary directory");
        let disk = tempfile::NamedTempFile::new().expect("create the disk");
        disk.as_file().set_len(DISK_BYTES).expect("size the disk");
        let result = run(Command::new(tests_dir.join("lab/run-in-lab"))
            .args(["-t", "900", "-q", &lab_hardware(disk.path()), "-o"])
            .arg(output.path())
            .arg("--")
            .arg(tests_dir.join("lab/passthrough"))
            .arg(host_runner().expect("locate the agent"))
            .arg(tiny_image_state().expect("build Tiny Linux"))
            .arg(tests_dir.join("../target/lab")));
        let read = |name: &str| std::fs::read_to_string(output.path().join(name)).unwrap_or_default();
        assert!(result.is_ok(), "{result:?}\n{}", read("agent.log"));

        let device = |stage: &str, model: &str| {
            let devices: Vec<HostDevice> =
                serde_json::from_str(&read(&format!("{stage}.json"))).expect("parse the devices");
            let found = devices.into_iter().find(|device| device.model == model);
            found.expect("the device is listed")
        };
        assert_eq!(
            device("mounted", DISK_MODEL).obstacle,
            Some(DeviceObstacle::HostDisk)
        );
        for model in [DISK_MODEL, STICK_MODEL] {
            assert!(device("assigned", model).used_by.is_some(), "{model}");
        }
        let refused = read("refused.json");
        assert!(refused.contains("0 of 1 free"), "{refused}");
        let limits = read("limits.txt");
        assert!(limits.contains(&((128_u64 + 1024) << 20).to_string()), "{limits}");
        assert_eq!(
            read("drivers.txt").lines().collect::<Vec<_>>(),
            [
                "before virtio-pci usb-storage",
                "running vfio-pci usbfs",
                "replugged vfio-pci usbfs",
                "released virtio-pci usb-storage",
            ]
        );
        for model in [DISK_MODEL, STICK_MODEL] {
            assert_eq!(device("released", model).used_by, None, "{model}");
        }
    }
}
