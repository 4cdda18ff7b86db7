//! Test fixtures: temporary disk images and a mock guest that sends block requests.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex};

use tempfile::{NamedTempFile, TempDir};
use vmm_sys_util::epoll::{ControlOperation, Epoll, EpollEvent, EventSet};

use super::images;
use crate::config::{DiskConfig, DiskFormat, RateLimits};
use crate::devices::virtio::VirtioDevice;
use crate::devices::virtio::block::engine::IoEngine;
use crate::devices::virtio::block::{BackingChainError, BackingFile, Block, OverlayError, SECTOR_BYTES};
use crate::devices::virtio::testing::{GuestBuffer, MockDriver};

pub const OK: u8 = 0;
pub const IO_ERROR: u8 = 1;
pub const UNSUPPORTED: u8 = 2;
/// Initial value of a status byte, which the device never writes.
pub const STATUS_UNSET: u8 = 0xaa;

pub const IN: u32 = 0;
pub const OUT: u32 = 1;
pub const FLUSH: u32 = 4;
pub const GET_ID: u32 = 8;
pub const DISCARD: u32 = 11;
pub const WRITE_ZEROES: u32 = 13;

/// How long a test waits for a disk event before it fails.
const EVENT_TIMEOUT_MS: i32 = 30_000;

/// Creates a raw image in which each sector is filled with its number, counted from 1.
pub fn numbered_image(sectors: u64) -> NamedTempFile {
    let mut file = NamedTempFile::new().unwrap();
    for sector in 0..sectors {
        file.write_all(&sector_data(sector)).unwrap();
    }
    file
}

/// Returns the contents of `sector` in an image from [`numbered_image`].
pub fn sector_data(sector: u64) -> Vec<u8> {
    vec![u8::try_from(sector % 250).unwrap() + 1; usize::try_from(SECTOR_BYTES).unwrap()]
}

pub fn config(file: &NamedTempFile) -> DiskConfig {
    DiskConfig {
        path: file.path().into(),
        ..config_with_id("root")
    }
}

pub fn config_with_id(id: &str) -> DiskConfig {
    DiskConfig {
        id: id.into(),
        path: "/nonexistent".into(),
        format: DiskFormat::Raw,
        read_only: false,
        direct: false,
        limit: RateLimits::default(),
    }
}

pub fn open(config: &DiskConfig) -> Block {
    Block::open(config, 1, || {}).unwrap()
}

/// Opens a disk. If `use_threads` is set, uses the thread pool as if `io_uring` were unavailable.
pub fn open_with(config: &DiskConfig, use_threads: bool) -> Block {
    let mut disk = open(config);
    if use_threads {
        disk.engine = IoEngine::new(Arc::clone(&disk.image), false, "threads".into(), || {}).unwrap();
    }
    disk
}

/// A mock guest with one disk.
pub struct BlockGuest {
    pub disk: Block,
    pub driver: MockDriver,
}

/// Head index and buffer addresses of a queued request.
#[derive(Debug, Clone, Copy)]
pub struct QueuedRequest {
    pub head: u16,
    pub status: u64,
    pub data: u64,
    pub length: u32,
}

impl BlockGuest {
    /// Activates `disk` with all the features that it offers.
    pub fn new(disk: Block) -> Self {
        let features = disk.features();
        Self::with_features(disk, features)
    }

    pub fn with_features(mut disk: Block, features: u64) -> Self {
        let driver = MockDriver::new(&disk.queue_sizes());
        disk.activate(driver.activation(features)).unwrap();
        Self { disk, driver }
    }

    /// Adds `file` as an overlay on the disk.
    pub fn add_overlay(self, file: &File) -> (Self, Result<(), OverlayError>) {
        let Self { disk, driver } = self;
        let disk = Mutex::new(disk);
        let result = Block::add_overlay(&disk, file, [&disk]);
        let disk = disk.into_inner().unwrap();
        (Self { disk, driver }, result)
    }

