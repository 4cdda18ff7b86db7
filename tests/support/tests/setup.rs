//! Tests of `host-runner/tools/setup.sh`, on a stand-in for a computer that has Rust and Node.js but no C compiler.

#![expect(
    clippy::unwrap_used,
    reason = "a setup failure fails the test and reports its location"
)]

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const SCRIPTS: [&str; 3] = ["setup.sh", "setup/packages.bash", "setup/tools.bash"];
const REAL_PROGRAMS: &str = "bash dirname fold grep paste realpath sed sort touch";

/// Makes the compiler appear, as apt would.
const WORKING_SUDO: &str = "echo sudo >>ran; for name in cc c++ make curl; do /bin/cp bin/id bin/$name; done";

struct Computer {
    dir: tempfile::TempDir,
}

impl Computer {
    fn without_apt() -> Self {
        let computer = Self {
            dir: tempfile::tempdir().unwrap(),
        };
        let root = computer.dir.path();
        for folder in ["bin", "host-runner/tools/setup", "ui/node_modules"] {
            fs::create_dir_all(root.join(folder)).unwrap();
        }

        let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        for script in SCRIPTS {
            let script = Path::new("host-runner/tools").join(script);
            fs::copy(repository.join(&script), root.join(&script)).unwrap();
        }
        fs::write(root.join("Cargo.toml"), "rust-version = \"1.94\"\n").unwrap();

        for name in REAL_PROGRAMS.split(' ') {
            symlink(find_program(name), root.join("bin").join(name)).unwrap();
        }
        computer.add_program("id", "echo 1000");
        computer.add_program("cargo", "echo cargo 1.94.0");
        computer.add_program("rustc", "echo /");
        computer.add_program("node", "echo v22.0.0");
        computer.add_program("npm", "echo npm >>../ran");
        computer
    }

    fn debian(sudo: &str) -> Self {
        let computer = Self::without_apt();
        computer.add_program("apt-get", "exit 1");
        computer.add_program("dpkg-query", "exit 1");
        computer.add_program("sudo", sudo);
        computer
    }

    fn add_program(&self, name: &str, script: &str) {
        let path = self.dir.path().join("bin").join(name);
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
    }

    fn set_up_unattended(&self) -> SetupRun {
        let mut bash = Command::new("bash");
        self.run(
            bash.args(["host-runner/tools/setup.sh", "practice"])
                .stdin(Stdio::null()),
        )
    }

    fn set_up_at_terminal(&self, typed: &str) -> SetupRun {
        let input = self.dir.path().join("typed");
        fs::write(&input, typed).unwrap();

        let mut script = Command::new(find_program("script"));
        script.args(["--quiet", "--return", "--command"]);
        script.args(["exec bash host-runner/tools/setup.sh practice", "/dev/null"]);
        self.run(script.stdin(File::open(input).unwrap()))
    }

    fn run(&self, command: &mut Command) -> SetupRun {
        let root = self.dir.path();
        let output = command
            .current_dir(root)
            .env_clear()
            .env("HOME", root)
            .env("PATH", root.join("bin"))
            .output()
            .unwrap();

        let ran = fs::read_to_string(root.join("ran")).unwrap_or_default();
        SetupRun {
            status: output.status.code(),
            installers: ran.trim().replace('\n', " "),
            printed: String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        }
    }
}

#[derive(Debug)]
struct SetupRun {
    status: Option<i32>,
    /// The programs that were called to install something.
    installers: String,
    printed: String,
}

impl SetupRun {
    fn outcome(&self) -> (Option<i32>, &str) {
        (self.status, &self.installers)
    }

    fn question_count(&self) -> usize {
        self.printed.matches("Continue?").count()
    }
}

fn find_program(name: &str) -> PathBuf {
    let folders = std::env::var_os("PATH").unwrap();
    let mut candidates = std::env::split_paths(&folders).map(|folder| folder.join(name));
    candidates.find(|path| path.exists()).unwrap()
}

#[test]
fn system_without_apt_is_told_what_is_missing() {
    let run = Computer::without_apt().set_up_unattended();

    assert_eq!(run.outcome(), (Some(1), ""), "{run:?}");
    assert!(run.printed.contains("missing: build-essential curl"), "{run:?}");
}

#[test]
fn unattended_setup_asks_nothing() {
    let run = Computer::debian(WORKING_SUDO).set_up_unattended();

    assert_eq!(run.outcome(), (Some(0), "sudo npm"), "{run:?}");
    assert_eq!(run.question_count(), 0, "{run:?}");
}

#[test]
fn setup_at_a_terminal_asks_once_and_installs_only_with_consent() {
    if prerequisites::lacks_program("script") {
        return;
    }
    let computer = Computer::debian(WORKING_SUDO);

    let declined = computer.set_up_at_terminal("n\n");
    assert_eq!(declined.outcome(), (Some(1), ""), "{declined:?}");

    let accepted = computer.set_up_at_terminal("\n");
    assert_eq!(accepted.outcome(), (Some(0), "sudo npm"), "{accepted:?}");
    assert_eq!(accepted.question_count(), 1, "{accepted:?}");

    let repeated = computer.set_up_at_terminal("");
    assert_eq!(repeated.status, Some(0), "{repeated:?}");
    assert_eq!(repeated.question_count(), 0, "{repeated:?}");
}
