//! Parses control queue commands (section 5.1.6.5) and writes their acknowledgements.
//!
//! `VIRTIO_NET_F_CTRL_VQ` is offered only for `VIRTIO_NET_CTRL_MQ_VQ_PAIRS_SET`. All other commands belong to
//! features that are not offered and, like malformed commands, fail with `VIRTIO_NET_ERR`.
//!
//! # Threat model
//!
//! The guest controls the chain's layout and can modify its contents at any time. The command is therefore
//! copied out once, and never more than the longest supported command.

use virtio_bindings::virtio_net::{
    VIRTIO_NET_CTRL_MQ, VIRTIO_NET_CTRL_MQ_VQ_PAIRS_SET, VIRTIO_NET_ERR, VIRTIO_NET_OK,
};

use crate::devices::virtio::ring::{ParsedChain, SegmentList};
use crate::memory::GuestMemory;

/// Size of the longest supported command: class, command and a 16-bit pair count.
const COMMAND_BYTES_MAX: usize = 4;

/// A supported control queue command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ControlCommand {
    /// Sets the number of active queue pairs (section 5.1.6.5.5). The count is not yet validated.
    SetPairs(u16),
}

/// The `ack` byte of a control command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ControlAck {
    /// `VIRTIO_NET_OK`.
    Ok,
    /// `VIRTIO_NET_ERR`. The device is unchanged.
    Error,
}

impl ControlAck {
    /// Writes the `ack` byte to `chain`. Returns the used length, which is 0 if the first writable byte is
    /// missing or outside guest memory.
    pub fn write(self, chain: &ParsedChain, memory: &GuestMemory) -> u32 {
        let code = match self {
            Self::Ok => VIRTIO_NET_OK,
            Self::Error => VIRTIO_NET_ERR,
        };
        // Both codes fit in one byte.
        let [ack, ..] = code.to_le_bytes();
        chain.writable.write(memory, 0, &[ack]).is_ok().into()
    }
}

/// Reads a command, regardless of how it is split across descriptors (section 2.7.4.3). Returns `None` if it
/// is malformed or unsupported.
pub fn read_command(readable: &SegmentList, memory: &GuestMemory) -> Option<ControlCommand> {
    let length = usize::try_from(readable.total_bytes()).ok()?;
    let mut bytes = [0; COMMAND_BYTES_MAX];
    let bytes = bytes.get_mut(..length)?;
    readable.read(memory, 0, bytes).ok()?;
    parse(bytes)
}

fn parse(bytes: &[u8]) -> Option<ControlCommand> {
    let [class, command, low, high] = *<&[u8; COMMAND_BYTES_MAX]>::try_from(bytes).ok()?;
    match (class.into(), command.into()) {
        (VIRTIO_NET_CTRL_MQ, VIRTIO_NET_CTRL_MQ_VQ_PAIRS_SET) => {
            Some(ControlCommand::SetPairs(u16::from_le_bytes([low, high])))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn pair_count_is_little_endian() {
        assert_eq!(parse(&[4, 0, 3, 0]), Some(ControlCommand::SetPairs(3)));
        assert_eq!(parse(&[4, 0, 1, 0x80]), Some(ControlCommand::SetPairs(0x8001)));
    }

    proptest! {
        #[test]
        fn only_vq_pairs_set_is_parsed(bytes in prop::collection::vec(any::<u8>(), 0..8)) {
            let expected = bytes.len() == 4 && bytes[..2] == [4, 0];
            prop_assert_eq!(parse(&bytes).is_some(), expected);
        }
    }
}
