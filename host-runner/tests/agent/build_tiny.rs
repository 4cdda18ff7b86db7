//! Tests `millpondctl image build-tiny` against a fake distribution.
//!
//! `dpkg` and the apt tools are shell scripts, so that a test can make any one of them fail.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

const KERNEL_PACKAGE: &str = "linux-image-9.9-cloud-amd64";
const MODULES: [&str; 6] = [
    "virtio_pci",
    "virtio_blk",
    "virtio_net",
    "virtio_console",
    "evdev",
    "button",
];

/// Fake `apt-get`: creates a package file for `download` and ignores all other commands.
const APT_GET_SCRIPT: &str = r#"case "$*" in *download*) : >kernel.deb ;; esac"#;

/// A directory with fake package tools in `bin` and the contents of the kernel package in `package`.
struct FakeDistribution {
    root: TempDir,
}

impl FakeDistribution {
    /// Creates a distribution that has every required package. `dpkg`, `dpkg-deb` and `apt-get` log their
    /// arguments to the file `calls`.
    fn complete() -> Self {
        let distribution = Self::without_programs();
        let calls = distribution.root.path().join("calls");
        let log_call = format!("echo \"${{0##*/}} $*\" >>{}", calls.display());
        distribution.install_script("dpkg", &format!("{log_call}; echo amd64"));
        distribution.set_kernel_version("1.0");
        distribution.install_script("apt-get", &format!("{log_call}; {APT_GET_SCRIPT}"));
        let package = distribution.root.path().join("package");
        distribution.install_script(
            "dpkg-deb",
            &format!("{log_call}; /bin/cp -r {}/. \"$3\"", package.display()),
        );

        let modules_dir = package.join("lib/modules/9.9");
        fs::create_dir_all(modules_dir.join("kernel")).unwrap();
        fs::create_dir_all(package.join("boot")).unwrap();
        fs::write(package.join("boot/vmlinuz-9.9"), "kernel").unwrap();
        fs::write(modules_dir.join("modules.builtin"), "").unwrap();
        for module in MODULES {
            fs::write(modules_dir.join(format!("kernel/{module}.ko")), b"\0depends=\0").unwrap();
        }
        distribution
    }

    /// Creates a distribution whose only program is `env`.
    fn without_programs() -> Self {
        let root = TempDir::new().unwrap();
        fs::create_dir(root.path().join("bin")).unwrap();
        std::os::unix::fs::symlink("/usr/bin/env", root.path().join("bin/env")).unwrap();
        Self { root }
    }

    fn install_script(&self, name: &str, script: &str) {
        let path = self.root.path().join("bin").join(name);
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
    }

    /// Sets the kernel version that `apt-cache` reports.
    fn set_kernel_version(&self, version: &str) {
        let script = format!(
            "case \"$*\" in\n\
             *linux-image-cloud-amd64) echo '  Depends: {KERNEL_PACKAGE}' ;;\n\
             show*) shift 2; for p in \"$@\"; do echo \"Package: $p\"; echo 'Version: {version}'; done ;;\n\
             *) echo '  Depends: kmod' ;;\n\
             esac"
        );
        self.install_script("apt-cache", &script);
    }

    fn build_command(&self) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_host-runner"));
        command
            .args(["image", "build-tiny", "--state-dir"])
            .arg(self.state_dir())
            .env("PATH", self.root.path().join("bin"))
            .stdin(Stdio::null())
            .stdout(Stdio::piped());
        command
    }

    fn build(&self) -> Output {
        self.build_command().output().unwrap()
    }

    fn spawn_build(&self) -> Child {
        self.build_command().spawn().unwrap()
    }

    fn state_dir(&self) -> PathBuf {
        self.root.path().join("state")
    }

    fn manifest_path(&self) -> PathBuf {
        self.state_dir().join("images/manifests/tiny-linux.json")
    }

    fn store_entries(&self, subdir: &str) -> Vec<String> {
        fs::read_dir(self.state_dir().join("images").join(subdir))
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect()
    }
}

fn stdout_of(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Asserts that the build failed, printed `cause` and `remedy`, and left no files behind.
fn assert_build_failed(distribution: &FakeDistribution, output: &Output, cause: &str, remedy: &str) {
    let stdout = stdout_of(output);
    assert_eq!(output.status.code(), Some(1), "{stdout}");
    assert!(
        stdout.contains(cause),
        "expected the cause {cause:?} in: {stdout}"
    );
    let advice = stdout.split("What to do: ").nth(1).unwrap_or_default();
    assert!(
        advice.contains(remedy),
        "expected the remedy {remedy:?} in: {stdout}"
    );
    assert!(!distribution.manifest_path().exists());
    assert_eq!(distribution.store_entries("staging"), Vec::<String>::new());
}

fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(
            started.elapsed() < Duration::from_secs(30),
            "timed out waiting until {description}"
        );
        std::thread::yield_now();
    }
}

#[test]
fn builds_image_and_skips_rebuild_when_up_to_date() {
    let distribution = FakeDistribution::complete();
    let first = distribution.build();
    assert!(first.status.success(), "{}", stdout_of(&first));
    assert!(stdout_of(&first).contains("nothing is installed"));
    assert!(stdout_of(&first).contains("Tiny Linux: ready"));
    let manifest = fs::read(distribution.manifest_path()).unwrap();
    assert_eq!(distribution.store_entries("blobs").len(), 2);
    let calls = || fs::read_to_string(distribution.root.path().join("calls")).unwrap();
    let calls_after_first_build = calls();
    assert_eq!(calls_after_first_build.matches("dpkg-deb -x").count(), 1);

    let second = distribution.build();
    assert!(
        stdout_of(&second).contains("up to date"),
        "{}",
        stdout_of(&second)
    );
    assert_eq!(fs::read(distribution.manifest_path()).unwrap(), manifest);
    assert_eq!(calls(), calls_after_first_build);
}

