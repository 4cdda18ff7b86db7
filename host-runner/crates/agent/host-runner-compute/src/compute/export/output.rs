//! The files of a finished export.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::Path;

use api::{EXPORT_CHUNK_BYTES, ExportChunk, ExportFile};
use tempfile::TempDir;

use super::error::ExportError;
use super::source::ExportSource;
use crate::storage::disks::Qcow2View;
use crate::sys::fs::file_error;

/// Where the bytes of a file come from.
#[derive(Debug)]
pub(super) enum Content {
    /// The file of its name in the export's directory.
    Written,
    /// A disk of the instance, in a direct export.
    Disk(Box<Qcow2View>),
}

#[derive(Debug)]
pub(super) struct ExportOutput {
    dir: TempDir,
    files: Vec<(ExportFile, Content)>,
    /// Keeps the disks pinned if a file is read from them.
    source: Option<ExportSource>,
}

impl ExportOutput {
    pub fn new(
        dir: TempDir,
        contents: Vec<(String, Content)>,
        source: ExportSource,
    ) -> Result<Self, ExportError> {
        let mut files = Vec::new();
        for (name, content) in contents {
            let path = dir.path().join(&name);
            let size_bytes = match &content {
                Content::Written => path.metadata().map_err(file_error("read", &path))?.len(),
                Content::Disk(disk) => disk.size(),
            };
            files.push((ExportFile { name, size_bytes }, content));
        }

        let reads_disks = files
            .iter()
            .any(|(_, content)| matches!(content, Content::Disk(_)));
        Ok(Self {
            dir,
            files,
            source: reads_disks.then_some(source),
        })
    }

    pub fn pins_disks(&self) -> bool {
        self.source.is_some()
    }

    pub fn files(&self) -> Vec<ExportFile> {
        self.files.iter().map(|(file, _)| file.clone()).collect()
    }

    /// Returns a chunk of a file. It is empty at the file's end. Blocks.
    pub fn read(&self, chunk: &ExportChunk) -> Result<Vec<u8>, ExportError> {
        let found = self.files.iter().find(|(file, _)| file.name == chunk.file);
        let (file, content) = found.ok_or(ExportError::NoSuchFile)?;
        let offset = chunk.at.min(file.size_bytes);

        match content {
            Content::Written => read_chunk(&self.dir.path().join(&file.name), offset),
            Content::Disk(disk) => {
                let check_unchanged = || self.source.iter().try_for_each(ExportSource::check_unchanged);

                // Before, since the tables of a changed disk cannot be trusted, and after, for the data.
                check_unchanged()?;
                let bytes = disk.read(offset, EXPORT_CHUNK_BYTES);
                check_unchanged()?;
                Ok(bytes.map_err(file_error("read", Path::new(&file.name)))?)
            }
        }
    }
}

fn read_chunk(path: &Path, offset: u64) -> Result<Vec<u8>, ExportError> {
    let mut bytes = Vec::with_capacity(EXPORT_CHUNK_BYTES);
    File::open(path)
        .and_then(|mut file| {
            file.seek(SeekFrom::Start(offset))?;
            file.take(EXPORT_CHUNK_BYTES as u64).read_to_end(&mut bytes)
        })
        .map_err(file_error("read", path))?;
    Ok(bytes)
}
