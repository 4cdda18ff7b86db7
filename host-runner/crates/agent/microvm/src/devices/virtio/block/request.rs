//! Parses and validates virtio block requests (5.2.6).
//!
//! ```text
//! readable: type (4) reserved (4) sector (8) | write data or discard range
//! writable: read data or device ID           | status (1)
//! ```
//!
//! The driver may split these bytes across descriptors in any way (2.7.4).
//!
//! Threat: the guest controls the chain and its buffers, and can change them during parsing. Each descriptor
//! and field is read once and copied. At most [`SEGMENTS_MAX`] + 2 descriptors are walked. Segments may
//! overlap, so their count does not bound the amount of data; [`REQUEST_BYTES_MAX`] does.

use virtio_bindings::virtio_blk::{
    VIRTIO_BLK_F_DISCARD, VIRTIO_BLK_F_WRITE_ZEROES, VIRTIO_BLK_S_IOERR, VIRTIO_BLK_S_OK,
    VIRTIO_BLK_S_UNSUPP, VIRTIO_BLK_T_DISCARD, VIRTIO_BLK_T_FLUSH, VIRTIO_BLK_T_GET_ID, VIRTIO_BLK_T_IN,
    VIRTIO_BLK_T_OUT, VIRTIO_BLK_T_WRITE_ZEROES, VIRTIO_BLK_WRITE_ZEROES_FLAG_UNMAP,
};
use virtio_queue::DescriptorChain;
use vm_memory::{Bytes, GuestAddress, GuestMemoryBackend};

use super::SECTOR_BYTES;
use super::operation::{DataSegment, DiskOp};
use crate::memory::GuestMemory;

/// Maximum number of data segments per request (`seg_max`).
pub const SEGMENTS_MAX: usize = 254;
/// Advertised maximum size of one segment (`size_max`). Not enforced.
pub const SEGMENT_BYTES_MAX: u32 = 256 << 10;
/// Maximum amount of data per request, enough for any driver that respects the advertised limits. Drivers
/// that ignore `size_max` also send less: Linux at most 1.25 or 4 MiB, depending on its version, unless
/// `max_sectors_kb` is raised.
pub const REQUEST_BYTES_MAX: u64 = 64 << 20;
// A request within the advertised limits must never be rejected as too large.
const _: () = assert!((SEGMENTS_MAX * SEGMENT_BYTES_MAX as usize) as u64 <= REQUEST_BYTES_MAX);
/// Maximum number of sectors per discard or write zeroes request: 2 GiB.
pub const RANGE_SECTORS_MAX: u32 = 4 << 20;

const HEADER_BYTES: usize = 16;

/// Request status reported to the driver (5.2.6).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestStatus {
    Ok,
    /// The request is invalid for this disk, or the I/O failed.
    IoError,
    /// The device does not support the request.
    Unsupported,
}

impl RequestStatus {
    /// Returns the value of the status byte.
    pub fn to_byte(self) -> u8 {
        let status = match self {
            Self::Ok => VIRTIO_BLK_S_OK,
            Self::IoError => VIRTIO_BLK_S_IOERR,
            Self::Unsupported => VIRTIO_BLK_S_UNSUPP,
        };
        // All status values are below 3.
        status.to_le_bytes()[0]
    }
}

/// Disk properties and negotiated features against which requests are validated.
#[derive(Debug, Clone, Copy)]
pub struct RequestContext {
    /// Disk size in bytes, a multiple of [`SECTOR_BYTES`].
    pub capacity: u64,
    pub read_only: bool,
    /// Negotiated feature bits.
    pub features: u64,
    /// Whether each write must be durable on completion.
    pub durable: bool,
}

impl RequestContext {
    fn has_feature(&self, feature: u32) -> bool {
        self.features & 1 << feature != 0
    }
}

/// How the device handles a request.
#[derive(Debug, PartialEq, Eq)]
pub enum RequestAction {
    /// Submit an operation to the I/O engine.
    Submit(DiskOp),
    /// Write the disk's serial number to the data buffers.
    GetId,
    /// Complete the request immediately with this status.
    Complete(RequestStatus),
}

/// A parsed block request.
#[derive(Debug)]
pub struct BlockRequest {
    pub action: RequestAction,
    /// Data buffers, validated to be within guest memory.
    pub data: Vec<DataSegment>,
    /// Total size of `data` in bytes.
    pub length: u64,
    /// Address of the status byte, validated to be within guest memory.
    pub status: GuestAddress,
}

