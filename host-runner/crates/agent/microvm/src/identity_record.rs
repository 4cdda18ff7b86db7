//! The identity record and the VM generation ID in guest memory. See
//! [`identity_handshake`](crate::identity_handshake) for the protocol.

use std::io;

use rand::TryRng as _;
use rand::rngs::SysRng;
use vm_memory::{Bytes as _, GuestAddress};

use crate::memory::GuestMemory;

/// Address of the identity record. It is in the option ROM area, which Linux lets root read through
/// `/dev/mem`.
const IDENTITY_RECORD_ADDRESS: GuestAddress = GuestAddress(0xd_0000);
/// Address of the VM generation ID, which has its own page.
pub const VMGENID_ADDRESS: u32 = 0xd_1000;

/// Errors from sending a guest its identity.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The system RNG failed.
    #[error("cannot generate a random seed for the guest")]
    Random(#[source] io::Error),
    /// Writing to guest memory failed.
    #[error("cannot write the guest's identity to its memory")]
    Write(#[from] vm_memory::GuestMemoryError),
}

/// Writes the identity record, with a 256-bit random seed, and a new VM generation ID.
pub fn write_identity(memory: &GuestMemory, name: &str) -> Result<(), IdentityError> {
    let random_u128 = || {
        let mut bytes = [0; 16];
        let result = SysRng.try_fill_bytes(&mut bytes);
        result.map_err(|err| IdentityError::Random(io::Error::other(err)))?;
        Ok::<_, IdentityError>(u128::from_ne_bytes(bytes))
    };
    let record = format!("millpond {name} {:032x}{:032x}\n", random_u128()?, random_u128()?);
    memory.write_slice(record.as_bytes(), IDENTITY_RECORD_ADDRESS)?;
    memory.write_slice(
        &random_u128()?.to_ne_bytes(),
        GuestAddress(VMGENID_ADDRESS.into()),
    )?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::{self, MemoryBacking};

    #[test]
    fn each_guest_gets_unique_seed_and_generation_id() {
        let generate = || {
            let memory = memory::create(64, MemoryBacking::Private).unwrap();
            write_identity(&memory, "web-1").unwrap();
            let (mut record, mut id) = ([0; 256], [0; 16]);
            memory.read_slice(&mut record, IDENTITY_RECORD_ADDRESS).unwrap();
            memory
                .read_slice(&mut id, GuestAddress(VMGENID_ADDRESS.into()))
                .unwrap();
            let record = String::from_utf8(record.to_vec()).unwrap();
            let seed = record.trim_end_matches('\0').strip_prefix("millpond web-1 ");
            (seed.unwrap().strip_suffix('\n').unwrap().to_owned(), id)
        };
        let (first, second) = (generate(), generate());
        assert_eq!(first.0.len(), 64);
        assert!(first.0 != second.0 && first.1 != second.1);
    }
}
