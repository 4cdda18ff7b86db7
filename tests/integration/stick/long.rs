//! The stick on emulated PCs. `STICK` names an image to use instead of building one.

use std::path::Path;
use std::process::Command;

use api::{HardwareCheckKind, HardwareOutcome, WaitingHost, WaitingHostDetails, WaitingStage};
use support::{run, wait_until};

use super::site::{Firmware, Screen, Site, TIMEOUT, stick_image};
use crate::agent_host::AgentHost;
use crate::pool_cli::CommandLine as _;

const REFUSED: i32 = 5;

/// What the last owner has left: Windows on the first disk, and on the second, LVM and a file system that was not unmounted.
const OLD_VOLUMES: &str = r#"
printf 'label: gpt\nsize=1GiB, type=EBD0A0A2-B9E5-4433-87C0-68B6B72699C7\n' | sfdisk -q "$1"
printf 'label: dos\nsize=1GiB, type=8e\nsize=1GiB, type=83\n' | sfdisk -q "$2"
trap 'losetup --detach $ntfs $lvm' EXIT
ntfs=$(losetup --find --show --offset 1MiB --sizelimit 1GiB "$1") lvm=$(losetup --find --show --offset 1MiB --sizelimit 1GiB "$2")
mkntfs --quiet --fast --force "$ntfs"
lvm vgcreate --driverloaded n --autobackup n --devices "$lvm" old "$lvm"
lvm lvcreate --driverloaded n --autobackup n --devices "$lvm" --activate n --zero n --size 100M old
truncate -s 1G ext4 && mkfs.ext4 -q ext4 && debugfs -w -R 'feature needs_recovery' ext4
dd if=ext4 of="$2" bs=1M seek=1025 conv=notrunc,sparse status=none"#;

fn lacks_tools() -> bool {
    prerequisites::lacks_root()
        || ["mmdebstrap", "zbarimg", "mkntfs", "lvm"]
            .into_iter()
            .any(prerequisites::lacks_program)
}

/// Returns a pool of one host on the site's LAN.
fn start_pool(site: &Site) -> AgentHost {
    let host = AgentHost::new();
    site.desktop
        .0
        .add_veth_pair("port1", &host.netns, "to-switch")
        .expect("host is plugged in");
    site.shell("/sbin/ip link set port1 master switch");
    host.exec("ip", &["address", "add", "198.19.7.1/24", "dev", "to-switch"]);
    host
}

fn argument(screen: &Screen) -> String {
    format!("{}={}", screen.address, screen.words)
}

fn details(pool: &AgentHost, screen: &Screen) -> WaitingHostDetails {
    let json = pool.succeed(&format!("host waiting {} --json", argument(screen)));
    serde_json::from_str(&json).expect("the details are JSON")
}

fn wait_for_stage(pool: &AgentHost, stage: WaitingStage) {
    let is_there = || {
        let waiting: Vec<WaitingHost> = serde_json::from_str(&pool.succeed("host waiting --json")).ok()?;
        waiting.iter().any(|pc| pc.stage == stage).then_some(())
    };
    wait_until("the PC reaches a stage", TIMEOUT, is_there)
        .unwrap_or_else(|error| panic!("{stage:?}: {error}"));
}

fn copy_sparse(from: &Path, to: &Path) {
    run(Command::new("cp").arg("--sparse=always").args([from, to])).expect("disk is copied");
}

