//! Saved state of a block device: its cache mode, and enough to verify that it is restored onto the same
//! disk.

use serde::{Deserialize, Serialize};

use super::{Block, SECTOR_BYTES};
use crate::devices::virtio::DeviceStateError;

const STATE_BYTES_MAX: usize = 128;

#[derive(Debug, Serialize, Deserialize)]
struct BlockState {
    id: String,
    capacity: u64,
    writeback: bool,
}

/// Serializes the state of `block`.
pub fn save(block: &Block) -> Result<Vec<u8>, DeviceStateError> {
    // Stalled writes are in neither ring, so a restored VM would never complete them.
    if !block.stalled_writes.is_empty() {
        let reason = "is unavailable while writes are waiting for free space on the host";
        return Err(state_error(block, reason.to_owned()));
    }
    block.check_pending_errors()?;
    let state = BlockState {
        id: block.id.clone(),
        capacity: block.capacity,
        writeback: block.writeback,
    };
    postcard::to_stdvec(&state).map_err(|error| state_error(block, format!("cannot be serialized: {error}")))
}

/// Validates a saved state and applies it to `block`.
pub fn restore(block: &mut Block, bytes: &[u8]) -> Result<(), DeviceStateError> {
    if bytes.len() > STATE_BYTES_MAX {
        return Err(state_error(
            block,
            format!("is larger than {STATE_BYTES_MAX} bytes"),
        ));
    }
    let state: BlockState = postcard::from_bytes(bytes)
        .map_err(|error| state_error(block, format!("cannot be parsed: {error}")))?;
    if state.id != block.id {
        return Err(state_error(
            block,
            format!("belongs to a different disk, {:?}", state.id),
        ));
    }
    if state.capacity > block.capacity || !state.capacity.is_multiple_of(SECTOR_BYTES) {
        return Err(state_error(
            block,
            format!(
                "expects a size of {} bytes, but the disk has {}",
                state.capacity, block.capacity
            ),
        ));
    }
    // Keep the size that the guest last saw. If the file has grown since, `grow` exposes the rest.
    block.capacity = state.capacity;
    block.writeback = state.writeback;
    Ok(())
}

fn state_error(block: &Block, reason: String) -> DeviceStateError {
    DeviceStateError {
        device: format!("disk {}", block.id),
        reason,
    }
}
