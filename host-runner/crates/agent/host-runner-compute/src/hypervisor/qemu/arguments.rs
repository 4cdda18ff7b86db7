//! Builder for QEMU's arguments, shared by the modules that add one family of devices each.

use std::ffi::OsString;

use super::hardware::PinnedHardware;

/// A command line under construction.
pub struct CommandLine<'a> {
    pub arguments: Vec<OsString>,
    pub hardware: &'a PinnedHardware,
}

impl CommandLine<'_> {
    pub fn flag(&mut self, flag: &str) -> &mut Self {
        self.arguments.push(flag.into());
        self
    }

    pub fn option(&mut self, flag: &str, value: impl Into<OsString>) -> &mut Self {
        self.arguments.push(flag.into());
        self.arguments.push(value.into());
        self
    }

    /// Adds a device at its pinned PCI slot.
    pub fn device(&mut self, name: &str, spec: &str) {
        let address = self.hardware.slots.get(name);
        let address = address.map_or(String::new(), |slot| format!(",addr={slot:#x}"));
        self.option("-device", format!("{spec}{address}"));
    }
}
