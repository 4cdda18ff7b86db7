//! Finds the image in the output of `docker save` or in an OCI archive.

use std::collections::BTreeMap;
use std::io::{Read, Seek, SeekFrom};
use std::ops::Range;

use serde::Deserialize;

use crate::manifest::{INDEX_DEPTH_MAX, Manifest, check_document_size, parse};
use crate::{ContainerImageError, Digest, ResolvedImage, Result};

const MEMBERS_MAX: usize = 10_000;

/// An uncompressed tar archive that holds a container image.
#[derive(Debug)]
pub struct ImageArchive<R> {
    reader: R,
    members: BTreeMap<String, Range<u64>>,
    /// Docker stores a repeated layer as a link to the first.
    links: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerManifest {
    config: String,
    layers: Vec<String>,
}

impl<R: Read + Seek> ImageArchive<R> {
    /// Lists the members.
    pub fn open(mut reader: R) -> Result<Self> {
        let (mut members, mut links) = (BTreeMap::new(), BTreeMap::new());
        let length = reader.seek(SeekFrom::End(0))?;
        reader.rewind()?;
        let mut archive = tar::Archive::new(&mut reader);
        // The names that matter fit into a header, and raw entries are never read into memory.
        for entry in archive.entries_with_seek()?.raw(true).take(MEMBERS_MAX) {
            let entry =
                entry.map_err(|_| ContainerImageError::malformed("it is damaged, or not a tar archive"))?;
            let start = entry.raw_file_position();
            let (name, end) = (relative(&entry.path_bytes()), start.saturating_add(entry.size()));
            if end > length {
                return Err(ContainerImageError::malformed("the archive is truncated"));
            }
            links.extend(
                entry
                    .link_name_bytes()
                    .map(|target| (name.clone(), relative(&target))),
            );
            members.insert(name, start..end);
        }
        Ok(Self {
            reader,
            members,
            links,
        })
    }

    /// Returns the image, with the position of each layer in the archive. Its digest is that of its configuration,
    /// which is the same in every format.
    pub fn resolve(mut self) -> Result<ResolvedImage<Range<u64>>> {
        // Docker writes both formats, and early versions of its OCI layout have the layers in the wrong order.
        let listed = self
            .members
            .contains_key("manifest.json")
            .then(|| parse(&self.read("manifest.json")?));
        let listed: Vec<DockerManifest> = listed.transpose()?.unwrap_or_default();
        let (configuration, layers) = match &listed[..] {
            [image] => (self.read(&image.config)?, image.layers.clone()),
            _ if self.members.contains_key("index.json") => self.read_oci_layout()?,
            [] => {
                return Err(ContainerImageError::malformed(
                    "the archive has no manifest; use `docker save`, not `docker export`",
                ));
            }
            _ => return Err(not_one_image()),
        };
        let layers = layers
            .iter()
            .map(|name| self.locate(name))
            .collect::<Result<_>>()?;
        ResolvedImage::new(Digest::of(&configuration), &configuration, layers)
    }

    fn read_oci_layout(&mut self) -> Result<(Vec<u8>, Vec<String>)> {
        let mut manifest: Manifest = parse(&self.read("index.json")?)?;
        // One image can be listed under several tags.
        let first = manifest.select_platform()?;
        if manifest
            .manifests
            .iter()
            .any(|other| other.platform.is_none() && other.digest != *first)
        {
            return Err(not_one_image());
        }
        for _ in 0..INDEX_DEPTH_MAX {
            manifest = parse(&self.read_blob(manifest.select_platform()?)?)?;
            if let Some(config) = &manifest.config {
                let layers = manifest.layers.iter().map(|layer| blob_name(&layer.digest));
                return Ok((self.read_blob(&config.digest)?, layers.collect()));
            }
        }
        Err(ContainerImageError::TooLarge("4 nested indexes"))
    }

    fn locate(&self, name: &str) -> Result<Range<u64>> {
        let name = relative(name.as_bytes());
        let member = self.members.get(self.links.get(&name).unwrap_or(&name)).cloned();
        member.ok_or_else(|| {
            ContainerImageError::malformed(format!(
                "the archive lacks {name}; it may have been saved for another platform"
            ))
        })
    }

    fn read(&mut self, name: &str) -> Result<Vec<u8>> {
        let Range { start, end } = self.locate(name)?;
        check_document_size(end - start)?;
        self.reader.seek(SeekFrom::Start(start))?;
        let mut content = Vec::new();
        (&mut self.reader).take(end - start).read_to_end(&mut content)?;
        Ok(content)
    }

    fn read_blob(&mut self, digest: &Digest) -> Result<Vec<u8>> {
        let content = self.read(&blob_name(digest))?;
        digest.verify(&Digest::of(&content)).map(|()| content)
    }
}

fn relative(name: &[u8]) -> String {
    String::from_utf8_lossy(name)
        .trim_start_matches(['.', '/'])
        .to_owned()
}

fn blob_name(digest: &Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}

fn not_one_image() -> ContainerImageError {
    ContainerImageError::malformed("the archive must hold exactly one image; save it with its tag")
}
