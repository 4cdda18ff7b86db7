//! Selects the kernel modules that Tiny Linux loads and sorts them by dependency.

use std::collections::{HashMap, HashSet, VecDeque};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::BuildTinyError;
use super::subprocess::BuildCommand;

/// Modules for the network, the disk and the power button.
const REQUIRED_MODULES: [&str; 5] = ["virtio_pci", "virtio_blk", "virtio_net", "evdev", POWER_BUTTON];
const POWER_BUTTON: &str = if cfg!(target_arch = "aarch64") {
    "gpio_keys"
} else {
    "button"
};
/// Included if the kernel has them: virtio without PCI, entropy from the host, the balloon and memory hot-plug. Debian's
/// generic kernels also have ext4 as a module, whose `depends=` omits its checksum.
const OPTIONAL_MODULES: [&str; 6] = [
    "virtio_mmio",
    "virtio_rng",
    "virtio_balloon",
    "virtio_mem",
    "crc32c_generic",
    "ext4",
];

/// Returns the input for the recipe fingerprint, so that any change to the module lists triggers a rebuild.
pub(super) fn fingerprint_input() -> Vec<u8> {
    REQUIRED_MODULES
        .iter()
        .chain(&OPTIONAL_MODULES)
        .flat_map(|name| format!("{name}\0").into_bytes())
        .collect()
}

/// Limits the directory walk. Debian's generic kernel has about 4,000 modules.
const FILES_MAX: usize = 50_000;
const DECOMPRESS_TIMEOUT: Duration = Duration::from_secs(300);

/// A module, ready for `insmod`.
#[derive(Debug)]
pub(super) struct KernelModule {
    /// The name with hyphens replaced by underscores, as in the kernel.
    pub(super) name: String,
    /// The object file, decompressed.
    pub(super) content: Vec<u8>,
}

/// Returns the modules to load, dependencies first. `tree` is the kernel's directory under `lib/modules`.
pub(super) async fn select(
    tree: &Path,
    release: &str,
    extra: &[&str],
) -> Result<Vec<KernelModule>, BuildTinyError> {
    let builtin = read_builtin(tree)?;
    let files = index_modules(&tree.join("kernel"))?;
    let mut contents: HashMap<String, Vec<u8>> = HashMap::new();
    let mut depends: HashMap<String, Vec<String>> = HashMap::new();
    let mut pending: VecDeque<String> = REQUIRED_MODULES
        .iter()
        .chain(&OPTIONAL_MODULES)
        .chain(extra)
        .map(|&n| n.to_owned())
        .collect();
    while let Some(name) = pending.pop_front() {
        if builtin.contains(&name) || contents.contains_key(&name) {
            continue;
        }
        let Some(file) = files.get(&name) else {
            if OPTIONAL_MODULES.contains(&name.as_str()) {
                continue;
            }
            return Err(BuildTinyError::MissingModule {
                kernel: release.to_owned(),
                module: name,
            });
        };
        let content = read_module(file).await?;
        let dependencies = parse_depends(&content);
        pending.extend(dependencies.iter().cloned());
        depends.insert(name.clone(), dependencies);
        contents.insert(name, content);
    }
    Ok(load_order(&depends, extra)
        .into_iter()
        .filter_map(|name| {
            contents
                .remove(&name)
                .map(|content| KernelModule { name, content })
        })
        .collect())
}

/// Sorts the modules topologically, visiting the roots in the order listed above. A module in a cycle appears
/// once.
fn load_order(depends: &HashMap<String, Vec<String>>, extra: &[&str]) -> Vec<String> {
    fn visit(
        name: &str,
        depends: &HashMap<String, Vec<String>>,
        visited: &mut HashSet<String>,
        order: &mut Vec<String>,
    ) {
        // Mark the module before visiting its dependencies, so that cycles terminate.
        let Some(dependencies) = depends.get(name) else {
            return;
        };
        if !visited.insert(name.to_owned()) {
            return;
        }
        for dependency in dependencies {
            visit(dependency, depends, visited, order);
        }
        order.push(name.to_owned());
    }
    let (mut visited, mut order) = (HashSet::new(), Vec::new());
    for name in REQUIRED_MODULES.iter().chain(&OPTIONAL_MODULES).chain(extra) {
        visit(name, depends, &mut visited, &mut order);
    }
    order
}

/// Parses `depends=` in a module's `.modinfo`. The package has no `modules.dep`, which is generated at
/// installation.
fn parse_depends(module: &[u8]) -> Vec<String> {
    const KEY: &[u8] = b"\0depends=";
    let Some(position) = module.windows(KEY.len()).position(|window| window == KEY) else {
        return Vec::new();
    };
    let value = module.get(position + KEY.len()..).unwrap_or_default();
    let end = value.iter().position(|&b| b == 0).unwrap_or(0);
    String::from_utf8_lossy(value.get(..end).unwrap_or_default())
        .split(',')
        .filter(|name| !name.is_empty())
        .map(normalize_name)
        .collect()
}

fn normalize_name(name: &str) -> String {
    name.replace('-', "_")
}

/// Maps `virtio-net.ko.xz` to `virtio_net`. Returns `None` if the file is not a module.
fn module_name(file_name: &str) -> Option<String> {
    let stem = file_name
        .strip_suffix(".xz")
        .or_else(|| file_name.strip_suffix(".zst"))
        .or_else(|| file_name.strip_suffix(".gz"))
        .unwrap_or(file_name);
    let name = stem.strip_suffix(".ko").filter(|name| !name.is_empty())?;
    Some(normalize_name(name))
}

