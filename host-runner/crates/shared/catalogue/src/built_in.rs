//! The built-in catalogue entries.

use api_types::{Architecture, Mib};

use crate::{BuildSource, CatalogueEntry};

const UBUNTU_INDEX: &str = "https://cloud-images.ubuntu.com/releases/streams/v1/index.json";

/// Returns the built-in entries in display order. Each image includes cloud-init. Those for x86-64 boot with BIOS and
/// run on an x86-64-v2 CPU.
pub(crate) fn built_in_entries(architecture: Architecture) -> Vec<CatalogueEntry> {
    let machine = architecture.name();
    let (port, firmware) = if architecture == Architecture::Aarch64 {
        ("arm64", "uefi")
    } else {
        ("amd64", "bios")
    };
    vec![
        debian("13", "trixie", port),
        ubuntu("26.04", port),
        ubuntu("24.04", port),
        debian("12", "bookworm", port),
        CatalogueEntry {
            name: "fedora".to_owned(),
            title: "Fedora".to_owned(),
            user: "fedora".to_owned(),
            memory_min_mib: Mib(1024),
            memory_mib: Mib(2048),
            disk_mib: Mib(10 * 1024),
            source: BuildSource::Fedora {
                index: format!("https://fedoraproject.org/releases.json#{machine}"),
            },
        },
        CatalogueEntry {
            name: "alpine".to_owned(),
            title: "Alpine Linux".to_owned(),
            user: "alpine".to_owned(),
            memory_min_mib: Mib(256),
            memory_mib: Mib(512),
            disk_mib: Mib(2 * 1024),
            // Alpine dropped `generic_` and `bios-` from these names during 3.24, and the directory holds
            // both forms. Images with another prefix, such as `aws_`, do not read the NoCloud disk.
            source: directory_source(
                "https://dl-cdn.alpinelinux.org/alpine/latest-stable/releases/cloud/",
                &format!(r"(?:generic_)?alpine-(\d[\d.]*)-{machine}-(?:{firmware}-)?cloudinit-r(\d+)\.qcow2"),
                "*.sha512",
            ),
        },
        red_hat_like(
            "almalinux-9",
            "AlmaLinux 9",
            "almalinux",
            directory_source(
                &format!("https://repo.almalinux.org/almalinux/9/cloud/{machine}/images/"),
                &format!(r"AlmaLinux-9-GenericCloud-(\d[\d.-]*)\.{machine}\.qcow2"),
                "CHECKSUM",
            ),
        ),
        red_hat_like(
            "rocky-9",
            "Rocky Linux 9",
            "rocky",
            directory_source(
                &format!("https://dl.rockylinux.org/pub/rocky/9/images/{machine}/"),
                &format!(r"Rocky-9-GenericCloud-Base-(\d[\d.-]*)\.{machine}\.qcow2"),
                "CHECKSUM",
            ),
        ),
    ]
}

fn debian(version: &str, codename: &str, port: &str) -> CatalogueEntry {
    CatalogueEntry {
        name: format!("debian-{version}"),
        title: format!("Debian {version}"),
        user: "debian".to_owned(),
        memory_min_mib: Mib(512),
        memory_mib: Mib(1024),
        disk_mib: Mib(10 * 1024),
        source: BuildSource::Debian {
            folder: format!("https://cloud.debian.org/images/cloud/{codename}/"),
            name: format!("debian-{version}-genericcloud-{port}"),
        },
    }
}

fn ubuntu(version: &str, port: &str) -> CatalogueEntry {
    CatalogueEntry {
        name: format!("ubuntu-{}", version.replace('.', "-")),
        title: format!("Ubuntu {version}"),
        user: "ubuntu".to_owned(),
        memory_min_mib: Mib(512),
        memory_mib: Mib(1024),
        disk_mib: Mib(10 * 1024),
        source: BuildSource::SimpleStreams {
            index: UBUNTU_INDEX.to_owned(),
            product: format!("com.ubuntu.cloud:server:{version}:{port}"),
        },
    }
}

/// Builds the entry of a RHEL derivative. Their images have 10 GiB disks.
fn red_hat_like(name: &str, title: &str, user: &str, source: BuildSource) -> CatalogueEntry {
    CatalogueEntry {
        name: name.to_owned(),
        title: title.to_owned(),
        user: user.to_owned(),
        memory_min_mib: Mib(1024),
        memory_mib: Mib(2048),
        disk_mib: Mib(20 * 1024),
        source,
    }
}

fn directory_source(url: &str, file: &str, digests: &str) -> BuildSource {
    BuildSource::Folder {
        folder: url.to_owned(),
        file: file.to_owned(),
        digests: digests.to_owned(),
    }
}
