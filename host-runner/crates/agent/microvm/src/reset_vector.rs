//! A stub at the x86 reset vector, for guests that reboot through firmware. The VM has none.
//!
//! With hardware-reduced ACPI, Linux does not write the reset register. It tries UEFI, then drops to real
//! mode and jumps to the BIOS entry point (`BOOT_EFI`, then `BOOT_BIOS`, in `arch/x86/kernel/reboot.c`).
//! Without this stub it would execute zeroes forever. A kernel panic takes the same path.

use vm_memory::{Bytes as _, GuestAddress, GuestMemoryError};

use crate::devices::power::{RESET_PORT, RESET_VALUE};
use crate::memory::GuestMemory;

/// The reset vector, `F000:FFF0`. The ACPI tables end below it.
pub const ADDRESS: GuestAddress = GuestAddress(0xf_fff0);

/// Writes the stub, which writes the ACPI reset register and halts.
pub fn write_stub(memory: &GuestMemory) -> Result<(), GuestMemoryError> {
    memory.write_slice(&stub_code(), ADDRESS)
}

/// Returns the stub's 16-bit code.
fn stub_code() -> [u8; 9] {
    const MOV_DX: u8 = 0xba;
    const MOV_AL: u8 = 0xb0;
    const OUT_DX_AL: u8 = 0xee;
    const HLT: u8 = 0xf4;
    const JMP_SHORT: u8 = 0xeb;
    /// Relative offset of `hlt` from the end of the jump: -3 bytes.
    const TO_HLT: u8 = 0xfd;
    let [low, high] = RESET_PORT.to_le_bytes();
    [
        MOV_DX,
        low,
        high,
        MOV_AL,
        RESET_VALUE,
        OUT_DX_AL,
        HLT,
        JMP_SHORT,
        TO_HLT,
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stub_writes_reset_register_from_reset_vector() {
        let memory = crate::memory::create(64, crate::memory::MemoryBacking::Private).unwrap();
        write_stub(&memory).unwrap();
        let mut bytes = [0; 16];
        memory.read_slice(&mut bytes, ADDRESS).unwrap();
        // mov dx, 0x602; mov al, 1; out dx, al; hlt; jmp to hlt
        assert_eq!(
            bytes,
            [
                0xba, 0x02, 0x06, 0xb0, 0x01, 0xee, 0xf4, 0xeb, 0xfd, 0, 0, 0, 0, 0, 0, 0
            ]
        );
        assert_eq!(
            ADDRESS.0 + 16,
            1 << 20,
            "the reset vector is 16 bytes below 1 MiB"
        );
    }
}
