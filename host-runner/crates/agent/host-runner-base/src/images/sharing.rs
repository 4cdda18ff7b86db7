//! What the store does so that its images can belong to the pool: it tells which ones users have added, and serves
//! their files to other hosts.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;

use api::{IMAGE_CHUNK_BYTES, ImageState, ImageVersion, Mib, PeerImage};

use super::locations::data_bytes;
use super::manifest::{ImageManifest, check_name, from_file_stem, to_file_stem};
use super::store::{StoredImage, file_names};
use super::verifier::open_regular;
use super::{ImageError, ImageRef, ImageStore, tiny};
use crate::sys::fs::{create_private_dir, remove_file_if_exists, write_private};
use crate::sys::sparse::{self, SparseCopyError};

/// The offset and the length of the data that follows, both as big-endian `u64`.
const EXTENT_HEADER_BYTES: usize = 16;
const TITLE_CHARS_MAX: usize = 180;
/// Follows the digest in the mark of an [`Addition::New`].
const NEW_SUFFIX: &str = " new";

/// What an image that a user adds does to others of its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Addition {
    /// It replaces none, except that one build of Tiny Linux replaces another.
    New,
    /// It replaces them in the whole pool.
    Replacement,
}

impl Addition {
    pub fn requested(replace: bool) -> Self {
        if replace { Self::Replacement } else { Self::New }
    }
}

impl ImageStore {
    /// Returns a handle for images that a user adds, as opposed to the ones that a host obtains by itself.
    #[doc(hidden)]
    #[must_use]
    pub fn for_additions(&self, addition: Addition) -> Self {
        let mut store = self.clone();
        store.addition = Some(addition);
        store
    }

    /// Refuses an addition that would replace this host's image unasked. Only a check under the lock is final.
    pub(super) fn check_may_add(&self, name: &str, is_tiny_build: bool) -> Result<(), ImageError> {
        let is_taken = |stored: StoredImage| !(is_tiny_build && stored.manifest.is_tiny_build());
        if self.addition == Some(Addition::New) && self.load_current(name).is_ok_and(is_taken) {
            return Err(ImageError::NameTaken {
                name: name.to_owned(),
            });
        }
        Ok(())
    }

    /// Comes before the manifest, so that the image is never seen without its mark.
    pub(super) fn mark_added(&self, manifest: &ImageManifest, addition: Addition) -> Result<(), ImageError> {
        let dir = &self.paths().additions;
        create_private_dir(dir).map_err(ImageError::File)?;

        let suffix = match addition {
            Addition::New => NEW_SUFFIX,
            Addition::Replacement => "",
        };
        let mark = format!("{}{suffix}", manifest.digest());
        write_private(&dir.join(to_file_stem(&manifest.name)), mark.as_bytes()).map_err(ImageError::File)
    }

    fn read_mark(&self, stem: &str) -> Option<(String, Addition)> {
        let mark = fs::read_to_string(self.paths().additions.join(stem)).ok()?;
        Some(match mark.strip_suffix(NEW_SUFFIX) {
            Some(digest) => (digest.to_owned(), Addition::New),
            None => (mark, Addition::Replacement),
        })
    }

    pub(super) fn is_added(&self, name: &str, digest: &str) -> bool {
        self.read_mark(&to_file_stem(name))
            .is_some_and(|(added, _)| added == digest)
    }

    /// Returns the digest that a user has last added under each name, until it is acknowledged. Blocks.
    #[doc(hidden)]
    pub fn additions(&self) -> BTreeMap<String, (String, Addition)> {
        let read = |stem: String| Some((from_file_stem(&stem), self.read_mark(&stem)?));
        file_names(&self.paths().additions)
            .unwrap_or_default()
            .into_iter()
            .filter_map(read)
            .collect()
    }

    /// Forgets an addition that the pool has recorded. Blocks.
    #[doc(hidden)]
    pub fn acknowledge_addition(&self, name: &str, digest: &str) -> Result<(), ImageError> {
        if !self.is_added(name, digest) {
            return Ok(());
        }
        remove_file_if_exists(&self.paths().additions.join(to_file_stem(name))).map_err(ImageError::File)
    }

