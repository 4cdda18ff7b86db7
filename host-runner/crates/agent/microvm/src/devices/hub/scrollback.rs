//! Ring buffer of a console's most recent output.

/// Scrollback size: how much history a new client receives, and how far a client may fall behind.
pub const SCROLLBACK_BYTES: usize = 64 << 10;

/// The last [`SCROLLBACK_BYTES`] of output. Bytes are addressed by position: their offset in the whole output
/// stream.
#[derive(Debug, Default)]
pub struct Scrollback {
    /// Grows on demand up to [`SCROLLBACK_BYTES`]. A byte's index is its position modulo that size.
    bytes: Vec<u8>,
    end: u64,
}

impl Scrollback {
    /// Returns the position after the newest byte, which is the total number of bytes written.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Returns the position of the oldest retained byte.
    pub fn start(&self) -> u64 {
        self.end - self.bytes.len() as u64
    }

    /// Appends `bytes`, overwriting the oldest bytes once the buffer is full.
    pub fn append(&mut self, bytes: &[u8]) {
        let skipped = bytes.len().saturating_sub(SCROLLBACK_BYTES);
        let (_, mut rest) = bytes.split_at(skipped);
        if skipped > 0 {
            // The input overwrites the whole buffer. Refill it from the input's tail, rotated into position.
            self.bytes.clear();
            self.end += skipped as u64;
            let rotation = index(self.end);
            self.bytes.extend_from_slice(rest);
            self.bytes.rotate_right(rotation);
            self.end += rest.len() as u64;
            return;
        }
        let free = SCROLLBACK_BYTES - self.bytes.len();
        if free > 0 {
            let (chunk, remainder) = rest.split_at(rest.len().min(free));
            self.bytes.extend_from_slice(chunk);
            self.end += chunk.len() as u64;
            rest = remainder;
        }
        while !rest.is_empty() {
            let offset = index(self.end);
            let (chunk, remainder) = rest.split_at(rest.len().min(SCROLLBACK_BYTES - offset));
            if let Some(dest) = self.bytes.get_mut(offset..offset + chunk.len()) {
                dest.copy_from_slice(chunk);
            }
            self.end += chunk.len() as u64;
            rest = remainder;
        }
    }

    /// Returns the contiguous bytes from `position` up to the end or the wraparound, with their start
    /// position. If `position` has been overwritten, the chunk starts at the oldest retained byte.
    pub fn chunk_at(&self, position: u64) -> (u64, &[u8]) {
        let from = position.clamp(self.start(), self.end);
        let offset = index(from);
        let length = usize::try_from(self.end - from).unwrap_or(usize::MAX);
        let to = offset.saturating_add(length).min(self.bytes.len());
        (from, self.bytes.get(offset..to).unwrap_or_default())
    }

    /// Returns up to `count` of the newest bytes, in order.
    pub fn tail(&self, count: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(count.min(self.bytes.len()));
        let mut position = self.end.saturating_sub(count as u64);
        loop {
            let (from, chunk) = self.chunk_at(position);
            if chunk.is_empty() {
                return bytes;
            }
            bytes.extend_from_slice(chunk);
            position = from + chunk.len() as u64;
        }
    }
}

/// Maps a stream position to a buffer index.
fn index(position: u64) -> usize {
    // The remainder of a division by a `usize` fits in a `usize`.
    usize::try_from(position % SCROLLBACK_BYTES as u64).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn pattern(length: usize, seed: usize) -> Vec<u8> {
        (0..=250).cycle().skip(seed * 31).take(length).collect()
    }

    proptest! {
        #[test]
        fn retains_newest_bytes_for_any_write_sizes(
            lengths in prop::collection::vec(0..SCROLLBACK_BYTES * 2 + 3, 0..8),
            count in 0..SCROLLBACK_BYTES * 2,
        ) {
            let mut scrollback = Scrollback::default();
            let mut all = Vec::new();
            for (seed, length) in lengths.into_iter().enumerate() {
                let chunk = pattern(length, seed);
                scrollback.append(&chunk);
                all.extend(chunk);
                prop_assert_eq!(scrollback.end(), all.len() as u64);
                prop_assert_eq!(scrollback.end() - scrollback.start(), all.len().min(SCROLLBACK_BYTES) as u64);
            }
            let expected = all.len().saturating_sub(count.min(SCROLLBACK_BYTES));
            prop_assert_eq!(scrollback.tail(count), &all[expected..]);
        }
    }

    #[test]
    fn lagging_reader_resumes_at_oldest_byte() {
        let mut scrollback = Scrollback::default();
        scrollback.append(&pattern(SCROLLBACK_BYTES + 10, 0));
        assert_eq!(scrollback.chunk_at(3).0, 10);
        assert_eq!(
            scrollback.chunk_at(u64::MAX),
            (SCROLLBACK_BYTES as u64 + 10, [].as_slice())
        );
    }
}
