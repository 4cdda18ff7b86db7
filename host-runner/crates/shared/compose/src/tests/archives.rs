//! Folders whose files do not fit into the instance's record.

use std::path::Path;

use api::AppResources;

use super::*;
use crate::{FolderIndex, LocalProject, parse_location};

fn write_folder(files: &[(&str, &[u8])]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (name, content) in files {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    dir
}

/// Returns the project, and the paths in its archive.
fn pack(folder: &Path) -> (AppProject, Vec<String>) {
    let local = LocalProject::read(folder, BTreeMap::new(), &AppResources::default()).unwrap();
    assert!(validate(&local.app.project).is_err(), "it has no digest yet");

    let (app, archive) = local.pack().unwrap();
    let archive = archive.unwrap();
    let reference = FolderIndex::of(&app.project).archive.unwrap();
    let mut tar = tar::Archive::new(fs::File::open(archive.path_of(&reference).unwrap()).unwrap());

    let paths = tar
        .entries()
        .unwrap()
        .map(|entry| entry.unwrap().path().unwrap().display().to_string());
    (app.project, paths.collect())
}

#[test]
fn build_context_is_archived_without_what_it_ignores() {
    let compose = b"services: {web: {build: ., volumes: ['./conf:/conf']}}";
    let ignore = b"\xef\xbb\xbf# all\r\n*\r\n!/src\r\n**/*.log\r\n!docs/*.md\r\n";
    let large = vec![b'a'; api::APP_PROJECT_BYTES_MAX];
    let folder = write_folder(&[
        ("compose.yaml", compose),
        (".dockerignore", ignore),
        ("Dockerfile", b"FROM a"),
        ("conf/site", b"text"),
        ("docs/a.md", b""),
        ("docs/b.txt", b""),
        ("node_modules/a/b", b""),
        ("src/bundle", &large),
        ("src/debug.log", b""),
    ]);

    let (project, archived) = pack(folder.path());
    assert_eq!(archived, ["docs/a.md", "src", "src/bundle"]);
    assert!(
        ["Dockerfile", ".dockerignore", "conf/site"]
            .iter()
            .all(|name| project.files.contains_key(*name))
    );
    assert_eq!(
        (validate(&project), problems(&review(&project).unwrap())),
        (Ok(()), Vec::new())
    );
    assert_eq!(pack(folder.path()).0, project, "the digest is repeatable");
}

#[test]
#[cfg(unix)]
fn link_in_a_directory_is_archived_but_never_followed() {
    let compose = format!("{WEB}    volumes: ['./conf:/conf']");
    let folder = write_folder(&[("compose.yaml", compose.as_bytes()), ("conf/a", b"")]);
    std::os::unix::fs::symlink("/etc", folder.path().join("conf/etc")).unwrap();
    std::os::unix::fs::symlink(".", folder.path().join("conf/loop")).unwrap();

    assert_eq!(pack(folder.path()).1, ["conf", "conf/a", "conf/etc", "conf/loop"]);
}

#[test]
fn folder_beyond_the_limit_is_refused_unread_unless_it_is_on_a_share() {
    let compose = format!("{WEB}    volumes: [{{type: bind, source: ./media, target: /media}}]");
    let folder = write_folder(&[("compose.yaml", compose.as_bytes()), ("media/film", b"")]);
    let film = fs::File::create(folder.path().join("media/film")).unwrap();
    film.set_len((1 << 30) + 1).unwrap();

    let mut resources = AppResources::default();
    let error = LocalProject::read(folder.path(), BTreeMap::new(), &resources).unwrap_err();
    assert!(
        error.message.contains("with ./media, the project exceeds 1 GiB"),
        "{error}"
    );

    resources.paths.insert(
        "/srv/app/project/media".into(),
        parse_location("nas:/media").unwrap(),
    );
    let local = LocalProject::read(folder.path(), BTreeMap::new(), &resources).unwrap();
    let review = review(&local.app.project).unwrap();
    assert!(review.problems.is_empty() && review.mounts["/srv/app/project/media"].is_in_project);
}
