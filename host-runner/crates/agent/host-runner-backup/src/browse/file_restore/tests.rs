//! The archive and the script together, with this computer's `sh` and `tar` in the place of a guest's.

use std::ffi::OsStr;
use std::fs;
use std::io::Write as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tar::EntryType;

use super::super::error::FileRestoreError;
use super::super::path::GuestPath;
use super::archive::{ArchiveFilter, END_OF_ARCHIVE, Member, ROOT, padding};
use super::guest::{FolderProbe, check_status, script_command};

const ODD_NAME: &[u8] = b"-rf \"'$(touch x)\\0101 * \xe4\xb8\xad\x81\x88\xff\n";

fn member(kind: EntryType, path: &str, link_target: &str) -> Member {
    Member {
        kind,
        path: path.into(),
        link_target: link_target.into(),
        size: 0,
        mode: 0o750,
        uid: rustix::process::getuid().as_raw().into(),
        gid: rustix::process::getgid().as_raw().into(),
        modified_at: 1_000_000,
    }
}

fn archive_of(members: &[Member]) -> Vec<u8> {
    let mut archive = Vec::new();
    for member in members {
        member.write_header(&mut archive);
    }
    archive.extend(END_OF_ARCHIVE);
    archive
}

fn file_archive(content: &str) -> Vec<u8> {
    let file = Member {
        path: ROOT.to_vec(),
        size: content.len() as u64,
        ..member(EntryType::Regular, "", "")
    };

    let mut archive = Vec::new();
    file.write_header(&mut archive);
    archive.extend(content.bytes().chain(padding(file.size)).chain(END_OF_ARCHIVE));
    archive
}

/// Filters in pieces that end within headers.
fn filter(archive: &[u8]) -> Result<Vec<u8>, FileRestoreError> {
    let mut filter = ArchiveFilter::default();
    let mut output = Vec::new();
    for piece in archive.chunks(333) {
        output.extend(filter.push(piece)?);
    }

    filter.finish()?;
    output.extend(END_OF_ARCHIVE);
    Ok(output)
}

struct TestFolder {
    path: PathBuf,
    _dir: tempfile::TempDir,
}

impl TestFolder {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir
            .path()
            .canonicalize()
            .unwrap()
            .join(OsStr::from_bytes(ODD_NAME));
        fs::create_dir(&path).unwrap();
        Self { path, _dir: dir }
    }

    fn names(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.path).unwrap();
        let mut names: Vec<String> = entries
            .map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned())
            .collect();
        names.sort();
        names
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path.join(name)).unwrap()
    }
}

fn spawn(function: &str, folder: &Path, names: &[&[u8]]) -> Child {
    let mut arguments = vec![folder.as_os_str().as_bytes()];
    arguments.extend_from_slice(names);
    let words = script_command(function, &arguments).arguments;

    Command::new(&words[0])
        .args(&words[1..])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

fn run(function: &str, folder: &Path, names: &[&[u8]], input: &[u8]) -> Result<Vec<u8>, FileRestoreError> {
    let mut script = spawn(function, folder, names);
    let _script_may_have_refused = script.stdin.take().unwrap().write_all(input);

    let output = script.wait_with_output().unwrap();
    let status = u8::try_from(output.status.code().unwrap()).unwrap();
    check_status(status, &GuestPath::default(), &output.stderr).map(|()| output.stdout)
}

#[test]
fn folder_keeps_its_attributes_links_and_odd_names() {
    let source = TestFolder::new();
    let long = "n".repeat(200);
    let file = source.path.join(&long);
    fs::write(&file, "content").unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o4604)).unwrap();
    let opened = fs::File::open(&file).unwrap();
    opened.set_modified(std::time::UNIX_EPOCH).unwrap();
    fs::hard_link(&file, source.path.join("m".repeat(200))).unwrap();
    fs::create_dir(source.path.join(OsStr::from_bytes(ODD_NAME))).unwrap();
    symlink(format!("/etc//../{long}"), source.path.join("link")).unwrap();
    fs::set_permissions(&source.path, fs::Permissions::from_mode(0o751)).unwrap();

    let mut tar = Command::new("tar");
    tar.current_dir(&source.path)
        .args(["--format=gnu", "-cf", "-", "."]);
    let archive = filter(&tar.output().unwrap().stdout).unwrap();
    let guest = TestFolder::new();
    run("add", &guest.path, &[ODD_NAME], &archive).unwrap();

    let restored = guest.path.join(OsStr::from_bytes(ODD_NAME));
    assert_eq!(guest.names().len(), 1);
    assert_eq!(restored.metadata().unwrap().mode(), 0o40_751);
    let status = restored.join(&long).metadata().unwrap();
    assert_eq!((status.mode(), status.mtime(), status.nlink()), (0o104_604, 0, 2));
    assert_eq!(fs::read(restored.join(&long)).unwrap(), b"content");
    assert!(restored.join(OsStr::from_bytes(ODD_NAME)).is_dir());
    let target = fs::read_link(restored.join("link")).unwrap();
    assert_eq!(target.to_str().unwrap(), format!("/etc//../{long}"));
}

