//! Resolves a catalogue entry to its newest build by reading the distribution's index.

use std::collections::BTreeMap;

use regex::Regex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use url::Url;

use crate::checksum_file::{checksum_entries, find_digest};
use crate::downloader::parse_url;
use crate::image_build::{Build, file_name, version_key};
use crate::{BuildSource, Digest, Downloader, FetchError, fedora};

/// Finds the newest build that `source` describes.
pub async fn newest(downloader: &Downloader, source: &BuildSource) -> Result<Build, FetchError> {
    match source {
        BuildSource::SimpleStreams { index, product } => {
            newest_from_simple_streams(downloader, index, product).await
        }
        BuildSource::Debian {
            folder: directory,
            name,
        } => newest_from_debian(downloader, directory, name).await,
        BuildSource::Fedora { index } => {
            let (index, arch) = index.split_once('#').unwrap_or((index, "x86_64"));
            let (address, list) = downloader.fetch_text(index).await?;
            let images: Vec<fedora::Entry> = parse_index(&address, &list)?;
            fedora::newest_build(&images, arch).map_err(|reason| build_not_found(&address, reason))
        }
        BuildSource::Folder {
            folder: directory,
            file,
            digests,
        } => newest_from_directory(downloader, directory, file, digests).await,
        BuildSource::File { address, digest } => {
            let address = parse_url(address)?;
            let digest = digest.as_deref().map(str::parse).transpose();
            Ok(Build {
                version: file_name(&address),
                digest: digest
                    .map_err(|error: crate::digest::ParseDigestError| build_not_found(&address, error))?,
                address,
            })
        }
    }
}

fn build_not_found(address: &Url, reason: impl std::fmt::Display) -> FetchError {
    FetchError::BuildNotFound {
        address: address.to_string(),
        reason: reason.to_string(),
    }
}

/// Parses a JSON index. Unknown fields are ignored, because distributions add new ones.
fn parse_index<T: DeserializeOwned>(address: &Url, text: &str) -> Result<T, FetchError> {
    if text.trim_start().starts_with('<') {
        return Err(FetchError::WebPage {
            address: address.to_string(),
        });
    }
    serde_json::from_str(text).map_err(|err| build_not_found(address, err))
}

fn join_url(directory: &Url, path: &str) -> Result<Url, FetchError> {
    // The `./` prevents a colon in the first path segment from being parsed as a scheme.
    directory
        .join(&format!("./{}", path.trim_start_matches('/')))
        .map_err(|err| build_not_found(directory, err))
}

#[derive(Deserialize)]
struct StreamIndex {
    index: BTreeMap<String, Stream>,
}

#[derive(Deserialize)]
struct Stream {
    path: String,
    #[serde(default)]
    datatype: String,
    #[serde(default)]
    products: Vec<String>,
}

/// Product list, parsed lazily because most of it describes other products.
#[derive(Deserialize)]
struct Products<'a> {
    #[serde(borrow)]
    products: BTreeMap<String, &'a RawValue>,
}

#[derive(Deserialize)]
struct Product {
    versions: BTreeMap<String, ProductVersion>,
}

#[derive(Deserialize)]
struct ProductVersion {
    items: BTreeMap<String, Item>,
}

#[derive(Deserialize)]
struct Item {
    #[serde(default)]
    ftype: String,
    #[serde(default)]
    path: String,
    #[serde(default)]
    sha256: String,
}

async fn newest_from_simple_streams(
    downloader: &Downloader,
    index: &str,
    product: &str,
) -> Result<Build, FetchError> {
    let (address, text) = downloader.fetch_text(index).await?;
    let streams: StreamIndex = parse_index(&address, &text)?;
    let lists_product = |stream: &&Stream| {
        stream.datatype == "image-downloads" && stream.products.iter().any(|name| name == product)
    };
    let Some(stream) = streams.index.values().find(lists_product) else {
        return Err(build_not_found(
            &address,
            format!("the index does not list {product}"),
        ));
    };
    // Paths are relative to the directory that contains `streams`.
    let root = join_url(&address, "../../")?;
    let (address, text) = downloader
        .fetch_text(join_url(&root, &stream.path)?.as_str())
        .await?;
    let (version, item) = newest_item(&address, &text, product)?;
    let digest = item.sha256.parse::<Digest>();
    Ok(Build {
        address: join_url(&root, &item.path)?,
        version,
        digest: Some(digest.map_err(|error| build_not_found(&address, error))?),
    })
}

