//! Reads the guest-visible contents of a backing chain whose layers are [`LayerSource`]s.
//!
//! imago may panic on inconsistent tables, so callers read on threads of their own.

use std::fmt::{self, Display, Formatter};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use imago::io_buffers::{IoVector, IoVectorMut};
use imago::qcow2::Qcow2;
use imago::raw::Raw;
use imago::storage::drivers::CommonStorageHelper;
use imago::{FormatAccess, Storage};

use super::header::Qcow2Header;
use super::{LayerFormat, LayerSource, MAX_CHAIN_LENGTH};

/// Opens the layer with a file name, which comes from an untrusted header.
type LayerOpener<'a> = &'a dyn Fn(&str) -> io::Result<Arc<dyn LayerSource>>;

/// A read-only disk.
#[derive(Debug)]
pub struct SourcedDisk(FormatAccess<SourceStorage>);

impl SourcedDisk {
    /// Opens the chain that starts at the immutable layer `top`. Blocks.
    pub fn open(top: &str, open_layer: LayerOpener<'_>) -> io::Result<Self> {
        let mut layers = Vec::new();
        let mut next = Some((top.to_owned(), LayerFormat::of_layer(top)));
        while let Some((name, format)) = next {
            if layers.len() == MAX_CHAIN_LENGTH {
                return Err(io::Error::other("the backing chain is too long"));
            }

            let source = open_layer(&name)?;
            next = match format {
                LayerFormat::Raw => None,
                LayerFormat::Qcow2 => Qcow2Header::read_from(source.as_ref())?.backing,
            };
            layers.push((source, format));
        }

        let mut backing = None;
        for (source, format) in layers.into_iter().rev() {
            let storage = SourceStorage {
                source,
                helper: CommonStorageHelper::default(),
            };
            backing = Some(match format {
                LayerFormat::Raw => FormatAccess::new(Raw::open_image(storage, false)?),
                LayerFormat::Qcow2 => {
                    let mut image = Qcow2::<SourceStorage>::open_image(storage, false)?;
                    image.set_data_file(None);
                    image.set_backing(backing);
                    FormatAccess::new(image)
                }
            });
        }
        backing.map(Self).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Returns the size as the guest sees it, in bytes.
    pub fn size(&self) -> u64 {
        self.0.size()
    }

    /// Fills `buffer` with the data at `offset`. Blocks.
    pub fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read(buffer, offset)
    }
}

impl LayerSource for File {
    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn fill(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let available = usize::try_from(self.length()?.saturating_sub(offset)).unwrap_or(usize::MAX);
        let (data, beyond) = buffer.split_at_mut(available.min(buffer.len()));
        beyond.fill(0);
        self.read_exact_at(data, offset)
    }
}

#[derive(Debug)]
struct SourceStorage {
    source: Arc<dyn LayerSource>,
    helper: CommonStorageHelper,
}

impl Display for SourceStorage {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        formatter.write_str("a layer of a backup")
    }
}

// The trait marks these methods as unsafe because their callers must align and serialize the requests. The bodies rely on
// neither.
#[expect(unsafe_code, reason = "required by the trait's signatures")]
impl Storage for SourceStorage {
    fn size(&self) -> io::Result<u64> {
        self.source.length()
    }

    unsafe fn pure_readv(&self, buffers: IoVectorMut<'_>, mut offset: u64) -> io::Result<()> {
        for mut buffer in buffers.into_inner() {
            self.source.fill(&mut buffer, offset)?;
            offset = offset.saturating_add(buffer.len() as u64);
        }
        Ok(())
    }

    unsafe fn pure_writev(&self, _buffers: IoVector<'_>, _offset: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    unsafe fn invalidate_cache(&self) -> io::Result<()> {
        Ok(())
    }

    fn flush(&self) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn get_storage_helper(&self) -> &CommonStorageHelper {
        &self.helper
    }
}