#[test]
fn image_has_no_secret_and_no_identity() {
    if lacks_tools() {
        return;
    }
    let dir = tempfile::tempdir().expect("directory is created");
    let list = r#"xorriso -report_about FAILURE -osirrox on -indev "$1" -extract /live live
        for layer in live/*.squashfs; do unsquashfs -lls -dest '' "$layer"; done"#;
    let mut command = Command::new("sh");
    let listing = run(command
        .args(["-ec", list, "sh"])
        .arg(stick_image())
        .current_dir(&dir))
    .expect("the image is read");

    let size_of = |path: &str| {
        listing
            .lines()
            .find(|line| line.ends_with(path))?
            .split_whitespace()
            .nth(2)
    };
    assert_eq!(size_of(" /etc/machine-id"), Some("0"));
    assert!(size_of(" /opt/millpond-stick/millpond-stick").is_some());
    for name in [
        "ssh_host_",
        "/var/lib/systemd/random-seed",
        "credential.secret",
        "identity.json",
        "/var/lib/millpond/host-id",
        "/.ssh/",
        "/etc/ssl/private/",
    ] {
        assert!(!listing.contains(name), "the image has {name}");
    }
}

#[test]
fn check_reports_the_hardware_and_leaves_old_volumes_unchanged() {
    if lacks_tools() {
        return;
    }
    let (stick, site) = (stick_image(), Site::new());
    let pool = start_pool(&site);
    let mut pc = site.add_pc(4, Firmware::Bios, 2);
    pc.has_virtualization = true;

    let scratch = tempfile::tempdir().expect("directory is created");
    let mut format = Command::new("sh");
    run(format
        .args(["-ec", OLD_VOLUMES, "sh"])
        .args(&pc.disks)
        .current_dir(&scratch))
    .expect("the old volumes are made");
    let written_at = |disk: &Path| {
        disk.metadata()
            .and_then(|metadata| metadata.modified())
            .expect("disk exists")
    };
    let before: Vec<_> = pc.disks.iter().map(|disk| written_at(disk)).collect();

    pc.power_on(&site, Some(&stick));
    let screen = pc.read_screen();
    wait_for_stage(&pool, WaitingStage::Ready);
    let disks = details(&pool, &screen).disks;
    let contents: Vec<String> = disks
        .iter()
        .map(|disk| format!("{} {}", disk.id, disk.signatures.join(" ")))
        .collect();
    assert!(contents.contains(&"DISK0 gpt ntfs".to_owned()), "{contents:?}");
    assert!(
        contents.contains(&"DISK1 LVM2_member dos ext4".to_owned()) && contents.len() == 2,
        "{contents:?}"
    );

    let text = pool.succeed(&format!("host check {} --json", argument(&screen)));
    let report = details(&pool, &screen).report.expect("the check has ended");
    for kind in [
        HardwareCheckKind::Guest,
        HardwareCheckKind::Network,
        HardwareCheckKind::Watchdog,
        HardwareCheckKind::Disk,
    ] {
        let passed =
            |check: &api::HardwareCheck| check.kind == kind && check.outcome == HardwareOutcome::Passed;
        assert!(report.checks.iter().any(passed), "{kind:?}: {text}");
    }
    for private in ["DISK0", "198.19.", "52:54", "pc-0704"] {
        assert!(!text.contains(private), "{text}");
    }

    // Neither by default, nor by name alone, nor with the stick's own name.
    let onboard = format!(
        "host onboard {} --ssh-keys {}/.ssh/id_ed25519.pub --yes",
        argument(&screen),
        site.desktop.home().display()
    );
    for (options, refusal) in [
        ("", "too few empty disks"),
        (" --disk DISK0", "has data"),
        (" --erase STICK", "holds the host's system"),
    ] {
        pool.fail(&format!("{onboard}{options}"), REFUSED, refusal);
    }

    pc.cut_power();
    let after: Vec<_> = pc.disks.iter().map(|disk| written_at(disk)).collect();
    assert_eq!(before, after, "a disk was written to");
}

#[test]
fn pc_that_loses_power_is_installed_again_with_a_fixed_address() {
    if lacks_tools() {
        return;
    }
    let (stick, site) = (stick_image(), Site::new());
    let pool = start_pool(&site);
    let keys = format!(
        "--ssh-keys {}/.ssh/id_ed25519.pub --yes",
        site.desktop.home().display()
    );
    let mut pc = site.add_pc(5, Firmware::Bios, 1);

    pc.power_on(&site, Some(&stick));
    let first = pc.read_screen();
    pool.succeed(&format!("host onboard {} {keys}", argument(&first)));
    wait_for_stage(&pool, WaitingStage::Copying);
    pc.cut_power();

    pc.power_on(&site, Some(&stick));
    let second = pc.read_screen();
    assert_ne!(first.words, second.words);
    let has_failed = || {
        pool.succeed("task list --json")
            .contains("as after a power cut")
            .then_some(())
    };
    wait_until("the first task fails", TIMEOUT, has_failed).expect("the pool notices the power cut");

    let onboard = format!(
        "host onboard {} {keys} --erase DISK0 --name borea --address",
        argument(&second)
    );
    pool.fail(&format!("{onboard} 198.19.7.254/24"), REFUSED, "another device");
    pool.succeed(&format!("{onboard} 198.19.7.20/24 --gateway 198.19.7.254 --wait"));

    // The stick is still plugged in, and first in the boot order.
    site.wait_for(
        "ssh admin@198.19.7.20 'test ! -e /opt/millpond-stick && ! grep -q boot=live /proc/cmdline'",
    );
    let host = |line: &str| site.shell(&format!("ssh admin@198.19.7.20 '{line}'"));
    assert!(host("ip route show default").contains("via 198.19.7.254 dev br0"));
    assert!(host("sudo cat /var/lib/millpond/update-sources.json").contains("certificates"));
    assert!(host("apt-config dump APT::Periodic::Unattended-Upgrade").contains('1'));
    assert!(host("cat /etc/apt/sources.list").contains("trixie-security"));

    // Without the Internet.
    pool.succeed("instance create first --image tiny-linux --on borea --memory 128MiB --disk 0 --stopped");
    let handed_out = site.desktop.home().join("handed-out.iso");
    pool.succeed(&format!("host stick {}", handed_out.display()));
    pc.cut_power();

    let mut next = site.add_pc(6, Firmware::SecureBoot, 1);
    next.power_on(&site, Some(&handed_out));
    assert_eq!(details(&pool, &next.read_screen()).host.name, "pc-0706");
}

#[test]
fn three_pcs_become_a_pool_with_ha_in_a_browser() {
    if lacks_tools() {
        return;
    }
    let (stick, site) = (stick_image(), Site::new());
    let mut pcs = [
        (1, Firmware::Bios, 1),
        (2, Firmware::SecureBoot, 1),
        (3, Firmware::SecureBoot, 2),
    ]
    .map(|(number, firmware, disks)| site.add_pc(number, firmware, disks));
    for pc in &mut pcs {
        pc.power_on(&site, Some(&stick));
    }
    let screens = pcs.each_ref().map(super::site::Pc::read_screen);

    let mut browser = site.desktop.0.command("env");
    browser.args(["--chdir", concat!(env!("CARGO_MANIFEST_DIR"), "/e2e")]);
    browser.arg(format!(
        "PUBLIC_KEY={}",
        site.shell("cat .ssh/id_ed25519.pub").trim()
    ));
    browser.arg(format!(
        "FIRST_LINK=https://{}/#{}",
        screens[0].address, screens[0].words
    ));
    browser.args([
        format!("SECOND_WORDS={}", screens[1].words),
        format!("THIRD_WORDS={}", screens[2].words),
    ]);
    run(browser.args(["npx", "playwright", "test", "--config", "lan.config.ts", "stick"]))
        .unwrap_or_else(|error| panic!("{error}"));

    let ssh = |screen: &Screen, line: &str| format!("ssh admin@{} '{line}'", screen.address);
    let identities = screens
        .each_ref()
        .map(|screen| site.shell(&ssh(screen, "cat /etc/machine-id /etc/ssh/ssh_host_*.pub")));
    let lines: Vec<&str> = identities.iter().flat_map(|identity| identity.lines()).collect();
    assert_eq!(
        lines.len(),
        std::collections::BTreeSet::from_iter(&lines).len(),
        "{lines:#?}"
    );
    site.shell(&ssh(
        &screens[1],
        "grep -qF [integrity] /sys/kernel/security/lockdown",
    ));

    site.shell(&ssh(&screens[2], "sync"));
    for pc in &mut pcs {
        pc.cut_power();
    }

    // Each half starts from the same state, and without the stick.
    let [_, _, mirrored] = &mut pcs;
    let scratch = tempfile::tempdir().expect("directory is created");
    for half in mirrored.disks.clone() {
        let alone = scratch.path().join(half.file_name().expect("disk has a name"));
        copy_sparse(&half, &alone);
        mirrored.disks = vec![alone];

        mirrored.power_on(&site, None);
        site.wait_for(&ssh(
            &screens[2],
            "millpondctl host show --json | grep -q array_degraded",
        ));
        mirrored.cut_power();
    }
}