#[test]
fn missing_package_tool_is_named() {
    let distribution = FakeDistribution::without_programs();
    let output = distribution.build();
    assert_build_failed(
        &distribution,
        &output,
        "`dpkg` is not installed",
        "Debian or Ubuntu",
    );
}

#[test]
fn empty_package_lists_suggest_apt_get_update() {
    let distribution = FakeDistribution::complete();
    distribution.install_script("apt-cache", "echo 'E: No packages found' >&2; exit 100");
    let output = distribution.build();
    assert_build_failed(
        &distribution,
        &output,
        "linux-image-cloud-amd64",
        "sudo apt-get update",
    );
}

#[test]
fn network_failure_shows_apt_error() {
    let distribution = FakeDistribution::complete();
    distribution.install_script("apt-get", "echo 'E: Could not resolve mirror' >&2; exit 100");
    let output = distribution.build();
    assert_build_failed(
        &distribution,
        &output,
        "E: Could not resolve mirror",
        "can reach its package mirror",
    );
}

#[test]
fn full_disk_during_unpacking_leaves_no_files() {
    let distribution = FakeDistribution::complete();
    distribution.install_script(
        "dpkg-deb",
        ": >\"$3/half\"; echo 'No space left on device' >&2; exit 2",
    );
    let output = distribution.build();
    assert_build_failed(
        &distribution,
        &output,
        "No space left on device",
        "about 250 MB free",
    );
}

#[test]
fn kernel_without_required_module_is_rejected() {
    let distribution = FakeDistribution::complete();
    let module = "package/lib/modules/9.9/kernel/evdev.ko";
    fs::remove_file(distribution.root.path().join(module)).unwrap();
    let output = distribution.build();
    assert_build_failed(
        &distribution,
        &output,
        "9.9 has no module evdev",
        "apt-get update",
    );
}

#[test]
fn failed_rebuild_keeps_existing_image() {
    let distribution = FakeDistribution::complete();
    assert!(distribution.build().status.success());
    let manifest = fs::read(distribution.manifest_path()).unwrap();
    backdate(&distribution.manifest_path());
    distribution.install_script("apt-cache", "exit 100");

    let output = distribution.build();
    assert!(output.status.success(), "{}", stdout_of(&output));
    assert!(stdout_of(&output).contains("keeping the existing image"));
    assert_eq!(fs::read(distribution.manifest_path()).unwrap(), manifest);
}

#[test]
fn newer_kernel_replaces_image_and_frees_old_blobs() {
    let distribution = FakeDistribution::complete();
    assert!(distribution.build().status.success());
    let old_manifest = fs::read(distribution.manifest_path()).unwrap();
    backdate(&distribution.manifest_path());
    distribution.set_kernel_version("2.0");
    let kernel = distribution.root.path().join("package/boot/vmlinuz-9.9");
    fs::write(kernel, "newer kernel").unwrap();

    assert!(distribution.build().status.success());
    assert_ne!(fs::read(distribution.manifest_path()).unwrap(), old_manifest);
    // Unreferenced blobs are removed the next time the store is opened.
    assert!(distribution.build().status.success());
    assert_eq!(distribution.store_entries("blobs").len(), 2);
}

#[test]
fn next_build_cleans_up_after_killed_build() {
    let distribution = FakeDistribution::complete();
    let marker = distribution.root.path().join("fetching");
    // The script exits when its parent does, because a killed build cannot stop it.
    let hang_script = format!(
        ": >{}; while [ -e /proc/$PPID ]; do /bin/sleep 0.02; done",
        marker.display()
    );
    distribution.install_script("apt-get", &hang_script);
    let mut build = distribution.spawn_build();
    wait_until("the build is downloading", || marker.exists());
    build.kill().unwrap();
    build.wait().unwrap();
    assert_eq!(distribution.store_entries("staging").len(), 1);

    distribution.install_script("apt-get", APT_GET_SCRIPT);
    let output = distribution.build();
    assert!(output.status.success(), "{}", stdout_of(&output));
    assert_eq!(distribution.store_entries("staging"), Vec::<String>::new());
}

#[test]
fn concurrent_build_is_rejected_without_disturbing_the_first() {
    let distribution = FakeDistribution::complete();
    let (started_marker, resume_marker) = (
        distribution.root.path().join("begun"),
        distribution.root.path().join("go-on"),
    );
    let wait_script = format!(
        ": >{}; while [ ! -e {} ]; do /bin/sleep 0.02; done; : >kernel.deb",
        started_marker.display(),
        resume_marker.display()
    );
    distribution.install_script("apt-get", &wait_script);
    let first = distribution.spawn_build();
    wait_until("the first build is downloading", || started_marker.exists());

    let second = distribution.build();
    assert_eq!(second.status.code(), Some(1));
    assert!(
        stdout_of(&second).contains("another image is being built"),
        "{}",
        stdout_of(&second)
    );

    fs::write(resume_marker, "").unwrap();
    let first = first.wait_with_output().unwrap();
    assert!(first.status.success(), "{}", stdout_of(&first));
}

/// Makes the image older than the host's package lists, so that the next build queries apt again.
fn backdate(manifest: &Path) {
    let file = fs::File::open(manifest).unwrap();
    file.set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
}
