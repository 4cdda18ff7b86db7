//! Builds a typical distribution cloud image (partition table, GRUB, growable root file system) and publishes
//! it on a mock mirror.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;
use support::https_server::{MockHttpsServer, ok_response};
use support::{DebianRecipe, TestError, run};

/// Debian with its own cloud-init and GRUB. Locale generation and extra SSH host key types are disabled
/// because they cost an emulated guest half a minute.
pub const CLOUD_RECIPE: DebianRecipe = DebianRecipe {
    name: "cloud",
    suite: "bookworm",
    packages: "iproute2,openssh-server,sudo,systemd-resolved",
    // Install with apt, because debootstrap configures the Python packages in an order that fails.
    customize_script: r"
rm -f etc/resolv.conf
cp /etc/hosts /etc/resolv.conf etc/
chroot . apt-get -q update
DEBIAN_FRONTEND=noninteractive chroot . apt-get -qy --no-install-recommends install cloud-init cloud-guest-utils grub-common grub-pc-bin qemu-guest-agent
ln -sf ../run/systemd/resolve/stub-resolv.conf etc/resolv.conf
printf 'locale: C.UTF-8\nssh_genkeytypes: [ed25519]\ngrub_dpkg: {enabled: false}\n' > etc/cloud/cloud.cfg.d/90-image.cfg
echo '127.0.0.1 localhost' > etc/hosts
echo 'LABEL=debian / ext4 defaults 0 1' > etc/fstab
chroot . systemctl -q enable systemd-networkd
# The lab is so slow that systemd would give up on the console's device after its default of 90 seconds.
printf 'DefaultDeviceTimeoutSec=1h\nDefaultTimeoutStartSec=1h\n' >> etc/systemd/system.conf
: > etc/machine-id
rm -f etc/ssh/ssh_host_* etc/hostname
mkdir -p boot/grub
kernel=$(cd boot && echo vmlinuz-*)
cat > boot/grub/grub.cfg <<END
serial --unit=0 --speed=115200
terminal_output serial
linux /boot/$kernel root=LABEL=debian ro console=ttyS0 quiet
initrd /boot/initrd.img-${kernel#vmlinuz-}
boot
END
printf 'search --label --set=root debian\nconfigfile /boot/grub/grub.cfg\n' > boot/grub/early.cfg
chroot . grub-mkimage -O i386-pc -c /boot/grub/early.cfg -p /boot/grub -o /boot/grub/core.img \
  biosdisk part_msdos ext2 normal linux search search_label configfile serial terminal
cp usr/lib/grub/i386-pc/boot.img boot/grub/
",
    disk_size: "1G",
};

const SECTOR_BYTES: u64 = 512;
/// Start sectors of GRUB's core image and of the root partition.
const CORE_SECTOR: u32 = 1;
const ROOT_SECTOR: u32 = 2048;

/// Builds and caches the image, and returns its path.
pub fn build_cloud_image() -> Result<PathBuf, TestError> {
    build_bootable_image(&CLOUD_RECIPE)
}

/// Like [`build_cloud_image`], for a recipe that extends [`CLOUD_RECIPE`].
pub fn build_bootable_image(recipe: &DebianRecipe) -> Result<PathBuf, TestError> {
    let dir = recipe.build()?;
    let image = dir.join("cloud.qcow2");
    if image.exists() {
        return Ok(image);
    }
    let raw = dir.join("cloud.raw");
    assemble_disk(&dir, &raw)?;
    let partial = dir.join("cloud.part");
    run(Command::new("qemu-img")
        .args(["convert", "-O", "qcow2"])
        .args([&raw, &partial]))?;
    std::fs::remove_file(&raw).map_err(TestError::io("remove the raw disk"))?;
    std::fs::rename(&partial, &image).map_err(TestError::io("rename the cloud image"))?;
    Ok(image)
}

/// Creates a BIOS-bootable disk as an installer would: one root partition, with GRUB in front of it.
fn assemble_disk(dir: &Path, disk: &Path) -> Result<(), TestError> {
    let root = dir.join("disk");
    run(Command::new("dd")
        .arg(format!("if={}", root.display()))
        .arg(format!("of={}", disk.display()))
        .args(["bs=1M", "seek=1", "conv=sparse", "status=none"]))?;
    let read_grub_file = |name: &str| -> Result<Vec<u8>, TestError> {
        let out = dir.join(name);
        let dump = format!("dump /boot/grub/{name} {}", out.display());
        run(Command::new("debugfs").args(["-R", &dump]).arg(&root))?;
        std::fs::read(&out).map_err(TestError::io("read a GRUB image"))
    };
    let (mut mbr, mut core) = (read_grub_file("boot.img")?, read_grub_file("core.img")?);
    let length = std::fs::metadata(&root)
        .map_err(TestError::io("read the root file system"))?
        .len();
    let sectors = u32::try_from(length / SECTOR_BYTES).unwrap_or(u32::MAX);
    // Point the boot sector at the core image, and the core image's first sector at the rest of it.
    mbr[92..100].copy_from_slice(&u64::from(CORE_SECTOR).to_le_bytes());
    core[500..508].copy_from_slice(&u64::from(CORE_SECTOR + 1).to_le_bytes());
    // Write one active Linux partition with LBA addresses only. This overwrites floppy support code in GRUB's
    // boot.img.
    mbr[446..510].fill(0);
    (mbr[446], mbr[450]) = (0x80, 0x83);
    mbr[454..458].copy_from_slice(&ROOT_SECTOR.to_le_bytes());
    mbr[458..462].copy_from_slice(&sectors.to_le_bytes());
    let file = File::options().write(true).open(disk);
    file.and_then(|file| {
        file.write_all_at(&mbr[..512], 0)?;
        file.write_all_at(&core, u64::from(CORE_SECTOR) * SECTOR_BYTES)
    })
    .map_err(TestError::io("install GRUB"))
}

/// Publishes the image in the layout of Debian's cloud image index, and returns a catalogue that refers to
/// it.
pub fn publish(distributor: &MockHttpsServer, image: PathBuf) -> Result<String, TestError> {
    let (name, build) = ("debian-12-genericcloud-amd64", "20260826-2582");
    let dir = "/images/cloud/bookworm";
    let info = json!({"arch": "amd64", "release": "bookworm", "type": "official", "version": build});
    let builds =
        json!({"apiVersion": "v1", "items": [{"kind": "Build", "data": {"info": info, "packages": []}}]});
    let disk = format!("{name}-{build}.qcow2");
    let digest = run(Command::new("sha512sum").arg(&image))?;
    let digest = digest.split(' ').next().unwrap_or_default();
    distributor.respond_with(
        &format!("{dir}/latest/{name}.json"),
        [ok_response(builds.to_string())],
    );
    let digests = format!("{digest}  {disk}\n");
    distributor.respond_with(&format!("{dir}/{build}/SHA512SUMS"), [ok_response(digests)]);
    distributor.serve_file(&format!("{dir}/{build}/{disk}"), image);
    let source = json!({"kind": "debian", "folder": distributor.url(&format!("{dir}/")), "name": name});
    let system = json!({
        "name": "debian-12", "title": "Debian 12", "user": "debian",
        "memory_min_mib": 512, "memory_mib": 1024, "disk_mib": 2048, "source": source,
    });
    Ok(json!({"systems": [system]}).to_string())
}
