//! Unpacks the kernel of Tiny Linux with all of its modules, for a helper VM that cannot boot the host's own.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::sync::Mutex;

use super::subprocess::BuildCommand;
use super::{BuildTinyError, HAS_ARM_KERNEL, arm_kernel, find_kernel, find_module_tree, packages};
use crate::sys::fs::{remove_dir_if_exists, rename};
use crate::sys::packages::search_path;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(600);
/// Starts the name of an unpacked kernel's directory. The package's version follows.
const DIR_PREFIX: &str = "kernel-";
const STAGING_DIR: &str = "unpacking";
const KERNEL_FILE: &str = "vmlinuz";

/// The distribution's kernel for VMs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VmKernel {
    /// Holds the files below. It is deleted when a newer kernel replaces this one.
    pub dir: PathBuf,
    pub release: String,
    pub kernel: PathBuf,
    /// The kernel's directory under `lib/modules`, with `modules.dep`.
    pub modules: PathBuf,
}

impl VmKernel {
    /// Returns the current kernel, which it unpacks in `cache_dir` if necessary. If it cannot be fetched, an earlier one
    /// stays in use.
    pub async fn provide(cache_dir: &Path) -> Result<Self, BuildTinyError> {
        static UNPACKING: Mutex<()> = Mutex::const_new(());
        let _lock = UNPACKING.lock().await;

        let cached = Self::find_cached(cache_dir);
        match (Self::refresh(cache_dir, cached.as_ref()).await, cached) {
            (Err(error), Some(cached)) => {
                tracing::warn!(%error, "cannot update the kernel for helper VMs; keeping the previous one");
                Ok(cached)
            }
            // Stale package lists name files that the mirror no longer has.
            (Err(BuildTinyError::NoKernelPackage { .. } | BuildTinyError::CommandFailed { .. }), None)
                if rustix::process::geteuid().is_root() =>
            {
                packages::refresh_lists(None).await?;
                Self::refresh(cache_dir, None).await
            }
            (result, _) => result,
        }
    }

    fn find_cached(cache_dir: &Path) -> Option<Self> {
        let entries = fs::read_dir(cache_dir).ok()?.flatten();
        let mut unpacked =
            entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(DIR_PREFIX));
        unpacked.find_map(|entry| Self::open(entry.path()))
    }

    fn open(dir: PathBuf) -> Option<Self> {
        let (release, modules) = find_module_tree(&dir).ok()??;
        let kernel = dir.join(KERNEL_FILE);
        kernel.is_file().then_some(Self {
            dir,
            release,
            kernel,
            modules,
        })
    }

    async fn refresh(cache_dir: &Path, cached: Option<&Self>) -> Result<Self, BuildTinyError> {
        let wanted = packages::kernel_packages().await?;
        let version = wanted.first().map_or("", |package| &package.version);
        let dir = cache_dir.join(format!("{DIR_PREFIX}{version}"));
        if let Some(cached) = cached.filter(|cached| cached.dir == dir) {
            return Ok(cached.clone());
        }

        let staging = cache_dir.join(STAGING_DIR);
        remove_dir_if_exists(&staging).map_err(BuildTinyError::File)?;
        fs::create_dir_all(&staging).map_err(|err| BuildTinyError::io("create", &staging, err))?;
        let root = staging.join("root");
        let unpacked = unpack(&wanted, &root).await.and_then(|()| {
            let replaced = remove_dir_if_exists(&dir).and_then(|()| rename(&root, &dir));
            replaced.map_err(BuildTinyError::File)
        });
        remove_dir_if_exists(&staging).map_err(BuildTinyError::File)?;
        unpacked?;

        if let Some(outdated) = cached {
            remove_dir_if_exists(&outdated.dir).map_err(BuildTinyError::File)?;
        }
        Self::open(dir).ok_or_else(|| incomplete(&wanted, "kernel"))
    }
}

fn incomplete(packages: &[packages::AptPackage], missing: &'static str) -> BuildTinyError {
    BuildTinyError::IncompletePackages {
        packages: packages.iter().map(|package| package.name.clone()).collect(),
        missing,
    }
}

/// Unpacks the packages into the new directory `root`, and does what their installation would.
async fn unpack(wanted: &[packages::AptPackage], root: &Path) -> Result<(), BuildTinyError> {
    packages::download_and_unpack(wanted, root, None).await?;
    let (release, _) = find_module_tree(root)?.ok_or_else(|| incomplete(wanted, "modules"))?;

    let mut kernel = find_kernel(root, &release).ok_or_else(|| incomplete(wanted, "kernel"))?;
    if HAS_ARM_KERNEL {
        kernel = arm_kernel::extract(kernel).await?;
    }
    rename(&kernel, &root.join(KERNEL_FILE)).map_err(BuildTinyError::File)?;

    // depmod looks in `lib`, and newer packages have only `usr/lib`.
    let lib = root.join("lib");
    if !lib.exists() {
        std::os::unix::fs::symlink("usr/lib", &lib).map_err(|err| BuildTinyError::io("create", &lib, err))?;
    }
    BuildCommand::new("depmod", COMMAND_TIMEOUT)
        .search_path(&search_path())
        .args([Path::new("-b"), root, Path::new(&release)])
        .remedy_if_missing("install it with `sudo apt-get install kmod`")
        .stdout()
        .await?;

    // After a power cut, the directory must not have its final name but empty files.
    BuildCommand::new("sync", COMMAND_TIMEOUT)
        .args([Path::new("-f"), root])
        .stdout()
        .await
        .map(drop)
}
