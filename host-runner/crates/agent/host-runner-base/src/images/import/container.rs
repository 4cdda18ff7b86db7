//! Import of a container image: its layers become a read-only disk, which boots with the container runtime.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use container_image::{ContainerImageError, ImageArchive, ResolvedImage, RootFileSystem};

use super::formats::{DetectedFormat, detect_format};
use super::progress::report_progress;
use super::{
    FileSlice, ImportCallback, ImportError, ImportStep, StagingFile, check_free_space, decompress_to,
    decompressed, finalize_blob, open_input,
};
use crate::images::ImageError;
use crate::images::digest::DigestAlgorithm;
use crate::images::manifest::{ContainerManifest, ImageManifest};
use crate::images::publish::StagingArea;
use crate::images::tiny::{ContainerRuntime, MEMORY_MIN};

/// That of Tiny Linux, with a reboot after a panic. Huge pages would keep free memory from returning to the host,
/// and the files of tracefs take 9 MiB before Linux 6.7.
const COMMAND_LINE: &str = "console=ttyS0 quiet cryptomgr.notests no_timer_check random.trust_cpu=on kho=off cma=0 \
    panic=1 transparent_hugepage=madvise initcall_blacklist=tracer_init_tracefs";
/// Progress is reported, and free space checked, after this many pieces of at most 256 KiB.
const PIECES_PER_REPORT: u32 = 128;

#[derive(Debug)]
pub(in crate::images) enum ContainerSource {
    Pulled(Box<ResolvedImage<PathBuf>>),
    /// An image whose layers were not pulled, because the store has its root disk.
    Known(Box<ResolvedImage<PathBuf>>),
    Archive(PathBuf),
}

/// Unpacks and publishes the image. Blocks.
pub(in crate::images) fn import_container(
    staging: StagingArea,
    (name, title): (String, String),
    source: ContainerSource,
    runtime: ContainerRuntime,
    on_progress: ImportCallback<'_>,
) -> Result<(), ImportError> {
    // Without a summary, an image counts as one that its registry can supply again.
    let summary = match source {
        ContainerSource::Pulled(_) | ContainerSource::Known(_) => "",
        ContainerSource::Archive(_) => "From an archive",
    };
    let container = match source {
        ContainerSource::Pulled(image) => {
            let image = image.try_map_layers(|path| open_input(&path))?;
            add_root(&staging, image, on_progress)?
        }
        ContainerSource::Known(image) => {
            let digest = image.digest.to_string();
            let root = staging.store().pulled_roots().remove(&digest);
            ContainerManifest {
                digest,
                root: root.ok_or_else(|| ImageError::NotFound { name: name.clone() })?,
                settings: image.settings,
            }
        }
        ContainerSource::Archive(path) => {
            let image = open_archive(&path, staging.dir(), on_progress)?;
            add_root(&staging, image, on_progress)?
        }
    };

    let mut manifest = ImageManifest {
        version: ImageManifest::VERSION_MIN,
        name,
        title,
        summary: summary.to_owned(),
        container: Some(Box::new(container)),
        kernel: Some(staging.add_blob(&runtime.kernel)?),
        initrd: Some(staging.add_blob(&runtime.initrd)?),
        disk: None,
        cd: None,
        is_data_cd: false,
        firmware: None,
        boot_entries: None,
        devices: None,
        command_line: COMMAND_LINE.to_owned(),
        memory_min_mib: MEMORY_MIN,
        made_from: runtime.made_from,
    };
    manifest.version = manifest.required_version();
    manifest
        .validate(&manifest.name)
        .map_err(ImportError::InvalidMetadata)?;
    Ok(staging.publish(&manifest)?)
}

fn add_root(
    staging: &StagingArea,
    image: ResolvedImage<FileSlice>,
    on_progress: ImportCallback<'_>,
) -> Result<ContainerManifest, ImportError> {
    let disk = StagingFile::new(staging.dir().join("root"))?;
    unpack(&image, &disk, staging.dir(), on_progress)?;

    Ok(ContainerManifest {
        digest: image.digest.to_string(),
        root: finalize_blob(staging, &disk, DigestAlgorithm::Fsverity, on_progress)?,
        settings: image.settings,
    })
}

fn open_archive(
    path: &Path,
    dir: &Path,
    on_progress: ImportCallback<'_>,
) -> Result<ResolvedImage<FileSlice>, ImportError> {
    let mut archive = open_input(path)?;
    if let DetectedFormat::Compressed(_) = detect_format(&archive)? {
        archive = decompress_to(&archive, StagingFile::temporary(dir, 0)?, on_progress)?;
    }
    let image = ImageArchive::open(archive.reader())?.resolve()?;
    image.try_map_layers(|range| {
        Ok(archive.subslice(range.start, range.end - range.start, "a layer".to_owned()))
    })
}

fn unpack(
    image: &ResolvedImage<FileSlice>,
    disk: &StagingFile,
    dir: &Path,
    on_progress: ImportCallback<'_>,
) -> Result<(), ImportError> {
    let mut root =
        RootFileSystem::new(tempfile::tempfile_in(dir).map_err(|err| ImageError::io("write to", dir, err))?);
    let mut pieces = (0..PIECES_PER_REPORT).cycle();
    let mut report = |step, done, total| match pieces.next() {
        Some(0) => check_free_space(dir, 0)
            .and(report_progress(on_progress, step, done, total).map_err(io::Error::other)),
        _ => Ok(()),
    };
    let (mut finished, total) = (0, image.layers.iter().map(|(layer, _)| layer.length()).sum());
    for (layer, digest) in &image.layers {
        let (mut content, bytes_read) = decompressed(layer)?;
        let done = || finished + bytes_read.load(Ordering::Relaxed);
        root.apply_layer(&mut content, digest, &mut || {
            report(ImportStep::Unpacking, done(), Some(total))
        })?;
        finished += layer.length();
    }
    let length = root.write_disk(&mut |bytes, offset| {
        disk.write(bytes, offset)
            .and_then(|()| report(ImportStep::Converting, offset, None))
    })?;
    disk.set_length(length)
}

impl From<ContainerImageError> for ImportError {
    fn from(error: ContainerImageError) -> Self {
        match error {
            // A cancellation passes through the unpacker as an I/O error.
            ContainerImageError::Io(error) => error
                .downcast()
                .unwrap_or_else(|error| Self::Container(error.into())),
            error => Self::Container(error),
        }
    }
}
