//! Extracts the plain ARM64 `Image` from a distribution's `vmlinuz`.
//!
//! Without firmware, QEMU jumps to the start of any file that it does not recognize, and the guest hangs silently. Since
//! 25.10, Ubuntu's `vmlinuz` is an EFI program whose section `.linux` has another, which holds the compressed `Image`.

use std::io::Read;
use std::path::{Path, PathBuf};

use flate2::bufread::GzDecoder;
use ruzstd::decoding::StreamingDecoder;

use super::BuildTinyError;

/// Source: Linux, `Documentation/arch/arm64/booting.rst`.
const IMAGE_MAGIC: &[u8] = b"ARM\x64";
const IMAGE_MAGIC_OFFSET: usize = 0x38;
/// Starts a self-extracting kernel, and is followed by the payload's offset and size. Source: Linux, `zboot-header.S`.
const ZBOOT_MAGIC: &[u8] = b"MZ\0\0zimg";
/// The deepest known nesting is a stub, a self-extracting kernel and its compression.
const WRAPPERS_MAX: usize = 4;
/// Several times the size of a generic kernel.
const IMAGE_BYTES_MAX: u64 = 512 << 20;

/// Writes the `Image` in the file `vmlinuz` beside it, and returns its path.
pub(super) async fn extract(vmlinuz: PathBuf) -> Result<PathBuf, BuildTinyError> {
    let extracted = tokio::task::spawn_blocking(move || extract_blocking(&vmlinuz)).await;
    extracted.map_err(BuildTinyError::Interrupted)?
}

fn extract_blocking(vmlinuz: &Path) -> Result<PathBuf, BuildTinyError> {
    let wrapped = std::fs::read(vmlinuz).map_err(|err| BuildTinyError::io("read", vmlinuz, err))?;
    let image = unwrap_image(wrapped).ok_or(BuildTinyError::UnknownKernelFormat)?;

    let path = vmlinuz.with_file_name("Image");
    std::fs::write(&path, image).map_err(|err| BuildTinyError::io("write", &path, err))?;
    Ok(path)
}

fn unwrap_image(mut file: Vec<u8>) -> Option<Vec<u8>> {
    for _ in 0..=WRAPPERS_MAX {
        // An `Image` is an EFI program too, so it has to be recognized first.
        if field(&file, IMAGE_MAGIC_OFFSET, IMAGE_MAGIC.len()) == Some(IMAGE_MAGIC) {
            return Some(file);
        }

        file = if file.starts_with(ZBOOT_MAGIC) {
            field(&file, number(&file, 8, 4)?, number(&file, 12, 4)?)?.to_vec()
        } else if file.starts_with(b"MZ") {
            linux_section(&file)?.to_vec()
        } else {
            decompress(&file)?
        };
    }
    None
}

/// Returns the section `.linux` of an EFI program. Source: Microsoft, "PE Format".
fn linux_section(program: &[u8]) -> Option<&[u8]> {
    const FILE_HEADER_BYTES: usize = 24;
    const SECTION_HEADER_BYTES: usize = 40;

    let headers = program.get(number(program, 0x3c, 4)?..)?;
    let section_count = number(headers, 6, 2)?;
    let optional_header_bytes = number(headers, 20, 2)?;
    let section = headers
        .get(FILE_HEADER_BYTES + optional_header_bytes..)?
        .chunks_exact(SECTION_HEADER_BYTES)
        .take(section_count)
        .find(|section| section.starts_with(b".linux\0"))?;

    // The size in the file includes padding, and the size in memory may include space for the kernel's variables.
    let size_in_memory = number(section, 8, 4)?;
    let size_in_file = number(section, 16, 4)?;
    field(program, number(section, 20, 4)?, size_in_memory.min(size_in_file))
}

/// Supports gzip and zstd, which distributions use for ARM kernels.
fn decompress(compressed: &[u8]) -> Option<Vec<u8>> {
    let decoder: Box<dyn Read> = match compressed {
        [0x1f, 0x8b, ..] => Box::new(GzDecoder::new(compressed)),
        _ => Box::new(StreamingDecoder::new_with_max_window_size(compressed, IMAGE_BYTES_MAX).ok()?),
    };

    let mut content = Vec::new();
    let mut decoder = decoder.take(IMAGE_BYTES_MAX);
    decoder.read_to_end(&mut content).ok()?;

    (decoder.limit() > 0).then_some(content)
}

fn field(bytes: &[u8], offset: usize, length: usize) -> Option<&[u8]> {
    bytes.get(offset..)?.get(..length)
}

/// Reads a little-endian number of at most four bytes.
fn number(bytes: &[u8], offset: usize, length: usize) -> Option<usize> {
    let digits = field(bytes, offset, length)?.iter().rev();
    Some(digits.fold(0, |number, byte| number << 8 | usize::from(*byte)))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::write::GzEncoder;

    use super::*;

    /// Returns a header of `length` bytes with these fields, followed by `content`.
    fn file(length: usize, fields: &[(usize, &[u8])], content: &[u8]) -> Vec<u8> {
        let mut header = vec![0; length];
        for (offset, value) in fields {
            header[*offset..][..value.len()].copy_from_slice(value);
        }
        [&header, content].concat()
    }

    fn size_of(content: &[u8]) -> [u8; 4] {
        u32::try_from(content.len()).unwrap().to_le_bytes()
    }

    fn image() -> Vec<u8> {
        file(64, &[(0, b"MZ"), (0x38, b"ARM\x64")], b"the kernel")
    }

    fn gzip(content: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(content).unwrap();
        encoder.finish().unwrap()
    }

    /// Returns a frame of one raw block, with the window of 128 MiB that the kernel's build uses.
    fn zstd(content: &[u8]) -> Vec<u8> {
        let block_header = (u32::try_from(content.len()).unwrap() << 3 | 1).to_le_bytes();
        [&[0x28, 0xb5, 0x2f, 0xfd, 0, 0x88], &block_header[..3], content].concat()
    }

    fn zboot(payload: &[u8]) -> Vec<u8> {
        let content = [payload, b"the decompressor"].concat();
        file(
            100,
            &[(0, b"MZ\0\0zimg"), (8, &[100]), (12, &size_of(payload))],
            &content,
        )
    }

    fn stub(kernel: &[u8]) -> Vec<u8> {
        let padded = [kernel, &[0; 9]].concat();
        let fields: [(usize, &[u8]); 10] = [
            (0, b"MZ"),
            (0x3c, &[64]),
            (64, b"PE"),
            (70, &[2]),
            (84, &[12]),
            (100, b".text"),
            (140, b".linux"),
            (148, &size_of(kernel)),
            (156, &size_of(&padded)),
            (160, &[200]),
        ];
        file(200, &fields, &padded)
    }

    #[test]
    fn image_is_found_in_each_distributions_wrapping() {
        let compressed = gzip(&image());
        for vmlinuz in [
            image(),
            compressed.clone(),
            zboot(&compressed),
            stub(&image()),
            stub(&zboot(&zstd(&image()))),
        ] {
            assert_eq!(unwrap_image(vmlinuz), Some(image()));
        }
    }

    #[test]
    fn unknown_or_truncated_kernel_is_rejected() {
        assert_eq!(unwrap_image(stub(&zboot(b"an unknown compression"))), None);
        assert_eq!(unwrap_image(gzip(b"no kernel")), None);

        let whole = stub(&image());
        for length in 0..200 + image().len() {
            assert_eq!(unwrap_image(whole[..length].to_vec()), None, "{length}");
        }
    }
}