/// A descriptor chain that is too malformed to be completed with a status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MalformedRequest {
    /// The chain loops or leaves its descriptor table.
    #[error("descriptor chain is not terminated")]
    Unterminated,
    #[error("descriptor chain has more than {SEGMENTS_MAX} data segments")]
    TooLong,
    /// Readable descriptors must come first (2.7.4.2).
    #[error("descriptor chain has a readable descriptor after a writable one")]
    ReadableAfterWritable,
    /// The header is missing or outside guest memory.
    #[error("descriptor chain has no valid request header")]
    NoHeader,
    /// The status byte is missing or outside guest memory.
    #[error("descriptor chain has no valid status byte")]
    NoStatus,
}

/// Parses a descriptor chain into a request.
pub fn parse(
    chain: DescriptorChain<&GuestMemory>,
    memory: &GuestMemory,
    context: &RequestContext,
) -> Result<BlockRequest, MalformedRequest> {
    let SplitChain {
        mut readable,
        mut writable,
    } = split_chain(chain)?;
    let status = take_status(&mut writable, memory)?;
    let header = take_front::<HEADER_BYTES>(&mut readable, memory).ok_or(MalformedRequest::NoHeader)?;
    let (request_type, sector) = parse_header(&header);
    let mut request = BlockRequest {
        action: RequestAction::Complete(RequestStatus::IoError),
        data: Vec::new(),
        length: 0,
        status,
    };
    match request_type {
        VIRTIO_BLK_T_IN => request.prepare_transfer(writable, memory, sector, context, false),
        VIRTIO_BLK_T_OUT => request.prepare_transfer(readable, memory, sector, context, true),
        VIRTIO_BLK_T_FLUSH => request.action = RequestAction::Submit(DiskOp::Flush),
        VIRTIO_BLK_T_GET_ID => {
            request.action = RequestAction::GetId;
            request.set_data(writable, memory);
        }
        VIRTIO_BLK_T_DISCARD if context.has_feature(VIRTIO_BLK_F_DISCARD) => {
            request.action = parse_range(&mut readable, memory, context, false);
        }
        VIRTIO_BLK_T_WRITE_ZEROES if context.has_feature(VIRTIO_BLK_F_WRITE_ZEROES) => {
            request.action = parse_range(&mut readable, memory, context, true);
        }
        _ => request.action = RequestAction::Complete(RequestStatus::Unsupported),
    }
    Ok(request)
}

impl BlockRequest {
    /// Returns how many bytes the request may transfer. Write zeroes counts in full, because some host file
    /// systems need the zeroes written out.
    pub fn transfer_bytes(&self) -> u64 {
        match self.action {
            RequestAction::Submit(DiskOp::Read { .. } | DiskOp::Write { .. }) => self.length,
            RequestAction::Submit(DiskOp::WriteZeroes { length, .. }) => length,
            RequestAction::Submit(DiskOp::Flush | DiskOp::Discard { .. })
            | RequestAction::GetId
            | RequestAction::Complete(_) => 0,
        }
    }

    /// Stores the data segments, or fails the request if any is outside guest memory.
    fn set_data(&mut self, data: Vec<DataSegment>, memory: &GuestMemory) {
        let in_memory =
            |segment: &DataSegment| GuestMemoryBackend::check_range(memory, segment.address, segment.bytes());
        if !data.iter().all(in_memory) {
            self.action = RequestAction::Complete(RequestStatus::IoError);
            return;
        }
        self.length = data.iter().map(|segment| u64::from(segment.length)).sum();
        self.data = data;
    }

    fn prepare_transfer(
        &mut self,
        data: Vec<DataSegment>,
        memory: &GuestMemory,
        sector: u64,
        context: &RequestContext,
        write: bool,
    ) {
        self.action = RequestAction::Complete(RequestStatus::Ok);
        self.set_data(data, memory);
        if self.action != RequestAction::Complete(RequestStatus::Ok) {
            return;
        }
        self.action = match checked_offset(sector, self.length, context) {
            None => RequestAction::Complete(RequestStatus::IoError),
            Some(_) if write && context.read_only => RequestAction::Complete(RequestStatus::IoError),
            Some(_) if self.length > REQUEST_BYTES_MAX => RequestAction::Complete(RequestStatus::IoError),
            Some(_) if self.length == 0 => RequestAction::Complete(RequestStatus::Ok),
            Some(offset) if write => RequestAction::Submit(DiskOp::Write {
                offset,
                durable: context.durable,
            }),
            Some(offset) => RequestAction::Submit(DiskOp::Read { offset }),
        };
    }
}

struct SplitChain {
    readable: Vec<DataSegment>,
    writable: Vec<DataSegment>,
}