    /// Lists the intact images as other hosts see them. Blocks.
    #[doc(hidden)]
    pub fn list_for_peers(&self) -> Result<Vec<PeerImage>, ImageError> {
        let mut images = self.list_blocking()?;
        images.retain(|image| image.state == ImageState::Ready);

        let describe = |image: api::Image| {
            let stored = self.load_current(&image.name).ok()?;
            let copy_mib = Mib::ceil_from_bytes(stored.data_bytes().iter().sum());
            Some(PeerImage { image, copy_mib })
        };
        Ok(images.into_iter().filter_map(describe).collect())
    }

    /// Removes an image, unless it has another digest by now or a user has added it again. Blocks.
    #[doc(hidden)]
    pub fn remove_version(&self, name: &str, digest: &str) -> Result<(), ImageError> {
        let _lock = self.paths().try_lock()?.ok_or(ImageError::Busy)?;
        if self.load_current(name)?.digest.as_str() != digest || self.is_added(name, digest) {
            return Ok(());
        }
        self.remove_locked(name)
    }

    /// Lists an image under a second name too, unless that is taken. Both share their files. Blocks.
    #[doc(hidden)]
    pub fn add_alias(&self, name: &str, digest: &str, alias: &str) -> Result<(), ImageError> {
        check_name(alias)?;
        let lock = self.paths().try_lock()?.ok_or(ImageError::Busy)?;

        let stored = self.load_current(name)?;
        if stored.digest.as_str() != digest
            || self.is_added(name, digest)
            || self.paths().manifest_path(alias).exists()
        {
            return Ok(());
        }

        // Every host that has this version must arrive at the same manifest.
        let title: String = stored.manifest.title.chars().take(TITLE_CHARS_MAX).collect();
        let manifest = ImageManifest {
            name: alias.to_owned(),
            title: format!("{title} ({digest:.8})"),
            ..stored.manifest
        };
        self.stage_in(self.paths().home(), lock)?.publish(&manifest)
    }

    fn exact_version(&self, image: &ImageRef) -> Result<StoredImage, ImageError> {
        let digest = image
            .digest()
            .and_then(|digest| digest.to_owned().try_into().ok());
        let version = digest.and_then(|digest| self.intact_version(image.name(), &digest));
        version.ok_or_else(|| ImageError::NotFound {
            name: image.name().to_owned(),
        })
    }

    /// Describes the very version that `image` is bound to. Blocks.
    #[doc(hidden)]
    pub fn describe_for_peer(&self, image: &ImageRef) -> Result<ImageVersion, ImageError> {
        let version = self.exact_version(image)?;
        Ok(ImageVersion {
            manifest: String::from_utf8_lossy(&version.manifest.to_bytes()).into_owned(),
            data_bytes: version.data_bytes(),
            origin: self.origin(image.name(), version.digest.as_str()),
        })
    }

    /// Returns the next data of a version's file as extents, or nothing at its end. Blocks.
    #[doc(hidden)]
    pub fn read_chunk(&self, image: &ImageRef, file: usize, offset: u64) -> Result<Vec<u8>, ImageError> {
        let version = self.exact_version(image)?;
        let Some(blob) = version.manifest.blobs().nth(file) else {
            return Ok(Vec::new());
        };

        let path = version.blob_path(blob);
        let chunk = open_regular(&path).and_then(|file| encode_extents(&file, offset..blob.size));
        chunk.map_err(|err| ImageError::io("read", &path, err))
    }
}

impl ImageManifest {
    pub(super) fn is_tiny_build(&self) -> bool {
        tiny::is_build(&self.name, self.kernel.is_some(), &self.summary)
    }
}

impl StoredImage {
    fn data_bytes(&self) -> Vec<u64> {
        self.manifest
            .blobs()
            .map(|blob| data_bytes(&self.blob_path(blob)))
            .collect()
    }
}

