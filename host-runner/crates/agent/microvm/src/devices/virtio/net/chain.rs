//! Validates a descriptor chain and collects its buffers. Each descriptor is read once, and all lengths are
//! bounded.

use virtio_queue::DescriptorChain;
use virtio_queue::desc::split::Descriptor;

use super::VNET_HEADER_BYTES;
use super::iovec::{IoVecBuffer, SLICES_MAX};
use crate::memory::GuestMemory;

/// Direction of a virtqueue, from the guest's point of view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// Host to guest. All descriptors are device-writable.
    Rx,
    /// Guest to host. All descriptors are device-readable.
    Tx,
}

/// Reasons for returning a chain to the driver unused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidChain {
    /// The chain loops, has an out-of-range index, or refers to a table that is invalid or outside guest
    /// memory.
    #[error("malformed descriptor chain")]
    Malformed,
    #[error("buffer is outside guest memory")]
    OutsideMemory,
    /// A descriptor is device-readable in an RX chain or device-writable in a TX chain.
    #[error("descriptor has the wrong direction for its queue")]
    WrongDirection,
    #[error("descriptor chain has more than {SLICES_MAX} buffers")]
    TooManyBuffers,
    /// The chain cannot hold the virtio-net header (section 5.1.6).
    #[error("descriptor chain is shorter than the {VNET_HEADER_BYTES}-byte virtio-net header")]
    TooShort,
}

/// Appends the buffers of `chain` to `iovec` and returns their total size. On error, `iovec` is unchanged.
pub fn append_chain(
    chain: DescriptorChain<&GuestMemory>,
    direction: Direction,
    iovec: &mut IoVecBuffer,
) -> Result<usize, InvalidChain> {
    let (initial_len, initial_bytes) = (iovec.len(), iovec.total_bytes());
    let result = append_descriptors(chain, direction, iovec, initial_len).and_then(|()| {
        let added = iovec.total_bytes() - initial_bytes;
        if added < VNET_HEADER_BYTES {
            Err(InvalidChain::TooShort)
        } else {
            Ok(added)
        }
    });
    if result.is_err() {
        iovec.truncate(initial_len);
    }
    result
}

fn append_descriptors(
    chain: DescriptorChain<&GuestMemory>,
    direction: Direction,
    iovec: &mut IoVecBuffer,
    initial_len: usize,
) -> Result<(), InvalidChain> {
    let mut last: Option<Descriptor> = None;
    // Empty descriptors count too: an indirect table can hold 65535 of them, and each costs a guest memory
    // access.
    for (index, descriptor) in chain.enumerate() {
        if descriptor.is_write_only() != (direction == Direction::Rx) {
            return Err(InvalidChain::WrongDirection);
        }
        iovec
            .push(descriptor.addr(), descriptor.len())
            .map_err(|_| InvalidChain::OutsideMemory)?;
        if index >= SLICES_MAX || iovec.len() - initial_len > SLICES_MAX {
            return Err(InvalidChain::TooManyBuffers);
        }
        last = Some(descriptor);
    }
    // The iterator stops silently on a malformed chain, which leaves either no descriptor or a last one with
    // `VIRTQ_DESC_F_NEXT` set.
    match last {
        Some(last) if !last.has_next() => Ok(()),
        _ => Err(InvalidChain::Malformed),
    }
}
