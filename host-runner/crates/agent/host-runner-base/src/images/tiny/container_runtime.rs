//! Builds the kernel and initramfs with which a container image boots, from the same packages as Tiny Linux.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::container_init::PROGRAM;

use super::subprocess::BuildCommand;
use super::{
    BuildInputs, BuildTinyError, collect_contents, initramfs, packages, packages_changed_since,
    recipe_fingerprint,
};
use crate::images::digest::Sha256Hex;
use crate::images::{ImageStore, store::StoredImage};
use crate::sys::which::is_executable;

/// For the writable layer, and for the agent's channel on each hypervisor.
const MODULES: [&str; 3] = ["overlay", "virtio_console", "vmw_vsock_virtio_transport"];
const LDD_TIMEOUT: Duration = Duration::from_secs(60);

/// Files in a staging directory.
#[derive(Debug)]
pub(in crate::images) struct ContainerRuntime {
    pub kernel: PathBuf,
    pub initrd: PathBuf,
    pub made_from: String,
}

/// Returns whether this host can build container images.
pub fn supports_containers() -> bool {
    super::can_build() && is_executable(&init_path())
}

fn init_path() -> PathBuf {
    std::env::current_exe()
        .unwrap_or_default()
        .with_file_name(PROGRAM)
}

impl ContainerRuntime {
    /// Takes the runtime of the store's newest container image, unless a newer one can be built.
    pub async fn stage(store: &ImageStore, dir: &Path) -> Result<Self, BuildTinyError> {
        let proxy = store.registries().proxy_for_host();
        let store = store.clone();
        let previous = tokio::task::spawn_blocking(move || store.newest_container_image()).await;
        let previous = previous.map_err(BuildTinyError::Interrupted)?;
        match (
            Self::refresh(previous.as_ref(), &dir.join("first-attempt"), proxy.as_ref()).await,
            &previous,
        ) {
            (Err(error), Some(previous)) => {
                tracing::warn!(%error, "cannot update the kernel for containers; keeping the previous one");
                Self::reuse(previous, dir)
            }
            // The package lists are empty on a new host, and stale ones name packages that the mirror no longer has.
            (Err(BuildTinyError::NoKernelPackage { .. } | BuildTinyError::CommandFailed { .. }), None)
                if rustix::process::geteuid().is_root() =>
            {
                packages::refresh_lists(proxy.as_ref()).await?;
                Self::refresh(None, dir, proxy.as_ref()).await
            }
            (result, _) => result,
        }
    }

    async fn refresh(
        previous: Option<&StoredImage>,
        dir: &Path,
        proxy: Option<&http_client::FallbackProxy>,
    ) -> Result<Self, BuildTinyError> {
        fs::create_dir_all(dir).map_err(|err| BuildTinyError::io("create", dir, err))?;
        let programs = init_with_libraries().await?;
        let digests: String = programs
            .iter()
            .map(|(_, content)| Sha256Hex::compute(content).to_string())
            .collect();
        let recipe = format!(
            "init {:.8}; {}",
            Sha256Hex::compute(digests.as_bytes()).as_str(),
            recipe_fingerprint()
        );
        let previous = previous.filter(|previous| previous.manifest.made_from.starts_with(&recipe));
        if let Some(previous) = previous.filter(|previous| !packages_changed_since(previous.written_at)) {
            return Self::reuse(previous, dir);
        }
        let inputs = BuildInputs::resolve().await?;
        let made_from = format!("{:.200}", inputs.description(recipe));
        if let Some(previous) = previous.filter(|previous| previous.manifest.made_from == made_from) {
            return Self::reuse(previous, dir);
        }
        let contents =
            collect_contents(dir, &inputs, &MODULES, proxy, &mut |step| tracing::info!(step)).await?;
        let initrd = dir.join("initrd");
        File::create(&initrd)
            .and_then(|file| {
                initramfs::write_with_init(
                    file,
                    contents.busybox,
                    &contents.applets,
                    contents.modules,
                    programs,
                )
            })
            .map_err(|err| BuildTinyError::io("write", &initrd, err))?;
        Ok(Self {
            kernel: contents.kernel,
            initrd,
            made_from,
        })
    }

    fn reuse(image: &StoredImage, dir: &Path) -> Result<Self, BuildTinyError> {
        let (manifest, kernel, initrd) = (&image.manifest, dir.join("kernel"), dir.join("initrd"));
        for (blob, link) in manifest.blobs().zip([&kernel, &initrd]) {
            crate::images::locations::link_or_copy(&image.blob_path(blob), link)
                .map_err(|err| BuildTinyError::io("create", link, err))?;
        }
        Ok(Self {
            kernel,
            initrd,
            made_from: manifest.made_from.clone(),
        })
    }
}

/// Returns the init and the host's shared libraries that it needs, each with its path in the guest.
async fn init_with_libraries() -> Result<Vec<(String, Vec<u8>)>, BuildTinyError> {
    let ldd = BuildCommand::new("ldd", LDD_TIMEOUT)
        .args([init_path()])
        .remedy_if_failed("install the agent again");
    let listing = String::from_utf8_lossy(&ldd.stdout().await?).into_owned();
    let libraries =
        listing
            .lines()
            .filter_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
                [loader, ..] if loader.starts_with('/') => Some((loader[1..].to_owned(), loader.into())),
                [name, "=>", path, ..] => Some((format!("lib/{name}"), path.into())),
                _ => None,
            });
    let mut files = Vec::new();
    for (name, path) in libraries
        .chain([("init".to_owned(), init_path())])
        .collect::<Vec<_>>()
    {
        files.push((
            name,
            tokio::fs::read(&path)
                .await
                .map_err(|err| BuildTinyError::io("read", path, err))?,
        ));
    }
    Ok(files)
}