fn encode_extents(file: &File, range: std::ops::Range<u64>) -> io::Result<Vec<u8>> {
    let mut chunk = Vec::new();
    let read = sparse::read_data(file, range, &mut |data, offset| {
        chunk.reserve(IMAGE_CHUNK_BYTES.saturating_sub(chunk.len()));
        chunk.extend(offset.to_be_bytes());
        chunk.extend((data.len() as u64).to_be_bytes());
        chunk.extend_from_slice(data);

        if chunk.len() < IMAGE_CHUNK_BYTES {
            Ok(())
        } else {
            Err(SparseCopyError::Cancelled)
        }
    });

    match read {
        Ok(()) | Err(SparseCopyError::Cancelled) => Ok(chunk),
        Err(SparseCopyError::Read(err) | SparseCopyError::Write(err)) => Err(err),
    }
}

/// Splits a chunk into offsets and their data. Returns `None` unless the extents ascend within `range`.
pub(super) fn decode_extents(mut chunk: &[u8], range: std::ops::Range<u64>) -> Option<Vec<(u64, &[u8])>> {
    let mut extents = Vec::new();
    let mut position = range.start;

    while !chunk.is_empty() {
        let (header, rest) = chunk.split_at_checked(EXTENT_HEADER_BYTES)?;
        let offset = u64::from_be_bytes(*header.first_chunk()?);
        let length = u64::from_be_bytes(*header.last_chunk()?);

        let end = offset.checked_add(length)?;
        if length == 0 || offset < position || end > range.end {
            return None;
        }

        let data;
        (data, chunk) = rest.split_at_checked(usize::try_from(length).ok()?)?;
        extents.push((offset, data));
        position = end;
    }
    Some(extents)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use super::*;
    use crate::images::manifest::tests::sample;
    use crate::images::store_tests;

    #[test]
    fn addition_replaces_an_image_only_on_request() {
        let (_state, store) = store_tests::open();
        let (new, replacing) = (
            store.for_additions(Addition::New),
            store.for_additions(Addition::Replacement),
        );
        let digest = || store.load_current("golden").unwrap().digest.to_string();

        store_tests::publish(&new, "golden", b"first");
        let first = digest();
        assert_eq!(store.additions()["golden"], (first.clone(), Addition::New));

        let refused = new.stage().unwrap().publish(&sample("golden"));
        assert!(matches!(refused, Err(ImageError::NameTaken { .. })));
        assert_eq!(digest(), first);

        store_tests::publish(&replacing, "golden", b"second");
        assert_ne!(digest(), first);
        assert_eq!(store.additions()["golden"], (digest(), Addition::Replacement));
    }

    #[test]
    fn mark_of_release_0_4_0_is_a_replacement() {
        let (_state, store) = store_tests::open();
        fs::create_dir(&store.paths().additions).unwrap();
        fs::write(store.paths().additions.join("golden"), "0123").unwrap();

        assert_eq!(
            store.additions()["golden"],
            ("0123".to_owned(), Addition::Replacement)
        );
    }

    #[test]
    fn holes_are_not_sent() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&[1; 4096], 1 << 30).unwrap();
        file.set_len(1 << 40).unwrap();

        let chunk = encode_extents(&file, 0..1 << 40).unwrap();
        assert_eq!(
            decode_extents(&chunk, 0..1 << 40).unwrap(),
            [(1 << 30, &[1; 4096][..])]
        );
        assert_eq!(
            encode_extents(&file, (1 << 30) + 4096..1 << 40).unwrap(),
            [0_u8; 0]
        );
    }

    #[test]
    fn extents_that_make_no_progress_or_leave_the_file_are_rejected() {
        let extent =
            |offset: u64, length: u64| [&offset.to_be_bytes()[..], &length.to_be_bytes(), b"data"].concat();

        assert!(decode_extents(&extent(10, 4), 10..14).is_some());
        for (offset, length) in [(9, 4), (11, 4), (10, 0), (10, 3), (u64::MAX, 4), (10, u64::MAX)] {
            assert_eq!(
                decode_extents(&extent(offset, length), 10..14),
                None,
                "{offset} {length}"
            );
        }
    }
}
