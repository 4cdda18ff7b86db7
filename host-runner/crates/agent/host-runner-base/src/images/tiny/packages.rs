//! Queries apt for the distribution's kernel, and downloads and unpacks packages without installing them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use http_client::FallbackProxy;

use super::BuildTinyError;
use super::subprocess::BuildCommand;

const QUERY_TIMEOUT: Duration = Duration::from_secs(300);
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(30 * 60);
const UNPACK_TIMEOUT: Duration = Duration::from_secs(30 * 60);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AptPackage {
    pub(super) name: String,
    pub(super) version: String,
}

/// Returns the packages that contain the distribution's current VM kernel and its modules, `linux-image-RELEASE` first.
pub(super) async fn kernel_packages() -> Result<Vec<AptPackage>, BuildTinyError> {
    let arch = BuildCommand::new("dpkg", QUERY_TIMEOUT)
        .args(["--print-architecture"])
        .stdout()
        .await?;
    let arch = String::from_utf8_lossy(&arch).trim().to_owned();
    // In order of preference: Debian's cloud kernel, Ubuntu's VM kernels, then the generic kernels.
    let candidates = [
        format!("linux-image-cloud-{arch}"),
        "linux-image-virtual".to_owned(),
        "linux-image-kvm".to_owned(),
        "linux-image-generic".to_owned(),
        format!("linux-image-{arch}"),
    ];
    // On ARM, the cloud kernel lacks the driver for the power button of a guest without firmware.
    for meta in candidates
        .iter()
        .filter(|name| *name != "linux-image-cloud-arm64")
    {
        let Some(image) = dependencies(meta)
            .await?
            .into_iter()
            .find(|name| is_versioned_image(name))
        else {
            continue;
        };
        let parts = dependencies(&image).await?;
        return candidate_versions(&with_parts(image, parts)).await;
    }
    Err(BuildTinyError::NoKernelPackage {
        tried: candidates.to_vec(),
    })
}

/// Returns a kernel package, followed by those of its `dependencies` that are parts of the same kernel. Ubuntu has the
/// modules in such a package. Debian 14 has everything there, in `linux-base-*`, `linux-binary-*` and `linux-modules-*`.
fn with_parts(image: String, mut dependencies: Vec<String>) -> Vec<String> {
    let suffix = format!("-{}", kernel_release(&image).unwrap_or(&image));
    dependencies.retain(|name| name.starts_with("linux-") && name.ends_with(&suffix));

    [vec![image], dependencies].concat()
}

async fn dependencies(package: &str) -> Result<Vec<String>, BuildTinyError> {
    let output = BuildCommand::new("apt-cache", QUERY_TIMEOUT)
        .args(["depends", "--important", package])
        .output()
        .await?;
    // An unknown package is not an error; it has no dependencies.
    Ok(if output.status.success() {
        parse_dependencies(&String::from_utf8_lossy(&output.stdout))
    } else {
        Vec::new()
    })
}

fn parse_dependencies(text: &str) -> Vec<String> {
    text.lines()
        .filter_map(|line| line.trim_start_matches([' ', '|']).strip_prefix("Depends: "))
        .map(|name| name.trim().to_owned())
        .filter(|name| is_package_name(name))
        .collect()
}

/// Validates a package name. It is passed as an argument and must not look like an option.
fn is_package_name(name: &str) -> bool {
    let bytes = name.as_bytes();
    bytes.first().is_some_and(u8::is_ascii_alphanumeric)
        && bytes
            .iter()
            .all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(b))
}

fn is_versioned_image(name: &str) -> bool {
    kernel_release(name).is_some()
}

