//! Assembles the container's root directory.
//!
//! ```text
//! DISK/layers/DIGEST/{upper,work}   on the first disk: what the container has written outside its volumes
//! DISK/volumes/PATH                 a volume, with `/` in its path written as `%2F`
//! ```

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use api_types::container_init::{ROOT_DIRECTORY, VOLUMES_DIRECTORY, volume_name, volume_path};
use nix::sched::{CloneFlags, unshare};
use rustix::mount::mount_bind_recursive;

use crate::boot::{list, mount};
use crate::context::Context as _;
use crate::disks::Disks;
use crate::layers;
use crate::state::Container;

pub const ROOT: &str = "/container";
const MEMORY: &str = "/memory";

pub fn assemble(disks: &Disks, container: &Container) -> io::Result<()> {
    let (config, log) = (&container.config, &container.log);
    let mut stores = disks.mount_writable(log)?;
    if stores.len() != config.disk_count {
        return Err(io::Error::other(
            "cannot find all disks: a container's disks must be on the VirtIO bus",
        ));
    }
    if stores.is_empty() {
        mount("tmpfs", MEMORY, "tmpfs", "")?;
        stores.push(MEMORY.into());
        if !config.settings.volumes.is_empty() {
            log.note("the instance has no disk, so its volumes are in memory and are lost when it stops");
        }
    }
    mount(&disks.image, "/image", "ext4", "ro")?;
    let image = Path::new("/image").join(ROOT_DIRECTORY);
    let volumes = locate_volumes(&stores, container);

    let all_layers = stores[0].join("layers");
    let layer = all_layers.join(config.image_digest.replace(':', "-"));
    let mut old_layers = list(all_layers, "");
    old_layers.retain(|other| *other != layer);

    // The old layer may have filled the disk, so it makes room first.
    if !old_layers.is_empty()
        && let Some(wanted) = paths_to_seed(&image, &volumes, &stores)?
    {
        old_layers
            .iter()
            .try_for_each(|old| layers::prune(old, &wanted))
            .cannot("delete the previous writable layer")?;
        old_layers.retain(|old| old.exists());
    }

    layers::create(&layer).cannot("create the writable layer")?;
    let options = format!(
        "lowerdir={},upperdir={1}/upper,workdir={1}/work",
        image.display(),
        layer.display()
    );
    mount("overlay", ROOT, "overlay", &options)?;

    for (path, disk) in volumes {
        let store = stores
            .get(usize::from(disk))
            .ok_or_else(|| io::Error::other(format!("the instance has no disk {disk}")));
        store
            .and_then(|store| mount_volume(&path, store, &old_layers))
            .cannot(format_args!("mount the volume {path}"))?;
    }
    old_layers
        .iter()
        .try_for_each(fs::remove_dir_all)
        .cannot("delete the previous writable layer")?;

    mount_system_files().cannot("prepare the container's root")?;
    container.update(|state| state.is_mounted = true);
    Ok(())
}

/// Returns the disk of each volume.
fn locate_volumes(stores: &[PathBuf], container: &Container) -> BTreeMap<String, u8> {
    // A volume stays mounted even if a new image no longer declares it, so that its data never seems lost.
    let mut volumes = container.config.settings.volumes.clone();
    for (store, disk) in stores.iter().zip(0..) {
        for directory in list(store.join(VOLUMES_DIRECTORY), "") {
            let path = volume_path(&directory.file_name().unwrap_or_default().to_string_lossy());
            if volumes
                .insert(path.clone(), disk)
                .is_some_and(|assigned| assigned != disk)
            {
                container.log.note(&format!("the volume {path} stays on the disk that has its files, although the settings name another"));
            }
        }
    }
    volumes
}

/// Returns the paths in a layer from which new volumes take their first files, or `None` if the image alone does not
/// tell: a path within another volume can lead through that volume's links.
fn paths_to_seed(
    image: &Path,
    volumes: &BTreeMap<String, u8>,
    stores: &[PathBuf],
) -> io::Result<Option<Vec<PathBuf>>> {
    let targets: Vec<PathBuf> = with_root(image, || Ok(volumes.keys().map(|path| resolve(path)).collect()))?;
    let is_new = |path: &str| !stores.iter().any(|store| volume_directory(store, path).exists());
    let is_nested = |target: &PathBuf| {
        let mut parents = target.ancestors().skip(1);
        parents.any(|parent| targets.iter().any(|other| other == parent))
    };

    let new = volumes.keys().zip(&targets).filter(|(path, _)| is_new(path));
    Ok(new
        .map(|(_, target)| (!is_nested(target)).then(|| target.clone()))
        .collect())
}