fn read_builtin(tree: &Path) -> Result<HashSet<String>, BuildTinyError> {
    let path = tree.join("modules.builtin");
    let text = std::fs::read_to_string(&path).map_err(|err| BuildTinyError::io("read", &path, err))?;
    Ok(text
        .lines()
        .filter_map(|line| module_name(line.rsplit('/').next()?))
        .collect())
}

/// Returns the paths of all modules under `root`, by name.
fn index_modules(root: &Path) -> Result<HashMap<String, PathBuf>, BuildTinyError> {
    let mut files = HashMap::new();
    let mut dirs = vec![root.to_owned()];
    let mut visited = 0;
    while let Some(dir) = dirs.pop() {
        let io_error = |err| BuildTinyError::io("read", &dir, err);
        for entry in std::fs::read_dir(&dir).map_err(io_error)? {
            let entry = entry.map_err(io_error)?;
            visited += 1;
            if visited > FILES_MAX {
                return Ok(files);
            }
            // Do not follow symbolic links, which could lead outside the package.
            let kind = entry.file_type().map_err(io_error)?;
            if kind.is_dir() {
                dirs.push(entry.path());
            } else if kind.is_file()
                && let Some(name) = entry.file_name().to_str().and_then(module_name)
            {
                files.insert(name, entry.path());
            }
        }
    }
    Ok(files)
}

async fn read_module(file: &Path) -> Result<Vec<u8>, BuildTinyError> {
    let (program, remedy) = match file.extension().and_then(|extension| extension.to_str()) {
        Some("xz") => ("xz", "install it with `sudo apt-get install xz-utils`"),
        Some("zst") => ("zstd", "install it with `sudo apt-get install zstd`"),
        Some("gz") => ("gzip", "install it with `sudo apt-get install gzip`"),
        _ => {
            return tokio::fs::read(file)
                .await
                .map_err(|err| BuildTinyError::io("read", file, err));
        }
    };
    BuildCommand::new(program, DECOMPRESS_TIMEOUT)
        .args([Path::new("-dc"), file])
        .remedy_if_missing(remedy)
        .stdout()
        .await
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tempfile::TempDir;

    use super::*;

    fn depends(pairs: &[(&str, &[&str])]) -> HashMap<String, Vec<String>> {
        pairs
            .iter()
            .map(|(name, dependencies)| {
                (
                    (*name).to_owned(),
                    dependencies.iter().map(|&n| n.to_owned()).collect(),
                )
            })
            .collect()
    }

    #[test]
    fn modules_load_once_after_their_dependencies() {
        let order = load_order(
            &depends(&[
                ("virtio_pci", &["virtio", "virtio_ring"]),
                ("virtio_ring", &["virtio"]),
                ("virtio", &[]),
                ("virtio_blk", &["virtio", "virtio_ring"]),
            ]),
            &[],
        );
        assert_eq!(order, ["virtio", "virtio_ring", "virtio_pci", "virtio_blk"]);
    }

    #[test]
    fn dependency_cycle_terminates() {
        let order = load_order(&depends(&[("virtio_pci", &["a"]), ("a", &["virtio_pci"])]), &[]);
        assert_eq!(order, ["a", "virtio_pci"]);
    }

    #[test]
    fn parses_dependencies_from_modinfo() {
        let module = b"\x7fELF..\0license=GPL\0depends=virtio,virtio-ring\0retpoline=Y\0";
        assert_eq!(parse_depends(module), ["virtio", "virtio_ring"]);
        assert!(parse_depends(b"\0depends=\0").is_empty());
        assert!(parse_depends(b"\0depends=unterminated").is_empty());
    }

    #[test]
    fn module_names_are_normalized() {
        assert_eq!(module_name("virtio-rng.ko.zst").as_deref(), Some("virtio_rng"));
        assert_eq!(module_name("evdev.ko").as_deref(), Some("evdev"));
        assert_eq!(module_name(".ko"), None);
        assert_eq!(module_name("modules.order"), None);
    }

    fn tree(modules: &[(&str, &[u8])], builtin: &str) -> TempDir {
        let tree = TempDir::new().unwrap();
        let drivers = tree.path().join("kernel/drivers");
        std::fs::create_dir_all(&drivers).unwrap();
        std::fs::write(tree.path().join("modules.builtin"), builtin).unwrap();
        for (name, content) in modules {
            std::fs::write(drivers.join(name), content).unwrap();
        }
        tree
    }

    #[tokio::test]
    async fn skips_built_in_modules_and_reports_missing_ones() {
        let builtin =
            "kernel/virtio/virtio_pci.ko\nkernel/virtio_blk.ko\nkernel/evdev.ko\nkernel/button.ko\n";
        let complete = tree(&[("virtio_net.ko", b"\0depends=\0")], builtin);
        let selected = select(complete.path(), "6.1", &[]).await.unwrap();
        assert_eq!(
            selected
                .iter()
                .map(|module| module.name.as_str())
                .collect::<Vec<_>>(),
            ["virtio_net"]
        );

        let incomplete = tree(&[("virtio_net.ko", b"\0depends=failover\0")], builtin);
        let err = select(incomplete.path(), "6.1", &[]).await.unwrap_err();
        assert_eq!(err.to_string(), "kernel 6.1 has no module failover");
    }

    proptest! {
        #[test]
        fn modinfo_parser_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..256)) {
            let _ = parse_depends(&bytes);
            let _ = parse_depends(&[b"\0depends=", bytes.as_slice()].concat());
        }
    }
}
