//! In-process gzip, xz, zstd, bzip2 and lzop decompression. All decoders are written in Rust and use
//! bounded memory.

use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bzip2::bufread::MultiBzDecoder;
use flate2::bufread::MultiGzDecoder;
use lzma_rust2::XzReader;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

use super::ImportError;
use super::error::invalid_input;
use super::formats::CompressionFormat;
use super::lzop::LzopReader;

/// Decoder memory limit; sufficient for `xz -9` and `zstd --ultra -22`.
const MEMORY_MIB_MAX: u32 = 256;

/// Returns a reader of the decompressed data.
pub(super) fn decoder_for<'a>(
    compressed: impl BufRead + 'a,
    compression: CompressionFormat,
) -> Box<dyn Read + 'a> {
    match compression {
        CompressionFormat::Gzip => Box::new(MultiGzDecoder::new(compressed)),
        CompressionFormat::Xz => Box::new(XzReader::new_mem_limit(compressed, true, MEMORY_MIB_MAX * 1024)),
        CompressionFormat::Zstd => Box::new(ZstdReader::new(compressed)),
        CompressionFormat::Bzip2 => Box::new(MultiBzDecoder::new(compressed)),
        CompressionFormat::Lzop => Box::new(LzopReader::new(compressed)),
    }
}

/// Converts a decoder error to an import error with a remedy.
pub(super) fn decompression_error(name: &str, err: &io::Error) -> ImportError {
    match err.kind() {
        ErrorKind::OutOfMemory => invalid_input(
            name,
            format!(
                "compressed with settings that need more than {MEMORY_MIB_MAX} MiB of memory to decompress"
            ),
            "decompress it and import the disk inside",
        ),
        ErrorKind::UnexpectedEof => invalid_input(name, "truncated", "download it again"),
        _ => invalid_input(
            name,
            format!("corrupt and cannot be decompressed: {err}"),
            "download it again and verify it against the published checksum",
        ),
    }
}

/// Counts the bytes read through it.
pub(super) struct CountingReader<R> {
    inner: R,
    bytes_read: Arc<AtomicU64>,
}

impl<R: Read> CountingReader<R> {
    /// Returns a buffered reader and its shared byte counter.
    pub(super) fn new(inner: R) -> (BufReader<Self>, Arc<AtomicU64>) {
        let bytes_read = Arc::new(AtomicU64::new(0));
        let counted = Self {
            inner,
            bytes_read: Arc::clone(&bytes_read),
        };
        (BufReader::with_capacity(1 << 16, counted), bytes_read)
    }
}

impl<R: Read> Read for CountingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.bytes_read.fetch_add(read as u64, Ordering::Relaxed);
        Ok(read)
    }
}

/// Decodes all frames of a zstd file, as `zstd -d` does, ignoring skippable frames.
struct ZstdReader<R> {
    compressed: R,
    decoder: FrameDecoder,
    in_frame: bool,
}

impl<R: BufRead> ZstdReader<R> {
    fn new(compressed: R) -> Self {
        let mut decoder = FrameDecoder::new();
        decoder.set_max_window_size(u64::from(MEMORY_MIB_MAX) << 19);
        Self {
            compressed,
            decoder,
            in_frame: false,
        }
    }

    /// Starts the next frame. Returns `false` at the end of the file.
    fn next_frame(&mut self) -> io::Result<bool> {
        while !self.compressed.fill_buf()?.is_empty() {
            match self.decoder.init(&mut self.compressed) {
                Ok(()) => return Ok(true),
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                    length,
                    ..
                })) => {
                    io::copy(&mut (&mut self.compressed).take(length.into()), &mut io::sink())?;
                }
                Err(err @ FrameDecoderError::WindowSizeTooBig { .. }) => {
                    return Err(io::Error::new(ErrorKind::OutOfMemory, err));
                }
                Err(err) => return Err(io::Error::new(ErrorKind::InvalidData, err)),
            }
        }
        Ok(false)
    }

    fn verify_checksum(&self) -> io::Result<()> {
        let expected = self.decoder.get_checksum_from_data();
        if expected.is_some() && expected != self.decoder.get_calculated_checksum() {
            return Err(io::Error::new(ErrorKind::InvalidData, "checksum mismatch"));
        }
        Ok(())
    }
}

impl<R: BufRead> Read for ZstdReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if buffer.is_empty() {
            return Ok(0);
        }
        loop {
            if !self.in_frame {
                self.in_frame = self.next_frame()?;
                if !self.in_frame {
                    return Ok(0);
                }
            }
            while self.decoder.can_collect() == 0 && !self.decoder.is_finished() {
                let one_block = BlockDecodingStrategy::UptoBlocks(1);
                let decoded = self.decoder.decode_blocks(&mut self.compressed, one_block);
                decoded.map_err(|err| match self.compressed.fill_buf() {
                    Ok([]) => io::Error::new(ErrorKind::UnexpectedEof, err),
                    _ => io::Error::new(ErrorKind::InvalidData, err),
                })?;
            }
            match self.decoder.read(buffer)? {
                0 => {
                    self.verify_checksum()?;
                    self.in_frame = false;
                }
                read => return Ok(read),
            }
        }
    }
}