    /// Replaces the files below the disk's active layer.
    pub fn reopen_backing_chain(self, files: &[BackingFile]) -> (Self, Result<(), BackingChainError>) {
        let Self { disk, driver } = self;
        let disk = Mutex::new(disk);
        let result = Block::reopen_backing_chain(&disk, files);
        let disk = disk.into_inner().unwrap();
        (Self { disk, driver }, result)
    }

    /// Queues a request without notifying the device.
    pub fn queue_request(
        &mut self,
        queue: usize,
        request_type: u32,
        sector: u64,
        readable: &[u8],
        writable: u32,
    ) -> QueuedRequest {
        queue_request(&mut self.driver, queue, request_type, sector, readable, writable)
    }

    pub fn alloc_header(&mut self, request_type: u32, sector: u64) -> u64 {
        alloc_header(&mut self.driver, request_type, sector)
    }

    /// Runs the device's event sources until `count` more chains have been used.
    pub fn wait_for(&mut self, queue: usize, count: usize) -> Vec<(u16, u32)> {
        let mut used = Vec::new();
        loop {
            used.extend(self.driver.take_used(queue));
            if used.len() >= count {
                return used;
            }
            self.poll_once();
        }
    }

    /// Like [`wait_for`](Self::wait_for), but keeps one epoll instance, so that edge-triggered sources behave
    /// as on the device thread.
    pub fn wait_for_edges(&mut self, queue: usize, count: usize) -> Vec<(u16, u32)> {
        let epoll = self.register_sources();
        let mut used = Vec::new();
        loop {
            used.extend(self.driver.take_used(queue));
            if used.len() >= count {
                return used;
            }
            self.dispatch_events(&epoll);
        }
    }

    /// Waits for the device's event sources and dispatches one round of events.
    pub fn poll_once(&mut self) {
        let epoll = self.register_sources();
        self.dispatch_events(&epoll);
    }

    fn register_sources(&self) -> Epoll {
        let epoll = Epoll::new().unwrap();
        for source in self.disk.sources() {
            let edge = if source.edge_triggered {
                EventSet::EDGE_TRIGGERED
            } else {
                EventSet::empty()
            };
            let event = EpollEvent::new(EventSet::IN | edge, source.token.into());
            epoll.ctl(ControlOperation::Add, source.fd, event).unwrap();
        }
        epoll
    }

    fn dispatch_events(&mut self, epoll: &Epoll) {
        let mut events = [EpollEvent::default(); 4];
        let count = loop {
            match epoll.wait(EVENT_TIMEOUT_MS, &mut events) {
                // Interrupted by `io_uring` task work on this thread.
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                result => break result.unwrap(),
            }
        };
        assert!(count > 0, "timed out waiting for a disk event");
        for event in &events[..count] {
            self.disk.source_ready(u32::try_from(event.data()).unwrap());
        }
    }

    /// Runs one request to completion and returns its status, used length and data.
    pub fn run(
        &mut self,
        request_type: u32,
        sector: u64,
        readable: &[u8],
        writable: u32,
    ) -> (u8, u32, Vec<u8>) {
        let request = self.queue_request(0, request_type, sector, readable, writable);
        self.disk.queue_notify(0);
        let used = self.wait_for(0, 1);
        assert_eq!(used.len(), 1);
        assert_eq!(used[0].0, request.head);
        (self.status(request), used[0].1, self.data(request))
    }

    pub fn status(&self, request: QueuedRequest) -> u8 {
        self.driver.read_bytes(request.status, 1)[0]
    }

    pub fn data(&self, request: QueuedRequest) -> Vec<u8> {
        self.driver
            .read_bytes(request.data, usize::try_from(request.length).unwrap())
    }
}

/// Queues a request without notifying the device.
pub fn queue_request(
    driver: &mut MockDriver,
    queue: usize,
    request_type: u32,
    sector: u64,
    readable: &[u8],
    writable: u32,
) -> QueuedRequest {
    let header = alloc_header(driver, request_type, sector);
    let status = driver.alloc_with(&[STATUS_UNSET]);
    let mut buffers = vec![GuestBuffer::readable(header, 16)];
    let mut data = 0;
    if !readable.is_empty() {
        data = driver.alloc_with(readable);
        buffers.push(GuestBuffer::readable(
            data,
            u32::try_from(readable.len()).unwrap(),
        ));
    }
    if writable > 0 {
        data = driver.alloc(writable);
        buffers.push(GuestBuffer::writable(data, writable));
    }
    buffers.push(GuestBuffer::writable(status, 1));
    let head = driver.add_chain(queue, &buffers);
    QueuedRequest {
        head,
        status,
        data,
        length: writable,
    }
}

