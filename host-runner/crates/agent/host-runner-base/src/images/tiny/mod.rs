//! Builds Tiny Linux, a minimal guest image, from the host distribution's packages. Needs no root and
//! installs nothing.
//!
//! The image consists of the distribution's kernel for VMs and a `BusyBox` initramfs that serves as the root
//! file system. The guest obtains an address by DHCP, serves a page with its name on port 80, offers a login
//! on `ttyS0` (user `root`, no password), mounts the instance's disk, if any, at `/data`, and shuts down
//! cleanly on the ACPI power button.

mod arm_kernel;
mod busybox;
mod command;
mod container_runtime;
mod error;
mod initramfs;
mod modules;
mod packages;
mod reseed;
mod subprocess;
mod vm_kernel;

use std::fs::File;
use std::path::{Path, PathBuf};

use api::{Image, ImageState, Mib, Timestamp};

use super::digest::Sha256Hex;
use super::manifest::ImageManifest;
pub use super::manifest::has_lab_agent;
use super::publish::StagingArea;
use super::store::timestamp;
use super::{ImageError, ImageStore};

pub use command::run_command;
pub(super) use container_runtime::ContainerRuntime;
pub use container_runtime::supports_containers;
pub use error::BuildTinyError;
pub use vm_kernel::VmKernel;

/// Name of the image that [`build`] produces.
pub const NAME: &str = "tiny-linux";

/// Display name of the image.
pub const TITLE: &str = "Tiny Linux";

const HAS_ARM_KERNEL: bool = cfg!(target_arch = "aarch64");

const APT: &str = "/usr/bin/apt-get";

/// Returns whether this host has apt, which the build needs to fetch packages.
pub fn can_build() -> bool {
    Path::new(APT).exists()
}

/// Debian 12's kernel boots with 72 MiB. The rest is for larger ones: Ubuntu's occupy 50 to 60 MiB themselves.
pub const MEMORY_MIN: Mib = Mib(128);

/// Disables console output, which is slow under emulation, and the kernel's self-tests and timer checks for
/// real hardware. Together these account for a fifth of the boot time. `millpond.asks=1` declares that the
/// guest can query its identity from the VMM.
///
/// `kho=off` and `cma=0` keep a kernel from setting memory aside. Ubuntu 26.04's would take most of a small guest's for
/// kexec handover, and on ARM another 32 MiB for devices that no guest has.
const COMMAND_LINE: &str = "console=ttyS0 quiet cryptomgr.notests no_timer_check random.trust_cpu=on kho=off cma=0 millpond.lab_agent=1 millpond.asks=1";

/// Tells a guest whose image [has the lab agent](has_lab_agent) that its last disk holds a lab's script.
pub const LAB_PARAMETER: &str = "millpond.lab=1";
/// The driver of the lab agent's channel.
const LAB_MODULES: [&str; 1] = ["virtio_console"];

/// The packages and programs that the image is built from.
struct BuildInputs {
    kernel: Vec<packages::AptPackage>,
    busybox: busybox::BusyboxSource,
}

impl BuildInputs {
    async fn resolve() -> Result<Self, BuildTinyError> {
        Ok(Self {
            kernel: packages::kernel_packages().await?,
            busybox: busybox::find().await?,
        })
    }

    /// Describes the recipe and input versions. Equal descriptions mean identical images.
    fn description(&self, recipe: String) -> String {
        let mut parts = vec![recipe];
        // The kernel's other packages follow the first one's version, and a manifest has no room for all of their names.
        parts.extend(
            self.kernel
                .first()
                .map(|package| format!("{} {}", package.name, package.version)),
        );
        parts.push(self.busybox.description());
        parts.join("; ")
    }

    fn packages_to_fetch(&self) -> Vec<packages::AptPackage> {
        let mut packages = self.kernel.clone();
        if let busybox::BusyboxSource::Package(package) = &self.busybox {
            packages.push(package.clone());
        }
        packages
    }
}

/// Returns a fingerprint of the parts of the image that are compiled into this program.
fn recipe_fingerprint() -> String {
    let kernel_format = if HAS_ARM_KERNEL { "Image" } else { "" };
    let digest = Sha256Hex::compute(
        &[
            &initramfs::fingerprint_input(),
            &modules::fingerprint_input(),
            COMMAND_LINE.as_bytes(),
            kernel_format.as_bytes(),
        ]
        .concat(),
    );
    format!("recipe {}", digest.as_str().get(..16).unwrap_or_default())
}

