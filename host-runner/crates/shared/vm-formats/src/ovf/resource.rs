//! The values of CIM's `ResourceType`, which says what kind of device an item is.

pub const OTHER: u16 = 1;
pub const CPU: u16 = 3;
pub const MEMORY: u16 = 4;
pub const IDE_CONTROLLER: u16 = 5;
pub const SCSI_CONTROLLER: u16 = 6;
pub const NIC: u16 = 10;
pub const FLOPPY_DRIVE: u16 = 14;
pub const CD_DRIVE: u16 = 15;
pub const DVD_DRIVE: u16 = 16;
pub const DISK: u16 = 17;
pub const OTHER_CONTROLLER: u16 = 20;
pub const SERIAL_PORT: u16 = 21;
pub const USB_CONTROLLER: u16 = 23;
pub const DISPLAY: u16 = 24;
pub const LOGICAL_DISK: u16 = 31;