fn newest_item(address: &Url, text: &str, product: &str) -> Result<(String, Item), FetchError> {
    let missing = || build_not_found(address, format!("the index lists no disk image for {product}"));
    let list: Products<'_> = serde_json::from_str(text).map_err(|err| build_not_found(address, err))?;
    let product: Product = parse_index(address, list.products.get(product).ok_or_else(missing)?.get())?;
    let disk = |(version, contents): (String, ProductVersion)| {
        let mut items = contents.items.into_values();
        let disk = items.find(|item| matches!(item.ftype.as_str(), "disk1.img" | "disk.img"))?;
        Some((version, disk))
    };
    let mut newest_first = product.versions.into_iter().rev();
    newest_first.find_map(disk).ok_or_else(missing)
}

#[derive(Deserialize)]
struct DebianBuilds {
    items: Vec<DebianItem>,
}

#[derive(Deserialize)]
struct DebianItem {
    kind: String,
    #[serde(default)]
    data: DebianData,
}

#[derive(Deserialize, Default)]
struct DebianData {
    info: Option<DebianInfo>,
}

#[derive(Deserialize)]
struct DebianInfo {
    version: String,
}

async fn newest_from_debian(
    downloader: &Downloader,
    directory: &str,
    name: &str,
) -> Result<Build, FetchError> {
    let directory = parse_url(directory)?;
    let (address, text) = downloader
        .fetch_text(join_url(&directory, &format!("latest/{name}.json"))?.as_str())
        .await?;
    let builds: DebianBuilds = parse_index(&address, &text)?;
    let mut builds = builds.items.into_iter().filter(|item| item.kind == "Build");
    let Some(DebianInfo { version }) = builds.find_map(|build| build.data.info) else {
        return Err(build_not_found(&address, "the index lists no build"));
    };
    let file = format!("{name}-{version}.qcow2");
    let directory = join_url(&directory, &format!("{version}/"))?;
    let (address, digests) = downloader
        .fetch_text(join_url(&directory, "SHA512SUMS")?.as_str())
        .await?;
    let digest = find_digest(&digests, &file);
    Ok(Build {
        address: join_url(&directory, &file)?,
        version,
        digest: Some(
            digest.ok_or_else(|| {
                build_not_found(&address, format!("the checksum file does not list {file}"))
            })?,
        ),
    })
}

async fn newest_from_directory(
    downloader: &Downloader,
    directory: &str,
    file: &str,
    digests: &str,
) -> Result<Build, FetchError> {
    let directory = parse_url(directory)?;
    let pattern = Regex::new(&format!("^(?:{file})$")).map_err(|err| build_not_found(&directory, err))?;
    let (newest, digest) = if digests.contains('*') {
        let (address, page) = downloader.fetch_text(directory.as_str()).await?;
        let (file, version) =
            newest_name(listed_files(&page), &pattern).ok_or_else(|| no_matching_file(&address, &pattern))?;
        let (address, text) = downloader
            .fetch_text(join_url(&directory, &digests.replace('*', &file))?.as_str())
            .await?;
        let digest = find_digest(&text, &file)
            .ok_or_else(|| build_not_found(&address, "the checksum file contains no digest"))?;
        ((file, version), digest)
    } else {
        let (address, text) = downloader
            .fetch_text(join_url(&directory, digests)?.as_str())
            .await?;
        let names = checksum_entries(&text).map(|(name, _)| name);
        let (file, version) =
            newest_name(names, &pattern).ok_or_else(|| no_matching_file(&address, &pattern))?;
        let digest = find_digest(&text, &file).ok_or_else(|| no_matching_file(&address, &pattern))?;
        ((file, version), digest)
    };
    let (file, version) = newest;
    Ok(Build {
        address: join_url(&directory, &file)?,
        version,
        digest: Some(digest),
    })
}

fn no_matching_file(address: &Url, pattern: &Regex) -> FetchError {
    build_not_found(address, format!("no file name matches {pattern}"))
}

/// Returns the file names that an HTML directory listing links to.
fn listed_files(page: &str) -> impl Iterator<Item = &str> {
    let links = page.split("href=").skip(1);
    links.filter_map(|rest| {
        let quote = rest.chars().next().filter(|quote| matches!(quote, '"' | '\''))?;
        let address = rest.get(1..)?.split(quote).next()?;
        address.rsplit('/').next()
    })
}

