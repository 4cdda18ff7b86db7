//! A test host with systemd as PID 1, as the README assumes: a Debian VM on an emulated CPU with SVM.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use support::{DebianRecipe, TestError, run, workspace_binary};

/// Debian with the agent's runtime dependencies and a disabled SSH server. After each boot it executes the
/// program `run` from its second disk.
pub const SYSTEMD_HOST_RECIPE: DebianRecipe = DebianRecipe {
    name: "machine",
    suite: "trixie",
    packages: "curl,iproute2,openssh-server,passt,passwd,qemu-system-x86,sudo",
    customize_script: r"
cat > etc/systemd/system/given.service <<'UNIT'
[Unit]
Description=Run the test program from the second disk after each boot
[Service]
ExecStart=/bin/sh -c 'mountpoint -q /mnt || mount -o ro /dev/vdb /mnt; exec /mnt/run /mnt'
StandardError=journal+console
[Install]
WantedBy=multi-user.target
UNIT
# The tests need no instance addresses, and the system lacks the programs for them.
mkdir -p etc/systemd/system.conf.d
printf '[Manager]\nDefaultEnvironment=HOST_RUNNER_NETWORK=user\n' > etc/systemd/system.conf.d/network.conf
chroot . systemctl -q enable given
chroot . systemctl -q disable ssh
# Skip the update jobs that would otherwise run on the first boot.
touch etc/.updated var/.updated
",
    disk_size: "1500M",
};

/// The binaries that make up the agent.
pub const AGENT_BINARIES: [&str; 2] = ["host-runner", "microvm"];

/// QEMU emulates AVX and SMAP slowly, and translates a program's code again for each random address. With XSAVE
/// but without AVX, it breaks the signal handling of nested guests.
pub const CPU: &str = "EPYC,+svm,+npt,-avx,-avx2,-fma,-f16c,-xsave,-smap,-smep";
const COMMAND_LINE: &str = "root=/dev/vda ro console=ttyS0 quiet panic=-1 mitigations=off highres=off nohz=off \
    cryptomgr.notests norandmaps nokaslr init_on_alloc=0 audit=0";

/// Returns a directory with stripped copies of the agent's binaries, which are a tenth of the size.
pub fn stripped_binaries() -> Result<tempfile::TempDir, TestError> {
    let dir = tempfile::tempdir().map_err(TestError::io("create a directory for the binaries"))?;
    for name in AGENT_BINARIES {
        let mut strip = Command::new("strip");
        run(strip
            .arg("-o")
            .arg(dir.path().join(name))
            .arg(workspace_binary(name)?))?;
    }
    Ok(dir)
}

/// Returns the QEMU command line, without disks and ports, that boots the system which a recipe has built in `debian`.
pub fn emulator_command(debian: &Path) -> Vec<OsString> {
    let mut args: Vec<OsString> = ["qemu-system-x86_64", "-accel", "tcg", "-m", "2048"]
        .map(Into::into)
        .into();
    // One CPU and a periodic timer tick, for the reasons given in `run-in-lab`.
    args.extend(["-cpu", CPU, "-append", COMMAND_LINE].map(Into::into));
    args.extend(["-nodefaults", "-no-user-config", "-display", "none"].map(Into::into));
    args.extend(["-device", "virtio-rng-pci", "-kernel"].map(Into::into));
    args.push(debian.join("vmlinuz").into());
    args.push("-initrd".into());
    args.push(debian.join("initrd").into());
    args
}

/// The disks and serial logs of one such host. They are deleted on drop.
pub struct SystemdHost {
    dir: tempfile::TempDir,
}

impl SystemdHost {
    /// Creates the disks. `populate` populates the directory that becomes the second disk.
    pub fn new(populate: impl FnOnce(&Path) -> Result<(), TestError>) -> Result<Self, TestError> {
        let dir = tempfile::tempdir().map_err(TestError::io("create the host's directory"))?;
        let path = |name: &str| dir.path().join(name);
        let payload_dir = path("given");
        std::fs::create_dir(&payload_dir).map_err(TestError::io("create the payload directory"))?;
        populate(&payload_dir)?;
        let mut mke2fs = Command::new("mke2fs");
        mke2fs.args(["-q", "-t", "ext4", "-d"]).arg(&payload_dir);
        // The caller's PATH may lack the sbin directories.
        mke2fs.env("PATH", "/usr/sbin:/sbin:/usr/bin:/bin");
        run(mke2fs.arg(path("given.disk")).arg("256M"))?;
        let mut overlay = Command::new("qemu-img");
        overlay.args(["create", "-q", "-f", "qcow2", "-F", "raw", "-b"]);
        run(overlay
            .arg(SYSTEMD_HOST_RECIPE.build()?.join("disk"))
            .arg(path("root.disk")))?;
        Ok(Self { dir })
    }

    /// Returns the file that receives the second serial port, on which the script reports its results.
    pub fn report_path(&self) -> PathBuf {
        self.dir.path().join("told")
    }

    /// Returns the file that receives the console output.
    pub fn console_path(&self) -> PathBuf {
        self.dir.path().join("console")
    }

    /// Returns the QEMU command line that runs the host, without a network, until it powers off.
    pub fn command(&self) -> Result<Vec<OsString>, TestError> {
        let mut args = emulator_command(&SYSTEMD_HOST_RECIPE.build()?);
        for (disk, options) in [
            ("root.disk", "format=qcow2,cache=unsafe"),
            ("given.disk", "format=raw,readonly=on"),
        ] {
            let path = self.dir.path().join(disk);
            args.push("-drive".into());
            args.push(format!("if=virtio,file={},{options}", path.display()).into());
        }
        for port in [self.console_path(), self.report_path()] {
            args.push("-serial".into());
            args.push(format!("file:{}", port.display()).into());
        }
        Ok(args)
    }
}
