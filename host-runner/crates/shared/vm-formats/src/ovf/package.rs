//! The parts of a descriptor that its VMs share: files, disks and profiles.

use std::collections::BTreeMap;

use api_types::ImportTopic;

use crate::draft::{Controller, Disk};
use crate::error::FormatError;
use crate::location::{Compression, DiskFormat, ForeignFile, Location, last_component};
use crate::notes::Notes;
use crate::text::{self, is_off};
use crate::xml::Element;

#[derive(Debug)]
pub(super) struct Package<'a> {
    files: BTreeMap<&'a str, Element<'a>>,
    disks: BTreeMap<&'a str, Element<'a>>,
    /// The IDs of the hardware profiles, the default one first.
    pub profiles: Vec<&'a str>,
}

impl<'a> Package<'a> {
    pub fn new(envelope: Element<'a>) -> Self {
        let children = |section: &str| envelope.find(section).into_iter().flat_map(Element::children);
        let by_id = |section: &str, id: &str| -> BTreeMap<&'a str, Element<'a>> {
            children(section)
                .filter_map(|element| Some((element.attribute(id)?, element)))
                .collect()
        };
        let mut profiles: Vec<Element<'a>> = children("DeploymentOptionSection").collect();
        profiles.sort_by_key(|profile| profile.attribute("default").is_none_or(is_off));
        Self {
            files: by_id("References", "id"),
            disks: by_id("DiskSection", "diskId"),
            profiles: profiles
                .into_iter()
                .filter_map(|profile| profile.attribute("id"))
                .collect(),
        }
    }

    /// Returns the name of the file that a resource such as `ovf:/file/ID` refers to.
    pub fn file_name(&self, resource: &str) -> Option<&'a str> {
        self.files.get(resource_id(resource))?.attribute("href")
    }

    /// Returns the disk that a resource such as `ovf:/disk/ID` refers to, or notes why it cannot be read.
    pub fn disk(
        &self,
        subject: &str,
        resource: &str,
        controller: Controller,
        notes: &mut Notes,
    ) -> Result<Option<Disk>, FormatError> {
        let id = resource_id(resource);
        let element = self
            .disks
            .get(id)
            .copied()
            .filter(|_| !resource.contains("/file/"));
        let attribute = |name: &str| element.and_then(|disk| disk.attribute(name));
        if attribute("parentRef").is_some() {
            notes.blocked(
                ImportTopic::Disk,
                subject,
                "The disk holds only the changes to another one. Export the VM again with full disks.",
            );
            return Ok(None);
        }
        let mut disk = Disk::new(subject, controller, None);
        if let Some(file_id) = if element.is_some() {
            attribute("fileRef")
        } else {
            Some(id)
        } {
            let file = self.files.get(file_id).copied();
            let file = file
                .ok_or_else(|| FormatError::invalid(subject, resource, "a disk that the descriptor lists"))?;
            let Some(location) = locate(file, subject, notes)? else {
                return Ok(None);
            };
            let format = attribute("format").and_then(disk_format);
            disk.content.file = Some(ForeignFile { location, format });
        }
        // A capacity such as `${size}` refers to a property that is chosen at deployment.
        if let Some(capacity) = attribute("capacity").filter(|capacity| !capacity.starts_with('$')) {
            let unit = unit_bytes(attribute("capacityAllocationUnits").unwrap_or("byte"))?;
            disk.content.size_bytes = Some(text::number("capacity", capacity)?.saturating_mul(unit));
        }
        Ok(Some(disk))
    }
}

fn resource_id(resource: &str) -> &str {
    resource.rsplit('/').next().unwrap_or(resource)
}

fn locate(file: Element<'_>, subject: &str, notes: &mut Notes) -> Result<Option<Location>, FormatError> {
    let href = file.attribute("href").unwrap_or_default();
    let is_download = href.contains("://") && !href.starts_with("file:");
    let Some(name) = last_component(href).filter(|_| !is_download) else {
        notes.unsafe_location(subject, href);
        return Ok(None);
    };
    let compression = match file.attribute("compression") {
        None | Some("identity") => Compression::None,
        Some("gzip") => Compression::Gzip,
        Some(other) => return Err(FormatError::invalid("compression", other, "gzip or identity")),
    };
    Ok(Some(Location::OvfFile {
        name: name.to_owned(),
        compression,
        size_bytes: text::optional_number("size", file.attribute("size"))?,
    }))
}

/// Recognizes a disk format by the address of its specification.
fn disk_format(url: &str) -> Option<DiskFormat> {
    let url = url.to_ascii_lowercase();
    let formats = [
        ("vmdk", DiskFormat::Vmdk),
        ("qcow", DiskFormat::Qcow2),
        ("vdi", DiskFormat::Vdi),
    ];
    formats
        .into_iter()
        .find(|(word, _)| url.contains(word))
        .map(|(_, format)| format)
}

/// Returns the size of a unit such as `byte * 2^20` or `MegaBytes`.
pub(super) fn unit_bytes(unit: &str) -> Result<u64, FormatError> {
    let compact = unit.replace(' ', "").to_ascii_lowercase();
    let power = || {
        let factor = compact.strip_prefix("byte*")?;
        let (base, exponent) = factor.split_once('^').unwrap_or((factor, "1"));
        base.parse::<u64>().ok()?.checked_pow(exponent.parse().ok()?)
    };
    match compact.trim_end_matches('s') {
        "byte" => Ok(1),
        "kilobyte" | "kb" => Ok(1 << 10),
        "megabyte" | "mb" => Ok(1 << 20),
        "gigabyte" | "gb" => Ok(1 << 30),
        _ => power()
            .ok_or_else(|| FormatError::invalid("the allocation unit", unit, "a unit such as byte * 2^20")),
    }
}