/// Walks the chain once and splits it into readable and writable segments.
fn split_chain(chain: DescriptorChain<&GuestMemory>) -> Result<SplitChain, MalformedRequest> {
    let (mut readable, mut writable) = (Vec::new(), Vec::new());
    let mut terminated = false;
    for (index, descriptor) in chain.enumerate() {
        // Allow two extra descriptors for the header and the status.
        if index == SEGMENTS_MAX + 2 {
            return Err(MalformedRequest::TooLong);
        }
        terminated = !descriptor.has_next();
        let segment = DataSegment {
            address: descriptor.addr(),
            length: descriptor.len(),
        };
        if descriptor.is_write_only() {
            writable.push(segment);
        } else if writable.is_empty() {
            readable.push(segment);
        } else {
            return Err(MalformedRequest::ReadableAfterWritable);
        }
    }
    // The iterator also ends silently on a broken chain.
    if terminated {
        Ok(SplitChain { readable, writable })
    } else {
        Err(MalformedRequest::Unterminated)
    }
}

/// Removes the last writable byte, which holds the status, and returns its address.
fn take_status(
    writable: &mut Vec<DataSegment>,
    memory: &GuestMemory,
) -> Result<GuestAddress, MalformedRequest> {
    while let Some(last) = writable.last_mut() {
        let Some(status_offset) = last.length.checked_sub(1) else {
            writable.pop();
            continue;
        };
        let address = last
            .address
            .0
            .checked_add(u64::from(status_offset))
            .map(GuestAddress);
        let address = address.filter(|address| GuestMemoryBackend::address_in_range(memory, *address));
        last.length = status_offset;
        if status_offset == 0 {
            writable.pop();
        }
        return address.ok_or(MalformedRequest::NoStatus);
    }
    Err(MalformedRequest::NoStatus)
}

/// Removes and returns the first `N` bytes of `segments`. Returns `None` if there are fewer or they are
/// outside guest memory.
fn take_front<const N: usize>(segments: &mut Vec<DataSegment>, memory: &GuestMemory) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    let mut filled = 0;
    while filled < N {
        let segment = segments.first_mut()?;
        let rest = bytes.get_mut(filled..)?;
        let count = rest.len().min(segment.bytes());
        memory.read_slice(rest.get_mut(..count)?, segment.address).ok()?;
        filled += count;
        segment.skip(count)?;
        if segment.length == 0 {
            segments.remove(0);
        }
    }
    Some(bytes)
}

fn parse_header(header: &[u8; HEADER_BYTES]) -> (u32, u64) {
    let [a, b, c, d, _, _, _, _, sector @ ..] = *header;
    (u32::from_le_bytes([a, b, c, d]), u64::from_le_bytes(sector))
}

/// Returns the byte offset of `sector`, or `None` unless the range is sector-aligned and within the disk.
fn checked_offset(sector: u64, length: u64, context: &RequestContext) -> Option<u64> {
    let offset = sector.checked_mul(SECTOR_BYTES)?;
    let end = offset.checked_add(length)?;
    (length.is_multiple_of(SECTOR_BYTES) && end <= context.capacity).then_some(offset)
}

/// Parses the single range of a discard or write zeroes request (5.2.6).
fn parse_range(
    readable: &mut Vec<DataSegment>,
    memory: &GuestMemory,
    context: &RequestContext,
    write_zeroes: bool,
) -> RequestAction {
    let Some(bytes) = take_front::<16>(readable, memory) else {
        return RequestAction::Complete(RequestStatus::IoError);
    };
    // Only one range is allowed (`max_discard_seg`, `max_write_zeroes_seg`).
    if context.read_only || readable.iter().any(|segment| segment.length > 0) {
        return RequestAction::Complete(RequestStatus::IoError);
    }
    let [s0, s1, s2, s3, s4, s5, s6, s7, n0, n1, n2, n3, flags @ ..] = bytes;
    let sector = u64::from_le_bytes([s0, s1, s2, s3, s4, s5, s6, s7]);
    let sectors = u32::from_le_bytes([n0, n1, n2, n3]);
    let flags = u32::from_le_bytes(flags);
    let supported_flags = if write_zeroes {
        VIRTIO_BLK_WRITE_ZEROES_FLAG_UNMAP
    } else {
        0
    };
    if flags & !supported_flags != 0 {
        return RequestAction::Complete(RequestStatus::Unsupported);
    }
    let length = u64::from(sectors) * SECTOR_BYTES;
    let durable = context.durable;
    match checked_offset(sector, length, context) {
        Some(_) if sectors > RANGE_SECTORS_MAX => RequestAction::Complete(RequestStatus::IoError),
        None => RequestAction::Complete(RequestStatus::IoError),
        Some(_) if sectors == 0 => RequestAction::Complete(RequestStatus::Ok),
        Some(offset) if write_zeroes => RequestAction::Submit(DiskOp::WriteZeroes {
            offset,
            length,
            unmap: flags != 0,
            durable,
        }),
        Some(offset) => RequestAction::Submit(DiskOp::Discard {
            offset,
            length,
            durable,
        }),
    }
}