#[test]
fn archive_cannot_reach_outside_its_folder() {
    let link = || member(EntryType::Symlink, "./a", "/etc");
    let file = |path: &str| member(EntryType::Regular, path, "");
    let hard_link = |target: &str| member(EntryType::Link, "./b", target);

    for members in [
        vec![file("/etc/x")],
        vec![file("../x")],
        vec![file("./a/../../x")],
        vec![file(&format!("./{}/../../x", "a".repeat(200)))],
        vec![link(), file("./a/x")],
        vec![link(), file(".//a/x")],
        vec![link(), member(EntryType::Directory, "./a/", "")],
        vec![member(EntryType::Symlink, ".", "/etc"), file("./x")],
        vec![hard_link("/etc/shadow")],
        vec![link(), hard_link("./a/shadow")],
        vec![link(), hard_link("./a"), file("./b/x")],
        vec![member(EntryType::XHeader, "./x", "")],
    ] {
        let result = filter(&archive_of(&members));
        assert!(
            matches!(result, Err(FileRestoreError::InvalidArchive { .. })),
            "{members:?}"
        );
    }

    let harmless = archive_of(&[link(), file("./ab")]);
    assert!(filter(&harmless).is_ok());
    assert!(filter(&harmless[..1024]).is_err());
}

#[test]
fn devices_are_left_out_and_owners_kept() {
    let owned = |path: &str| Member {
        uid: 3_000_000,
        gid: 33,
        ..member(EntryType::Regular, path, "")
    };
    let device = member(EntryType::Char, "./a", "");
    let archive = archive_of(&[device, member(EntryType::Link, "./b", "./a"), owned("./c")]);

    assert_eq!(filter(&archive).unwrap(), archive_of(&[owned("item/c")]));
}

#[test]
fn adding_overwrites_nothing_and_follows_no_link() {
    let guest = TestFolder::new();
    fs::write(guest.path.join("file"), "present").unwrap();
    fs::create_dir(guest.path.join("folder")).unwrap();
    symlink("folder", guest.path.join("link")).unwrap();
    symlink("missing", guest.path.join("dangling")).unwrap();
    let add = |folder: &Path, name: &str| run("add", folder, &[name.as_bytes()], &file_archive("old"));

    for name in guest.names() {
        let result = add(&guest.path, &name);
        assert!(
            matches!(result, Err(FileRestoreError::NameTaken { .. })),
            "{name}: {result:?}"
        );
    }
    let through_link = add(&guest.path.join("link"), "new");
    assert!(matches!(through_link, Err(FileRestoreError::ThroughLink { .. })));
    let no_folder = add(&guest.path.join("missing"), "new");
    assert!(matches!(no_folder, Err(FileRestoreError::NoFolder { .. })));

    assert_eq!(guest.names(), ["dangling", "file", "folder", "link"]);
    assert_eq!(guest.read("file"), "present");
    assert_eq!(fs::read_dir(guest.path.join("folder")).unwrap().count(), 0);

    let output = run("probe", &guest.path, &[b"dangling", b"new"], b"").unwrap();
    let probe = FolderProbe::parse(&output).unwrap();
    assert_eq!(probe.free_name, Some(1));
    assert!(probe.free_bytes > 0);
}

#[test]
fn file_is_replaced_only_by_a_complete_one() {
    let guest = TestFolder::new();
    fs::write(guest.path.join("file"), "present").unwrap();
    let names: [&[u8]; 2] = [b"file", b"aside"];
    let archive = file_archive(&"x".repeat(200_000));

    let truncated = run("replace", &guest.path, &names, &archive[..100_000]);
    assert!(matches!(truncated, Err(FileRestoreError::Script { .. })));
    assert_eq!(guest.read("file"), "present");

    // The archive exceeds the pipe, so tar runs by the time it is written. A session hangs up before it ends the input.
    let mut script = spawn("replace", &guest.path, &names);
    script.stdin.as_mut().unwrap().write_all(&archive).unwrap();
    kill_process(Pid::from_child(&script), Signal::HUP).unwrap();
    assert!(!script.wait().unwrap().success());
    assert_eq!(guest.read("file"), "present");
    assert_eq!(guest.names(), ["file"]);

    run("replace", &guest.path, &names, &file_archive("old")).unwrap();
    assert_eq!(guest.read("file"), "old");
    assert_eq!(guest.names(), ["file"]);
}

#[test]
fn replaced_folder_is_kept() {
    let guest = TestFolder::new();
    fs::create_dir(guest.path.join("folder")).unwrap();
    fs::write(guest.path.join("folder/newer"), "present").unwrap();
    let archive = archive_of(&[
        member(EntryType::Directory, "item", ""),
        member(EntryType::Regular, "item/older", ""),
    ]);

    run("replace", &guest.path, &[b"folder", b"aside"], &archive).unwrap();

    assert_eq!(guest.names(), ["aside", "folder"]);
    assert_eq!(guest.read("aside/newer"), "present");
    assert_eq!(guest.read("folder/older"), "");
    assert!(!guest.path.join("folder/newer").exists());
}
