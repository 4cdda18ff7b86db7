//! Wire format of vsock packets (section 5.10.6): a header followed by the payload.

/// Size of `struct virtio_vsock_hdr`.
pub const HEADER_BYTES: usize = 44;
/// The host's well-known context ID.
pub const HOST_CID: u64 = 2;
/// `VIRTIO_VSOCK_TYPE_STREAM`, the only supported socket type.
pub const TYPE_STREAM: u16 = 1;
/// Shutdown flag: the sender will receive no more data.
pub const SHUTDOWN_RECEIVE: u32 = 1;
/// Shutdown flag: the sender will send no more data.
pub const SHUTDOWN_SEND: u32 = 2;
pub const SHUTDOWN_BOTH: u32 = SHUTDOWN_RECEIVE | SHUTDOWN_SEND;

/// The `op` field of a packet (section 5.10.6).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PacketOp {
    /// Requests a connection.
    Request,
    /// Accepts a connection.
    Response,
    /// Refuses or aborts a connection (`VIRTIO_VSOCK_OP_RST`).
    Reset,
    /// Shuts down one or both directions, as given by the flags.
    Shutdown,
    /// Carries a payload (`VIRTIO_VSOCK_OP_RW`).
    Data,
    /// Reports the sender's credit.
    CreditUpdate,
    /// Requests a credit update.
    CreditRequest,
}

impl PacketOp {
    const ALL: [(u16, Self); 7] = [
        (1, Self::Request),
        (2, Self::Response),
        (3, Self::Reset),
        (4, Self::Shutdown),
        (5, Self::Data),
        (6, Self::CreditUpdate),
        (7, Self::CreditRequest),
    ];

    fn code(self) -> u16 {
        let found = Self::ALL.iter().find(|(_, operation)| *operation == self);
        found.map_or(0, |(code, _)| *code)
    }

    /// Returns `None` for an unknown code.
    fn from_code(code: u16) -> Option<Self> {
        let found = Self::ALL.iter().find(|(known, _)| *known == code);
        found.map(|(_, operation)| *operation)
    }
}

/// A decoded `struct virtio_vsock_hdr`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PacketHeader {
    pub source_cid: u64,
    pub destination_cid: u64,
    pub source_port: u32,
    pub destination_port: u32,
    /// Payload size in bytes.
    pub length: u32,
    pub socket_type: u16,
    /// `None` if the code is unknown.
    pub operation: Option<PacketOp>,
    /// Operation-specific flags.
    pub flags: u32,
    /// Total size of the sender's receive buffer, in bytes.
    pub buf_alloc: u32,
    /// Bytes that the sender has consumed from that buffer, modulo 2^32.
    pub fwd_cnt: u32,
}

impl PacketHeader {
    pub fn parse(bytes: &[u8; HEADER_BYTES]) -> Self {
        let mut rest = bytes.as_slice();
        // The field sizes add up to the header size, so the split never fails.
        let mut number = |size: usize| {
            let (field, remainder) = rest.split_at_checked(size).unwrap_or_default();
            rest = remainder;
            field
                .iter()
                .rev()
                .fold(0, |number, byte| number << 8 | u64::from(*byte))
        };
        let (source_cid, destination_cid) = (number(8), number(8));
        let (source_port, destination_port) = (narrow_u32(number(4)), narrow_u32(number(4)));
        let length = narrow_u32(number(4));
        let (socket_type, operation) = (narrow_u32(number(2)), narrow_u32(number(2)));
        Self {
            source_cid,
            destination_cid,
            source_port,
            destination_port,
            length,
            socket_type: u16::try_from(socket_type).unwrap_or(0),
            operation: u16::try_from(operation).ok().and_then(PacketOp::from_code),
            flags: narrow_u32(number(4)),
            buf_alloc: narrow_u32(number(4)),
            fwd_cnt: narrow_u32(number(4)),
        }
    }

    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        let operation = self.operation.map_or(0, PacketOp::code);
        let fields: [&[u8]; 10] = [
            &self.source_cid.to_le_bytes(),
            &self.destination_cid.to_le_bytes(),
            &self.source_port.to_le_bytes(),
            &self.destination_port.to_le_bytes(),
            &self.length.to_le_bytes(),
            &self.socket_type.to_le_bytes(),
            &operation.to_le_bytes(),
            &self.flags.to_le_bytes(),
            &self.buf_alloc.to_le_bytes(),
            &self.fwd_cnt.to_le_bytes(),
        ];
        for (dest, byte) in bytes.iter_mut().zip(fields.into_iter().flatten()) {
            *dest = *byte;
        }
        bytes
    }
}

/// Narrows a field that was read from at most four bytes.
fn narrow_u32(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn header_round_trips(
            cids in any::<[u64; 2]>(), words in any::<[u32; 6]>(), socket_type in any::<u16>(), operation in 1..=7_u16,
        ) {
            let header = PacketHeader {
                source_cid: cids[0],
                destination_cid: cids[1],
                source_port: words[0],
                destination_port: words[1],
                length: words[2],
                socket_type,
                operation: PacketOp::from_code(operation),
                flags: words[3],
                buf_alloc: words[4],
                fwd_cnt: words[5],
            };
            prop_assert_eq!(PacketHeader::parse(&header.encode()), header);
        }
    }

    #[test]
    fn field_offsets_match_specification() {
        let mut bytes = [0; HEADER_BYTES];
        for (dest, byte) in bytes.iter_mut().zip(0..) {
            *dest = byte;
        }
        bytes[30] = 5;
        bytes[31] = 0;
        let header = PacketHeader::parse(&bytes);
        assert_eq!(header.source_cid, 0x0706_0504_0302_0100);
        assert_eq!(header.destination_port, 0x1716_1514);
        assert_eq!(header.socket_type, 0x1d1c);
        assert_eq!(header.operation, Some(PacketOp::Data));
        assert_eq!(header.fwd_cnt, 0x2b2a_2928);
        bytes[30] = 8;
        assert_eq!(PacketHeader::parse(&bytes).operation, None);
    }
}