/// Paths whose mtime changes whenever apt or dpkg may give different results.
const PACKAGE_STATE_PATHS: [&str; 4] = [
    "/var/lib/apt/lists",
    "/var/lib/dpkg/status",
    "/etc/apt/sources.list",
    "/etc/apt/sources.list.d",
];

/// Returns whether the distribution's packages may have changed after `since`.
fn packages_changed_since(since: Timestamp) -> bool {
    PACKAGE_STATE_PATHS
        .iter()
        .filter_map(|path| std::fs::metadata(path).ok()?.modified().ok())
        .any(|modified| timestamp(modified) >= since)
}

/// Builds Tiny Linux, or returns the existing image if it is up to date. `progress` receives a description of
/// each step.
///
/// If apt cannot be queried, an intact existing image is kept. A build takes seconds and needs the network;
/// the up-to-date case returns immediately.
///
/// # Errors
/// See [`BuildTinyError::remedy`]. A failed build leaves nothing behind.
pub async fn build(
    store: &ImageStore,
    progress: &mut (dyn FnMut(&str) + Send),
) -> Result<Image, BuildTinyError> {
    let previous = existing_build_info(store).await?;
    // Querying apt takes two seconds, so skip it if its state files are unchanged.
    if let Some((made_from, built_at)) = &previous
        && made_from.starts_with(&recipe_fingerprint())
        && !packages_changed_since(*built_at)
        && let Some(existing) = existing_image(store).await?
    {
        progress("the image is up to date");
        return Ok(existing);
    }
    let pool_proxy = store.registries().proxy_for_host();
    let proxy = pool_proxy.as_ref();
    let may_refresh = rustix::process::geteuid().is_root() && existing_image(store).await?.is_none();
    progress("querying apt for the distribution's kernel");
    let resolved = match BuildInputs::resolve().await {
        // The package lists are empty on a new host, or long out of date. They are refreshed only if the
        // image does not exist yet.
        Err(BuildTinyError::NoKernelPackage { .. }) if may_refresh => {
            progress("refreshing the apt package lists");
            packages::refresh_lists(proxy).await?;
            BuildInputs::resolve().await
        }
        resolved => resolved,
    };
    let inputs = match resolved {
        Ok(inputs) => inputs,
        Err(err) => {
            let Some(existing) = existing_image(store).await? else {
                return Err(err);
            };
            progress(&format!("keeping the existing image: {err}"));
            return Ok(existing);
        }
    };
    let made_from = inputs.description(recipe_fingerprint());
    if previous.is_some_and(|(previous, _)| previous == made_from)
        && let Some(existing) = existing_image(store).await?
    {
        progress("the image is up to date");
        return Ok(existing);
    }
    let mut staging = store.stage()?;
    let mut made_from = made_from;
    let contents = match collect_contents(staging.dir(), &inputs, &LAB_MODULES, proxy, progress).await {
        // Stale lists refer to packages that the mirror no longer has.
        Err(BuildTinyError::CommandFailed { .. }) if may_refresh => {
            progress("refreshing the apt package lists");
            packages::refresh_lists(proxy).await?;
            let inputs = BuildInputs::resolve().await?;
            made_from = inputs.description(recipe_fingerprint());
            drop(staging);
            staging = store.stage()?;
            collect_contents(staging.dir(), &inputs, &LAB_MODULES, proxy, progress).await?
        }
        collected => collected?,
    };
    progress("writing the image");
    tokio::task::spawn_blocking(move || publish(staging, contents, made_from))
        .await
        .map_err(BuildTinyError::Interrupted)??;
    let built = existing_image(store).await?;
    built.ok_or_else(|| {
        BuildTinyError::Store(ImageError::NotFound {
            name: NAME.to_owned(),
        })
    })
}

/// The files that go into the image.
struct ImageContents {
    kernel: PathBuf,
    busybox: Vec<u8>,
    applets: Vec<String>,
    modules: Vec<modules::KernelModule>,
}

