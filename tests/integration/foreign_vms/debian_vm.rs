//! Builds the disks of a Debian VM as an administrator would have installed it: UEFI, a separate data disk, and
//! a static address that is bound to the NIC's MAC address.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use support::{DebianRecipe, run};

pub const MAC: &str = "52:54:00:5e:56:01";
pub const ADDRESS: &str = "198.19.9.2";

/// The generic kernel replaces the cloud kernel, which has no drivers for other hypervisors' devices.
const RECIPE: DebianRecipe = DebianRecipe {
    name: "uefi",
    suite: "bookworm",
    packages: "iproute2,openssh-server",
    customize_script: r"
cp /etc/hosts /etc/resolv.conf etc/
chroot . dpkg --purge $(chroot . dpkg-query -Wf '${Package} ' 'linux-image-*cloud*')
printf 'MODULES=list\n' > etc/initramfs-tools/conf.d/modules
printf '%s\n' virtio_pci virtio_blk virtio_scsi vmw_pvscsi ahci sd_mod ext4 crc32c_generic >> etc/initramfs-tools/modules
chroot . apt-get -q update
DEBIAN_FRONTEND=noninteractive chroot . apt-get -qy --no-install-recommends install linux-image-amd64 grub-efi-amd64-bin
echo '127.0.0.1 localhost' > etc/hosts
printf 'LABEL=debian / ext4 defaults 0 1\nLABEL=data /srv ext4 defaults 0 2\n' > etc/fstab
printf '[Match]\nMACAddress=52:54:00:5e:56:01\n[Network]\nAddress=198.19.9.2/24\n' > etc/systemd/network/lan.network
chroot . systemctl -q enable systemd-networkd
chroot . systemctl -q disable systemd-networkd-wait-online e2scrub_reap.service
mkdir -m 700 -p root/.ssh
chroot . ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/test-key
cp root/.ssh/test-key.pub root/.ssh/authorized_keys
kernel=$(cd boot && echo vmlinuz-*)
cat > boot/early.cfg <<END
search --label --set=root debian
linux /boot/$kernel root=LABEL=debian ro console=ttyS0 quiet
initrd /boot/initrd.img-${kernel#vmlinuz-}
boot
END
chroot . grub-mkimage -O x86_64-efi -c /boot/early.cfg -p /boot -o /boot/grub.efi part_msdos ext2 linux search search_label boot
",
    disk_size: "1G",
};

/// Writes `system.qcow2`, `data.qcow2` and the SSH key to the current directory. `$1` is the root file system,
/// and `system.raw` has the partition table.
const ASSEMBLE_SCRIPT: &str = r#"set -eu
PATH=$PATH:/usr/sbin:/sbin
debugfs -R 'dump /boot/grub.efi grub.efi' "$1"
debugfs -R 'dump -p /root/.ssh/test-key key' "$1"
truncate -s 15M esp
mformat -i esp ::
mmd -i esp ::EFI ::EFI/BOOT
mcopy -i esp grub.efi ::EFI/BOOT/BOOTX64.EFI
dd if=esp of=system.raw bs=1M seek=1 conv=sparse,notrunc status=none
dd if="$1" of=system.raw bs=1M seek=16 conv=sparse,notrunc status=none
truncate -s 1040M system.raw
mke2fs -q -t ext4 -L data data.raw 64M
for disk in system data; do qemu-img convert -f raw -O qcow2 $disk.raw $disk.qcow2; done
rm grub.efi esp system.raw data.raw
"#;

/// Type, first MiB and size in MiB of the EFI system partition and the root partition.
const PARTITIONS: [(u8, u32, u32); 2] = [(0xef, 1, 15), (0x83, 16, 1024)];
const SECTORS_PER_MIB: u32 = 2048;

/// Creates `system.qcow2` and `data.qcow2` in `dir`, and returns the path of root's SSH key.
pub fn create_disks(dir: &Path) -> PathBuf {
    let root = RECIPE.build().expect("Debian is built").join("disk");
    let mut mbr = [0; 512];
    for (entry, (kind, start, size)) in mbr[446..510].chunks_mut(16).zip(PARTITIONS) {
        entry[4] = kind;
        entry[8..12].copy_from_slice(&(start * SECTORS_PER_MIB).to_le_bytes());
        entry[12..].copy_from_slice(&(size * SECTORS_PER_MIB).to_le_bytes());
    }
    mbr[510..].copy_from_slice(&[0x55, 0xaa]);
    File::create(dir.join("system.raw"))
        .and_then(|disk| disk.write_all_at(&mbr, 0))
        .expect("partition table is written");
    let mut assemble = Command::new("sh");
    assemble
        .args(["-c", ASSEMBLE_SCRIPT, "sh"])
        .arg(root)
        .current_dir(dir);
    run(&mut assemble).expect("disks are assembled");
    dir.join("key")
}