/// Returns the matching name with the highest version, and that version.
fn newest_name<'a>(names: impl Iterator<Item = &'a str>, pattern: &Regex) -> Option<(String, String)> {
    let versioned = names.filter_map(|name| {
        let groups = pattern.captures(name)?;
        let version: Vec<&str> = groups
            .iter()
            .skip(1)
            .flatten()
            .map(|group| group.as_str())
            .collect();
        let version = version.join("-");
        Some((version_key(&version), name, version))
    });
    let (_, name, version) = versioned.max()?;
    Some((name.to_owned(), version))
}

#[cfg(test)]
mod tests {
    use support::https_server::{MockHttpsServer, http_response, ok_response};

    use super::*;
    use crate::Catalogue;
    use crate::testing::test_downloader;

    fn digest(digit: &str, length: usize) -> String {
        digit.repeat(length)
    }

    async fn resolve(server: &MockHttpsServer, source: &BuildSource) -> (String, String, String) {
        let build = newest(&test_downloader(server), source).await.unwrap();
        let path = build.address.path().to_owned();
        let digest = build.digest.unwrap().to_string();
        (path, build.version, digest.get(..1).unwrap().to_owned())
    }

    fn build_summary(path: &str, version: &str, digit: &str) -> (String, String, String) {
        (path.to_owned(), version.to_owned(), digit.to_owned())
    }

