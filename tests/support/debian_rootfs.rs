//! Builds and caches Debian root file systems with `debootstrap`.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{TestError, debian_mirror, debian_release_of, run};

/// A `PATH` that includes the `sbin` directories, which not every user's shell has.
const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Builds the root file system in directory `$1` from mirror `$2`. It is assembled on a tmpfs, because dpkg
/// syncs after every file.
const BUILD_SCRIPT: &str = r#"set -eu
mount -t tmpfs -o size=3g,mode=755 debian /mnt
debootstrap --variant=minbase --include="$PACKAGES" "$SUITE" /mnt "$2"
if [ -n "$APT_PACKAGES$CACHED_PACKAGES" ]; then
  for folder in /dev /proc /sys; do mount --rbind "$folder" "/mnt$folder"; done
  install='chroot /mnt apt-get -qq install -y --no-install-recommends'
  chroot /mnt apt-get -qq update
  if [ -n "$APT_PACKAGES" ]; then
    # Keeps the packages from starting their daemons.
    printf '#!/bin/sh\nexit 101\n' >/mnt/usr/sbin/policy-rc.d
    chmod +x /mnt/usr/sbin/policy-rc.d
    DEBIAN_FRONTEND=noninteractive $install $APT_PACKAGES
    rm /mnt/usr/sbin/policy-rc.d
  fi
  [ -z "$CACHED_PACKAGES" ] || $install --download-only $CACHED_PACKAGES
  umount -l /mnt/dev /mnt/proc /mnt/sys
fi
[ -n "$CACHED_PACKAGES" ] || rm -rf /mnt/var/lib/apt/lists/* /mnt/var/cache/apt/*
rm -rf /mnt/usr/share/doc/* /mnt/usr/share/locale/* /mnt/usr/share/man/*
cp -a /mnt/. "$1"
"#;

/// Specification of a Debian root file system.
#[derive(Debug, Clone, Copy)]
pub struct DebianRootfs {
    /// Identifies the purpose; part of the cache directory's name.
    pub name: &'static str,
    /// The release, such as `trixie`.
    pub suite: &'static str,
    /// Comma-separated packages to install on top of the minimal system.
    pub packages: &'static str,
    /// Space-separated packages whose dependencies `debootstrap` cannot resolve, so that apt must install them.
    pub apt_packages: &'static str,
    /// Space-separated packages to download into apt's cache, so that they can be installed offline. If
    /// empty, apt's package lists are removed too.
    pub cached_packages: &'static str,
}

impl DebianRootfs {
    /// Debian 13 with the packages needed to run guests.
    pub const DEBIAN_13_QEMU: Self = Self {
        name: "userland",
        suite: "trixie",
        packages: "qemu-system-x86,qemu-utils,passt",
        apt_packages: "",
        cached_packages: "",
    };

    /// Returns a freshly installed Debian. The agent's dependencies are in apt's cache, because test hosts
    /// cannot reach a mirror.
    pub const fn clean(suite: &'static str) -> Self {
        Self {
            name: "clean",
            suite,
            packages: "openssh-server,sudo,iproute2,ca-certificates",
            apt_packages: "",
            cached_packages: "busybox-static dnsmasq-base nftables passt qemu-system-x86 qemu-utils ovmf restic swtpm xz-utils zstd",
        }
    }

    /// Returns the directory of the root file system, which is cached under `target` and rebuilt if it is
    /// missing or out of date.
    ///
    /// The directory is shared and must not be modified; mount an overlay on top of it.
    ///
    /// # Errors
    /// Fails if a build is needed and the Debian mirror is unreachable, or on an I/O error.
    pub fn ensure_built(&self, target: &Path) -> Result<PathBuf, TestError> {
        let Self {
            name,
            suite,
            packages,
            apt_packages,
            cached_packages,
        } = self;
        let rootfs = target.join(format!("tests/debian-{suite}-{name}"));
        let io = |operation: &str| TestError::io(format!("{operation} {}", rootfs.display()));
        std::fs::create_dir_all(target.join("tests")).map_err(io("create the parent directory of"))?;
        let lock = std::fs::File::create(rootfs.with_extension("lock")).map_err(io("lock"))?;
        lock.lock().map_err(io("lock"))?;
        let recipe = format!("{suite} {packages} {apt_packages} {cached_packages}\n{BUILD_SCRIPT}");
        let stamp = rootfs.with_extension("recipe");
        let stamp_text = std::fs::read_to_string(&stamp).unwrap_or_default();
        // The stamp holds the recipe followed by the Debian release. If the current release cannot be
        // determined, any cached one is accepted.
        let release = debian_release_of(suite).ok();
        let is_current = |built_from: &str| release.as_ref().is_none_or(|release| built_from == release);
        if rootfs.is_dir() && stamp_text.strip_prefix(&recipe).is_some_and(is_current) {
            return Ok(rootfs);
        }
        let partial = rootfs.with_extension("part");
        for stale in [&rootfs, &partial] {
            let _may_not_exist = std::fs::remove_dir_all(stale);
        }
        std::fs::create_dir(&partial).map_err(io("create"))?;
        let mirror = debian_mirror();
        let mut build = in_mount_namespace(BUILD_SCRIPT, &[&partial, Path::new(&mirror)]);
        run(build
            .env("SUITE", suite)
            .env("PACKAGES", packages)
            .env("APT_PACKAGES", apt_packages)
            .env("CACHED_PACKAGES", cached_packages))?;
        std::fs::rename(&partial, &rootfs).map_err(io("rename the new build to"))?;
        std::fs::write(stamp, recipe + &release.unwrap_or_default()).map_err(io("write the stamp of"))?;
        Ok(rootfs)
    }
}

/// Returns a command that runs `script` in a private mount namespace. Its mounts are invisible to other
/// processes and disappear when it exits.
pub fn in_mount_namespace(script: &str, arguments: &[&Path]) -> Command {
    let mut command = Command::new("unshare");
    command
        .args(["--mount", "--propagation", "private", "sh", "-c", script, "sh"])
        .args(arguments)
        .env("PATH", SYSTEM_PATH)
        .env("LC_ALL", "C");
    command
}
