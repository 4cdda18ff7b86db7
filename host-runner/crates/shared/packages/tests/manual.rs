//! The manual is in every package, and survives when an installed program builds a package again.

#![cfg(test)]
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use packages::{AgentBinaries, app_package};
use tempfile::TempDir;

const VERSION: &str = "1.2.3";
const PAGES: [&str; 2] = ["index.html", "decisions/index.html"];

/// Returns a directory like the one that `make package` prepares. Any executable can stand in for the programs.
fn programs() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    for name in ["host-runner", "microvm", "millpond"] {
        fs::copy("/bin/true", dir.path().join(name)).unwrap();
    }
    fs::write(dir.path().join("millpond-practice.html"), "practice").unwrap();

    fs::create_dir_all(dir.path().join("manual/decisions")).unwrap();
    for page in PAGES {
        fs::write(dir.path().join("manual").join(page), page).unwrap();
    }
    dir
}

fn agent_deb(programs: &Path) -> Vec<u8> {
    AgentBinaries::read(programs).unwrap().build_deb(VERSION).unwrap()
}

fn extract_deb(package: &[u8]) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    let file = root.path().join("package.deb");
    fs::write(&file, package).unwrap();

    let mut dpkg = Command::new("dpkg-deb");
    let status = dpkg.arg("--extract").arg(file).arg(root.path()).status();
    assert!(status.unwrap().success());
    root
}

fn list_files(package: &[u8]) -> BTreeSet<String> {
    let root = extract_deb(package);
    let mut find = Command::new("find");
    find.current_dir(&root).args(["usr", "-not", "-type", "d"]);

    let listing = String::from_utf8(find.output().unwrap().stdout).unwrap();
    listing.lines().map(str::to_owned).collect()
}

fn assert_has_manual(dir: &Path) {
    for page in PAGES {
        assert_eq!(fs::read_to_string(dir.join("manual").join(page)).unwrap(), page);
    }
}

#[test]
fn installed_agent_builds_the_package_that_it_came_from() {
    let package = agent_deb(programs().path());
    let root = extract_deb(&package);
    let documents = root.path().join("usr/share/doc/millpond-agent");
    assert_has_manual(&documents);

    // Other packages' programs have the names of the directories that a build keeps beside the agent.
    let bin_dir = root.path().join("usr/bin");
    for name in ["man", "manual"] {
        fs::write(bin_dir.join(name), "a program").unwrap();
    }

    let installed = AgentBinaries::read(&bin_dir).unwrap();
    let rebuilt = installed.with_notices_from(&documents).build_deb(VERSION);
    assert!(rebuilt.unwrap() == package);
}

#[test]
fn agent_from_an_archive_builds_the_same_archive() {
    let agent = AgentBinaries::read(programs().path()).unwrap();
    let archive = agent.build_archive().unwrap();

    let root = tempfile::tempdir().unwrap();
    let mut files = tar::Archive::new(flate2::read::GzDecoder::new(archive.as_slice()));
    files.unpack(root.path()).unwrap();
    assert_has_manual(root.path());

    let installed = AgentBinaries::read(&root.path().join("bin")).unwrap();
    let rebuilt = installed.with_notices_from(root.path()).build_archive();
    assert!(rebuilt.unwrap() == archive);
}

#[test]
fn installed_app_builds_the_same_agent_package() {
    let programs = programs();
    let agent = AgentBinaries::read(programs.path()).unwrap();

    let root = extract_deb(&app_package(programs.path(), &agent, VERSION).unwrap());

    assert_has_manual(&root.path().join("usr/share/doc/millpond"));
    assert!(agent_deb(&root.path().join("usr/lib/millpond")) == agent_deb(programs.path()));
}

#[test]
fn both_packages_have_the_help_of_millpondctl_in_files_of_their_own() {
    let programs = programs();
    fs::create_dir(programs.path().join("man")).unwrap();
    fs::write(programs.path().join("man/millpondctl.1"), "page").unwrap();
    let agent = AgentBinaries::read(programs.path()).unwrap();

    let app_files = list_files(&app_package(programs.path(), &agent, VERSION).unwrap());
    let agent_files = list_files(&agent_deb(programs.path()));

    for files in [&app_files, &agent_files] {
        for prefix in [
            "man/man1/millpondctl.1",
            "bash-completion/completions/millpondctl",
        ] {
            let prefix = format!("usr/share/{prefix}");
            assert!(files.iter().any(|file| file.starts_with(&prefix)), "{prefix}");
        }
    }

    // The app's package diverts this one. dpkg would refuse any other.
    let shared: Vec<_> = app_files.intersection(&agent_files).collect();
    assert_eq!(shared, ["usr/bin/millpondctl"]);
}

#[test]
fn packages_without_a_manual_have_no_link_to_it() {
    let programs = programs();
    fs::remove_dir_all(programs.path().join("manual")).unwrap();
    let agent = AgentBinaries::read(programs.path()).unwrap();

    let root = extract_deb(&app_package(programs.path(), &agent, VERSION).unwrap());

    assert!(!root.path().join("usr/share/doc/millpond/manual").is_symlink());
}