/// Downloads and unpacks the packages in the staging directory, and selects the files that the guest needs.
async fn collect_contents(
    dir: &Path,
    inputs: &BuildInputs,
    extra_modules: &[&str],
    proxy: Option<&http_client::FallbackProxy>,
    progress: &mut (dyn FnMut(&str) + Send),
) -> Result<ImageContents, BuildTinyError> {
    let packages = inputs.packages_to_fetch();
    let names: Vec<String> = packages.iter().map(|package| package.name.clone()).collect();
    progress(&format!(
        "downloading and unpacking {} (nothing is installed)",
        names.join(", ")
    ));
    let unpacked = dir.join("unpacked");
    packages::download_and_unpack(&packages, &unpacked, proxy).await?;

    progress("selecting kernel modules for virtual devices");
    let missing = |missing| BuildTinyError::IncompletePackages {
        packages: names.clone(),
        missing,
    };
    let (release, tree) = find_module_tree(&unpacked)?.ok_or_else(|| missing("modules"))?;
    let mut kernel = find_kernel(&unpacked, &release).ok_or_else(|| missing("kernel"))?;
    if HAS_ARM_KERNEL {
        kernel = arm_kernel::extract(kernel).await?;
    }
    let modules = modules::select(&tree, &release, extra_modules).await?;
    let (busybox, applets) = busybox::load(&inputs.busybox, &unpacked).await?;
    Ok(ImageContents {
        kernel,
        busybox,
        applets,
        modules,
    })
}

/// Returns the kernel release and its module directory. The packages contain only one.
fn find_module_tree(unpacked: &Path) -> Result<Option<(String, PathBuf)>, BuildTinyError> {
    for modules in ["lib/modules", "usr/lib/modules"].map(|path| unpacked.join(path)) {
        let Ok(entries) = std::fs::read_dir(&modules) else {
            continue;
        };
        for entry in entries {
            let entry = entry.map_err(|err| BuildTinyError::io("read", &modules, err))?;
            if let Some(release) = entry.file_name().to_str() {
                return Ok(Some((release.to_owned(), entry.path())));
            }
        }
    }
    Ok(None)
}

fn find_kernel(unpacked: &Path, release: &str) -> Option<PathBuf> {
    [
        format!("boot/vmlinuz-{release}"),
        format!("lib/modules/{release}/vmlinuz"),
        format!("usr/lib/modules/{release}/vmlinuz"),
    ]
    .iter()
    .map(|path| unpacked.join(path))
    .find(|path| path.is_file())
}

/// Returns whether a host has built this image. One that a user has saved or imported under its name has no summary.
pub fn is_build(name: &str, has_kernel: bool, summary: &str) -> bool {
    name == NAME && has_kernel && !summary.is_empty()
}

fn publish(staging: StagingArea, contents: ImageContents, made_from: String) -> Result<(), BuildTinyError> {
    let path = staging.dir().join("initrd");
    let initrd = File::create(&path).map_err(|err| BuildTinyError::io("create", &path, err))?;
    initramfs::write(initrd, contents.busybox, &contents.applets, contents.modules)
        .map_err(|err| BuildTinyError::io("write", &path, err))?;
    let manifest = ImageManifest {
        version: ImageManifest::VERSION_MIN,
        name: NAME.to_owned(),
        title: TITLE.to_owned(),
        summary: "A small Linux that boots in seconds: a shell, a web page, nothing to set up".to_owned(),
        kernel: Some(staging.add_blob(&contents.kernel)?),
        initrd: Some(staging.add_blob(&path)?),
        disk: None,
        cd: None,
        is_data_cd: false,
        firmware: None,
        boot_entries: None,
        devices: None,
        container: None,
        command_line: COMMAND_LINE.to_owned(),
        memory_min_mib: MEMORY_MIN,
        made_from,
    };
    Ok(staging.publish(&manifest)?)
}

/// Returns the existing image if it is intact.
async fn existing_image(store: &ImageStore) -> Result<Option<Image>, BuildTinyError> {
    let store = store.clone();
    let image = tokio::task::spawn_blocking(move || store.entry_blocking(NAME))
        .await
        .map_err(BuildTinyError::Interrupted)?;
    match image {
        Ok(image) => Ok(Some(image).filter(|image| image.state == ImageState::Ready)),
        Err(ImageError::NotFound { .. }) => Ok(None),
        Err(err) => Err(err.into()),
    }
}

/// Returns the build inputs and build time of the existing image.
async fn existing_build_info(store: &ImageStore) -> Result<Option<(String, Timestamp)>, BuildTinyError> {
    let store = store.clone();
    tokio::task::spawn_blocking(move || store.build_info(NAME))
        .await
        .map_err(BuildTinyError::Interrupted)
}