    #[tokio::test]
    async fn debian_build_comes_from_latest_json() {
        let server = MockHttpsServer::start().await;
        let description = r#"{"apiVersion":"v1","items":[{"kind":"Upload","data":{"ref":"x"}},
            {"kind":"Build","data":{"info":{"arch":"amd64","version":"20250210-2019"},"packages":[{"name":"apt"}]}}]}"#;
        let digests = format!(
            "{}  debian-12-genericcloud-amd64-20250210-2019.raw\n{}  debian-12-genericcloud-amd64-20250210-2019.qcow2\n",
            digest("a", 128),
            digest("b", 128)
        );
        server.respond_with(
            "/bookworm/latest/debian-12-genericcloud-amd64.json",
            [ok_response(description)],
        );
        server.respond_with("/bookworm/20250210-2019/SHA512SUMS", [ok_response(digests)]);
        let source = BuildSource::Debian {
            folder: server.url("/bookworm/"),
            name: "debian-12-genericcloud-amd64".to_owned(),
        };
        let path = "/bookworm/20250210-2019/debian-12-genericcloud-amd64-20250210-2019.qcow2";
        assert_eq!(
            resolve(&server, &source).await,
            build_summary(path, "20250210-2019", "b")
        );
    }

    #[tokio::test]
    async fn ubuntu_build_is_newest_with_disk_image() {
        let server = MockHttpsServer::start().await;
        let index = r#"{"format":"index:1.0","index":{
            "com.ubuntu.cloud:released:aws":{"datatype":"image-ids","path":"streams/v1/aws.json","products":["p:24.04"]},
            "com.ubuntu.cloud:released:download":{"datatype":"image-downloads","path":"streams/v1/com.ubuntu.cloud:released:download.json","products":["p:24.04"]}}}"#;
        let item = |digit, day: &str| {
            let path = format!("server/releases/noble/release-{day}/ubuntu.img");
            format!(
                r#""{day}":{{"items":{{"manifest":{{"ftype":"manifest","path":"m","size":1}},
                "disk1.img":{{"ftype":"disk1.img","path":"{path}","sha256":"{}","size":9}}}},"label":"release"}}"#,
                digest(digit, 64)
            )
        };
        let products = format!(
            r#"{{"products":{{"other":[],"p:24.04":{{"arch":"amd64","versions":{{{},{},"20260901":{{"items":{{}}}}}}}}}}}}"#,
            item("a", "20250805"),
            item("b", "20260826"),
        );
        server.respond_with("/releases/streams/v1/index.json", [ok_response(index)]);
        let list = "/releases/streams/v1/com.ubuntu.cloud:released:download.json";
        server.respond_with(list, [ok_response(products)]);
        let source = |product: &str| BuildSource::SimpleStreams {
            index: server.url("/releases/streams/v1/index.json"),
            product: product.to_owned(),
        };
        let path = "/releases/server/releases/noble/release-20260826/ubuntu.img";
        assert_eq!(
            resolve(&server, &source("p:24.04")).await,
            build_summary(path, "20260826", "b")
        );
        let error = newest(&test_downloader(&server), &source("p:99.04"))
            .await
            .unwrap_err();
        assert!(error.to_string().contains("p:99.04"), "{error}");
    }

    #[tokio::test]
    async fn fedora_build_is_newest_stable_release() {
        let server = MockHttpsServer::start().await;
        let image = |version: &str, digit, name: &str| {
            format!(
                r#"{{"version":"{version}","arch":"x86_64","variant":"Cloud","subvariant":"Cloud_Base","sha256":"{}","size":"9",
                "link":"https://mirror.example/{name}"}}"#,
                digest(digit, 64)
            )
        };
        let list = [
            image("9", "a", "Fedora-Cloud-Base-Generic-9-1.1.x86_64.qcow2"),
            image("44", "b", "Fedora-Cloud-Base-Generic-44-1.7.x86_64.qcow2"),
            image("44", "c", "Fedora-Cloud-Base-AmazonEC2-44-1.7.x86_64.raw.xz"),
            image(
                "45 Beta",
                "d",
                "Fedora-Cloud-Base-Generic-45_Beta-1.3.x86_64.qcow2",
            ),
        ];
        server.respond_with("/releases.json", [ok_response(format!("[{}]", list.join(",")))]);
        let source = BuildSource::Fedora {
            index: server.url("/releases.json"),
        };
        let path = "/Fedora-Cloud-Base-Generic-44-1.7.x86_64.qcow2";
        assert_eq!(
            resolve(&server, &source).await,
            build_summary(path, "44-1.7", "b")
        );
    }

    #[tokio::test]
    async fn directory_build_has_highest_version() {
        let server = MockHttpsServer::start().await;
        let page = "<a href=\"alpine-3.9.8-x86_64-bios-cloudinit-r0.qcow2\">x</a> \
            <a href=\"/alpine/alpine-3.24.1-x86_64-bios-cloudinit-r0.qcow2\">x</a> \
            <a href='alpine-3.24.1-x86_64-bios-cloudinit-r1.qcow2'>x</a> \
            <a href='alpine-3.24.1-x86_64-bios-cloudinit-r1.qcow2.sha512'>x</a> \
            <a href='alpine-3.25.0-x86_64-bios-cloudinit-metal-r0.qcow2'>x</a> <a href='../'>x</a>";
        server.respond_with("/alpine/", [ok_response(page)]);
        let newest = "/alpine/alpine-3.24.1-x86_64-bios-cloudinit-r1.qcow2";
        server.respond_with(&format!("{newest}.sha512"), [ok_response(digest("a", 128))]);
        let list = format!(
            "SHA256 (AlmaLinux-9-GenericCloud-9.8-20260526.x86_64.qcow2) = {}\n{}  AlmaLinux-9-GenericCloud-latest.x86_64.qcow2\n",
            digest("b", 64),
            digest("c", 64)
        );
        server.respond_with("/alma/CHECKSUM", [ok_response(list)]);
        let rule = |name: &str, at: &str| {
            let catalogue = Catalogue::default();
            match &catalogue.entry(name).unwrap().source {
                BuildSource::Folder { file, digests, .. } => BuildSource::Folder {
                    folder: server.url(at),
                    file: file.clone(),
                    digests: digests.clone(),
                },
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(
            resolve(&server, &rule("alpine", "/alpine/")).await,
            build_summary(newest, "3.24.1-1", "a")
        );
        let path = "/alma/AlmaLinux-9-GenericCloud-9.8-20260526.x86_64.qcow2";
        assert_eq!(
            resolve(&server, &rule("almalinux-9", "/alma/")).await,
            build_summary(path, "9.8-20260526", "b")
        );
    }

    /// Uses real file names from the distributions' indexes, including the variants that must not be chosen.
    #[test]
    fn directory_rules_pick_newest_generic_image() {
        let cases: [(&str, &str, &[&str]); 4] = [
            (
                "alpine",
                "alpine-3.24.2-x86_64-cloudinit-r0.qcow2",
                &[
                    "generic_alpine-3.24.1-x86_64-bios-cloudinit-r0.qcow2",
                    "alpine-3.24.3-x86_64-cloudinit-metal-r0.qcow2",
                    "alpine-3.24.3-x86_64-tiny-r0.qcow2",
                    "alpine-3.24.3-aarch64-cloudinit-r0.qcow2",
                    "alpine-3.24.3-x86_64-cloudinit-r0.qcow2.sha512",
                ],
            ),
            (
                "alpine",
                "generic_alpine-3.24.1-x86_64-bios-cloudinit-r0.qcow2",
                &[
                    "generic_alpine-3.24.0-x86_64-bios-cloudinit-r2.qcow2",
                    "generic_alpine-3.24.1-x86_64-uefi-cloudinit-r0.qcow2",
                    "oci_alpine-3.24.1-x86_64-bios-cloudinit-r0.qcow2",
                ],
            ),
            (
                "almalinux-9",
                "AlmaLinux-9-GenericCloud-9.10-20270526.x86_64.qcow2",
                &[
                    "AlmaLinux-9-GenericCloud-9.8-20260526.x86_64.qcow2",
                    "AlmaLinux-9-GenericCloud-ext4-9.10-20270526.x86_64.qcow2",
                    "AlmaLinux-9-GenericCloud-latest.x86_64.qcow2",
                    "AlmaLinux-9-OpenNebula-9.10-20270526.x86_64.qcow2",
                ],
            ),
            (
                "rocky-9",
                "Rocky-9-GenericCloud-Base-9.8-20260525.0.x86_64.qcow2",
                &[
                    "Rocky-9-GenericCloud-Base-9.6-20250531.0.x86_64.qcow2",
                    "Rocky-9-GenericCloud-Base.latest.x86_64.qcow2",
                    "Rocky-9-GenericCloud-LVM-9.8-20260525.0.x86_64.qcow2",
                ],
            ),
        ];
        let catalogue = Catalogue::default();
        for (system, expected, others) in cases {
            let BuildSource::Folder { file, .. } = &catalogue.entry(system).unwrap().source else {
                panic!("{system} has no directory rule");
            };
            let pattern = Regex::new(&format!("^(?:{file})$")).unwrap();
            let names = others.iter().copied().chain([expected]);
            assert_eq!(newest_name(names, &pattern).unwrap().0, expected);
        }
    }

    #[tokio::test]
    async fn missing_index_is_read_from_next_mirror() {
        let server = MockHttpsServer::start().await;
        let redirect =
            |to: &str| http_response(&format!("302 Found\r\nlocation: {to}\r\ncontent-length: 0"), "");
        server.respond_with("/index", [redirect("/stale/index"), redirect("/good/index")]);
        server.respond_with("/good/index", [ok_response("listing")]);
        let (_, text) = test_downloader(&server)
            .fetch_text(&server.url("/index"))
            .await
            .unwrap();
        assert_eq!(text, "listing");
    }

    #[tokio::test]
    async fn captive_portal_and_plain_http_are_rejected() {
        let server = MockHttpsServer::start().await;
        server.respond_with(
            "/releases.json",
            [ok_response("<!DOCTYPE html><title>Welcome to the hotel</title>")],
        );
        let list = |index| BuildSource::Fedora { index };
        let result = newest(&test_downloader(&server), &list(server.url("/releases.json"))).await;
        assert!(matches!(result, Err(FetchError::WebPage { .. })), "{result:?}");
        let plain = server.url("/releases.json").replace("https", "http");
        let result = newest(&test_downloader(&server), &list(plain)).await;
        assert!(matches!(result, Err(FetchError::InvalidUrl { .. })), "{result:?}");
        server.respond_with(
            "/away",
            [http_response(
                "302 Found\r\nlocation: http://localhost/list\r\ncontent-length: 0",
                "",
            )],
        );
        let result = newest(&test_downloader(&server), &list(server.url("/away"))).await;
        assert!(matches!(result, Err(FetchError::InvalidUrl { .. })), "{result:?}");
    }

    #[test]
    fn built_in_sources_are_valid() {
        for system in Catalogue::default().entries() {
            let (address, pattern) = match &system.source {
                BuildSource::SimpleStreams { index, .. } | BuildSource::Fedora { index } => (index, None),
                BuildSource::Debian {
                    folder: directory, ..
                } => (directory, None),
                BuildSource::Folder {
                    folder: directory,
                    file,
                    ..
                } => (directory, Some(file)),
                BuildSource::File { address, .. } => (address, None),
            };
            assert_eq!(parse_url(address).unwrap().scheme(), "https");
            assert!(pattern.is_none_or(|pattern| Regex::new(pattern).is_ok()));
        }
    }
}