fn alloc_header(driver: &mut MockDriver, request_type: u32, sector: u64) -> u64 {
    let mut header = request_type.to_le_bytes().to_vec();
    header.extend([0; 4]);
    header.extend(sector.to_le_bytes());
    driver.alloc_with(&header)
}

/// Reads sectors directly from the image file.
pub fn read_file_sectors(file: &NamedTempFile, sector: u64, sectors: u64) -> Vec<u8> {
    let mut bytes = vec![0; usize::try_from(sectors * SECTOR_BYTES).unwrap()];
    file.as_file()
        .read_exact_at(&mut bytes, sector * SECTOR_BYTES)
        .unwrap();
    bytes
}

/// Encodes the range of a discard or write zeroes request.
pub fn encode_range(sector: u64, sectors: u32, flags: u32) -> Vec<u8> {
    let mut range = sector.to_le_bytes().to_vec();
    range.extend(sectors.to_le_bytes());
    range.extend(flags.to_le_bytes());
    range
}

/// A guest whose disk uses one particular backend.
pub struct BackendFixture {
    pub name: &'static str,
    pub guest: BlockGuest,
    pub config: DiskConfig,
    pub dir: TempDir,
}

impl BackendFixture {
    /// Creates an empty overlay called `name` for the disk's current image.
    pub fn create_overlay(&self, name: &str) -> File {
        let path = self.dir.path().join(name);
        let current = self.config.path.file_name().unwrap().to_str().unwrap();
        let format = match self.config.format {
            DiskFormat::Raw => "raw",
            DiskFormat::Qcow2 => "qcow2",
        };
        images::create_overlay(&path, self.guest.disk.capacity_bytes(), current, format);
        File::options().read(true).write(true).open(path).unwrap()
    }

    /// Creates an overlay called `name` and adds it to the disk.
    pub fn with_overlay(mut self, name: &str) -> Self {
        let file = self.create_overlay(name);
        let (guest, result) = self.guest.add_overlay(&file);
        result.unwrap();
        self.guest = guest;
        self.config.path = self.dir.path().join(name);
        self.config.format = DiskFormat::Qcow2;
        self
    }

    /// Closes the disk and opens it in a new guest.
    pub fn reopen(self) -> (&'static str, BlockGuest) {
        let Self {
            name,
            guest,
            config,
            dir,
        } = self;
        drop(guest);
        let guest = BlockGuest::new(open(&config));
        // The open files outlive their directory.
        drop(dir);
        (name, guest)
    }
}

/// Returns one fixture per backend (`io_uring`, thread pool and qcow2), each with a disk filled by
/// [`sector_data`].
pub fn all_backends(sectors: u64) -> Vec<BackendFixture> {
    vec![
        backend_fixture("io_uring", sectors, false, false),
        backend_fixture("threads", sectors, true, false),
        backend_fixture("qcow2", sectors, false, true),
    ]
}

fn backend_fixture(name: &'static str, sectors: u64, use_threads: bool, overlay: bool) -> BackendFixture {
    let dir = TempDir::new().unwrap();
    let raw = dir.path().join("disk");
    let bytes: Vec<u8> = (0..sectors).flat_map(sector_data).collect();
    std::fs::write(&raw, bytes).unwrap();
    let mut config = DiskConfig {
        path: raw,
        ..config_with_id("root")
    };
    if overlay {
        config.path = dir.path().join("disk.qcow2");
        config.format = DiskFormat::Qcow2;
        images::create_overlay(&config.path, sectors * SECTOR_BYTES, "disk", "raw");
    }
    BackendFixture {
        name,
        guest: BlockGuest::new(open_with(&config, use_threads)),
        config,
        dir,
    }
}