/// Returns the release in the name of a kernel package, or `None` for a meta-package.
fn kernel_release(package: &str) -> Option<&str> {
    package
        .strip_prefix("linux-image-")
        .map(|rest| rest.strip_prefix("unsigned-").unwrap_or(rest))
        .filter(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
}

/// Runs a command of apt that reaches the mirror. A proxy in apt's own configuration takes precedence over the pool's.
async fn fetch(
    command: impl Fn() -> BuildCommand,
    proxy: Option<&FallbackProxy>,
) -> Result<(), BuildTinyError> {
    if let Some(proxy) = proxy {
        match command().proxy(proxy).stdout().await {
            Ok(_) => return Ok(()),
            // apt knows no networks in `no_proxy`, so it also sends the requests for a mirror on the LAN to the proxy.
            Err(error) => tracing::warn!(%error, "apt has failed with the pool's proxy; trying without"),
        }
    }

    command().stdout().await.map(drop)
}

/// Runs `apt-get update`. Needs root.
pub(super) async fn refresh_lists(proxy: Option<&FallbackProxy>) -> Result<(), BuildTinyError> {
    let update = || {
        BuildCommand::new("apt-get", DOWNLOAD_TIMEOUT)
            .args(["-q", "update"])
            .remedy_if_failed("check that this host can reach its package mirror")
    };
    fetch(update, proxy).await
}

/// Returns the versions that apt would download.
pub(super) async fn candidate_versions(names: &[String]) -> Result<Vec<AptPackage>, BuildTinyError> {
    let text = BuildCommand::new("apt-cache", QUERY_TIMEOUT)
        .args(["show", "--no-all-versions"])
        .args(names)
        .remedy_if_failed("refresh the package lists with `sudo apt-get update`")
        .stdout()
        .await?;
    Ok(parse_versions(&String::from_utf8_lossy(&text)))
}

fn parse_versions(text: &str) -> Vec<AptPackage> {
    let mut packages = Vec::new();
    let mut name = None;
    for line in text.lines() {
        if let Some(value) = line.strip_prefix("Package: ") {
            name = Some(value.trim().to_owned());
        } else if let Some(version) = line.strip_prefix("Version: ")
            && let Some(name) = name.take()
        {
            packages.push(AptPackage {
                name,
                version: version.trim().to_owned(),
            });
        }
    }
    packages
}

/// Downloads the packages and unpacks them into the new directory `dir`. Installs nothing and needs no root.
pub(super) async fn download_and_unpack(
    packages: &[AptPackage],
    dir: &Path,
    proxy: Option<&FallbackProxy>,
) -> Result<(), BuildTinyError> {
    let archives = dir.with_extension("archives");
    for path in [dir, &archives] {
        std::fs::create_dir(path).map_err(|err| BuildTinyError::io("create", path, err))?;
    }

    let download = || {
        BuildCommand::new("apt-get", DOWNLOAD_TIMEOUT)
            // When run as root, apt would switch to its sandbox user, which cannot write here.
            .args(["-q", "-o", "APT::Sandbox::User=root", "-o", "Acquire::Retries=2", "download"])
            .args(packages.iter().map(|package| format!("{}={}", package.name, package.version)))
            .current_dir(&archives)
            .remedy_if_failed("check that this host can reach its package mirror and has free disk space, refresh the package lists with `sudo apt-get update`, and try again")
    };
    fetch(download, proxy).await?;

    for archive in archives_in(&archives)? {
        BuildCommand::new("dpkg-deb", UNPACK_TIMEOUT)
            .args([Path::new("-x"), &archive, dir])
            .remedy_if_failed("check that the disk has about 250 MB free")
            .stdout()
            .await?;
        std::fs::remove_file(&archive).map_err(|err| BuildTinyError::io("remove", archive, err))?;
    }
    Ok(())
}

fn archives_in(dir: &Path) -> Result<Vec<PathBuf>, BuildTinyError> {
    let io_error = |err| BuildTinyError::io("read", dir, err);
    let mut archives = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(io_error)? {
        let path = entry.map_err(io_error)?.path();
        if path.extension().is_some_and(|extension| extension == "deb") {
            archives.push(path);
        }
    }
    archives.sort();
    Ok(archives)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_meta_package_to_versioned_kernel() {
        let debian = "linux-image-cloud-amd64\n  Depends: linux-image-6.1.0-56-cloud-amd64\n";
        let ubuntu =
            "linux-image-virtual\n  Depends: linux-image-6.8.0-90-generic\n  Depends: intel-microcode\n";
        for text in [debian, ubuntu] {
            let found: Vec<_> = parse_dependencies(text)
                .into_iter()
                .filter(|name| is_versioned_image(name))
                .collect();
            assert_eq!(found.len(), 1, "{found:?}");
        }
    }

    #[test]
    fn dependency_parser_skips_virtual_packages_and_options() {
        let text = "linux-image-x\n |Depends: initramfs-tools\n  Depends: <linux-initramfs-tool>\n    dracut\n  Depends: --yes\n";
        assert_eq!(parse_dependencies(text), ["initramfs-tools"]);
        assert!(!is_versioned_image("linux-image-generic"));
        assert!(is_versioned_image("linux-image-unsigned-6.8.0-90-generic"));
    }

    #[test]
    fn parses_first_version_of_each_package() {
        let text = "Package: a\nVersion: 1:2-3\nDescription: x\n Version: 9\n\nPackage: b\nVersion: 4\n";
        let package = |name: &str, version: &str| AptPackage {
            name: name.to_owned(),
            version: version.to_owned(),
        };
        assert_eq!(parse_versions(text), [package("a", "1:2-3"), package("b", "4")]);
    }

    #[test]
    fn kernel_comes_with_the_packages_of_its_release() {
        let resolve = |release: &str, dependencies: &[&str]| {
            let dependencies = dependencies.iter().map(|name| name.replace('*', release));
            let packages = with_parts(format!("linux-image-{release}"), dependencies.collect());
            packages.join(" ").replace(release, "*")
        };

        let debian_14 = ["dracut", "linux-base-*", "linux-binary-*", "linux-modules-*"];
        assert_eq!(
            resolve("7.2.12+deb14-cloud-amd64", &debian_14),
            "linux-image-* linux-base-* linux-binary-* linux-modules-*"
        );
        assert_eq!(
            resolve("6.8.0-90-generic", &["kmod", "linux-base", "linux-modules-*"]),
            "linux-image-* linux-modules-*"
        );
        assert_eq!(
            resolve("6.1.0-56-cloud-amd64", &["kmod", "linux-base"]),
            "linux-image-*"
        );
    }
}