/// Follows the links in the part of a path that exists. The result is relative to the root.
fn resolve(path: &str) -> PathBuf {
    let mut resolved = PathBuf::from("/");
    for name in path.split('/') {
        resolved.push(name);
        resolved = fs::canonicalize(&resolved).unwrap_or(resolved);
    }
    resolved.components().skip(1).collect()
}

fn volume_directory(store: &Path, path: &str) -> PathBuf {
    store.join(VOLUMES_DIRECTORY).join(volume_name(path))
}

/// Runs `work` on a thread whose root is the container's, so that symbolic links mean what they mean there.
pub fn inside<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    with_root(Path::new(ROOT), work)
}

fn with_root<T: Send>(root: &Path, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    on_own_thread(|| {
        unshare(CloneFlags::CLONE_FS)?;
        std::os::unix::fs::chroot(root)?;
        std::env::set_current_dir("/")?;
        work()
    })
}

/// Runs `work` on a thread whose namespaces it may change.
pub fn on_own_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, work)?;
        thread.join().map_err(|_| io::Error::other("a thread panicked"))?
    })
}

/// A new volume starts with what the container has at its path, and with what it wrote there under the previous image.
fn mount_volume(path: &str, store: &Path, old_layers: &[PathBuf]) -> io::Result<()> {
    // In a layer, a character device marks a deleted file.
    const SEED: &str = r#"set -e; volume=$0 partial=${0%/*}.partial
rm -rf "$partial"; mkdir -p "${volume%/*}"; cp -a "$1" "$partial"; shift
for old; do [ ! -d "$old" ] || { cp -a "$old/." "$partial"; find "$partial" -type c -exec rm {} +; }; done
sync; mv "$partial" "$volume""#;
    let target = inside(|| check_not_a_file(path).and_then(|()| directory_at(path)))?;
    let volume = volume_directory(store, path);
    if !volume.exists() {
        let relative = target.strip_prefix(ROOT).map_err(io::Error::other)?;
        let written = old_layers.iter().map(|layer| layer.join("upper").join(relative));
        let seeded = Command::new("/bin/sh")
            .args(["-c", SEED])
            .args([&volume, &target])
            .args(written)
            .output()?;
        if !seeded.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&seeded.stderr)));
        }
    }
    Ok(mount_bind_recursive(volume, target)?)
}

fn check_not_a_file(path: &str) -> io::Result<()> {
    let is_file = |path: &&Path| path.metadata().is_ok_and(|metadata| !metadata.is_dir());
    match Path::new(path).ancestors().find(is_file) {
        Some(file) => Err(io::Error::other(format!(
            "{} is a file, but a volume is a directory; remove it from the settings, as with --unset-volume",
            file.display()
        ))),
        None => Ok(()),
    }
}

fn mount_system_files() -> io::Result<()> {
    let mounts = inside(|| {
        let mut mounts = vec![
            ("/dev".into(), directory_at("/dev")?),
            ("/sys".into(), directory_at("/sys")?),
        ];
        directory_at("/proc")?;
        let etc = directory_at("/etc")?;
        for name in ["hostname", "hosts", "resolv.conf"] {
            let file = Path::new("/etc").join(name);
            if file.is_symlink() {
                fs::remove_file(&file)?;
            }
            if !file.exists() {
                fs::write(&file, "")?;
            }
            mounts.push((file, etc.join(name)));
        }
        Ok(mounts)
    })?;
    Ok(mounts
        .into_iter()
        .try_for_each(|(source, target)| mount_bind_recursive(source, target))?)
}

/// Creates a directory from [`inside`], and returns its path from outside.
fn directory_at(path: &str) -> io::Result<PathBuf> {
    fs::create_dir_all(path)?;
    Ok(Path::new(ROOT).join(
        fs::canonicalize(path)?
            .strip_prefix("/")
            .map_err(io::Error::other)?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_on_or_below_a_file_names_the_remedy() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("site.conf"), "").unwrap();
        let check = |name| check_not_a_file(&format!("{}/{name}", dir.path().display()));

        check("new/data").unwrap();
        for name in ["site.conf", "site.conf/data"] {
            let error = check(name).unwrap_err().to_string();
            assert!(
                error.contains("site.conf is a file") && error.contains("--unset-volume"),
                "{error}"
            );
        }
    }
}
