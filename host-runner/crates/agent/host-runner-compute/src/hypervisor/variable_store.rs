//! Reads and edits the UEFI variable store (NVRAM) of OVMF. No I/O.
//!
//! The guest writes the store, so every length in it is untrusted.
//!
//! Source: EDK II, `MdePkg/Include/Pi/PiFirmwareVolume.h` and `MdeModulePkg/Include/Guid/VariableFormat.h`.

use std::ops::Range;

use uuid::{Uuid, uuid};

const VOLUME_GUID: Uuid = uuid!("fff12b8d-7696-4c8b-a985-2747075b4f50");
const AUTHENTICATED_STORE_GUID: Uuid = uuid!("aaf32c78-947b-439a-a180-2e144ec37792");
const GLOBAL_GUID: Uuid = uuid!("8be4df61-93ca-11d2-aa0d-00e098032b8c");
/// Owner of shim's variables, such as the machine owner keys.
const SHIM_GUID: Uuid = uuid!("605dab50-e046-4300-abb6-3dd810dd8b23");
/// Owner of `SecureBootEnable`, the switch in the firmware's setup menu.
const SECURE_BOOT_SWITCH_GUID: Uuid = uuid!("f0a30bc7-af08-4556-99c4-001009c93a44");
const SECURE_BOOT_SWITCH: &str = "SecureBootEnable";

/// Owner of `db`.
const IMAGE_SECURITY_GUID: Uuid = uuid!("d719b2cb-3d3a-4596-a3bc-dad00e67656f");
/// Type of a signature list with X.509 certificates.
const X509_GUID: Uuid = uuid!("a5c059a1-94e4-4aa7-87b5-ab155c2bf072");
/// Microsoft's updates of a database name this owner, by which the firmware recognizes an entry that it already has.
const MICROSOFT_GUID: Uuid = uuid!("77fa9abd-0359-4d32-bd60-28f4e78f784b");
const SIGNATURE_LIST_HEADER_BYTES: u32 = 28;

/// The largest store of OVMF has half this size.
const VOLUME_BYTES_MAX: usize = 1 << 20;
const STORE_HEADER_BYTES: usize = 28;
const VARIABLE_HEADER_BYTES: usize = 60;
const VARIABLE_MAGIC: [u8; 2] = [0xaa, 0x55];
const STATE_VALID: u8 = 0x3f;
/// State of a variable that is being replaced. It is valid unless its replacement is complete.
const STATE_BEING_REPLACED: u8 = 0x3e;
/// Non-volatile, and accessible only until the operating system starts.
const BOOT_SERVICE_ATTRIBUTES: u8 = 0x03;
/// Value of erased flash memory.
const ERASED: u8 = 0xff;

/// A list of certificates for Secure Boot.
#[derive(Debug, Clone, Copy)]
pub enum SignatureDatabase {
    /// The signers of boot loaders.
    Allowed,
    /// The signers of updates to that list.
    KeyExchange,
}

impl SignatureDatabase {
    /// Returns the name of its variable.
    pub fn name(self) -> &'static str {
        match self {
            Self::Allowed => "db",
            Self::KeyExchange => "KEK",
        }
    }

    fn owner(self) -> Uuid {
        match self {
            Self::Allowed => IMAGE_SECURITY_GUID,
            Self::KeyExchange => GLOBAL_GUID,
        }
    }
}

/// A parsed variable store.
#[derive(Debug, Clone)]
pub struct VariableStore<'a> {
    /// The firmware volume, without any padding after it.
    volume: &'a [u8],
    /// The part of the volume that holds variables.
    area: Range<usize>,
    variables: Vec<Variable>,
}

#[derive(Debug, Clone)]
struct Variable {
    header: [u8; VARIABLE_HEADER_BYTES],
    /// In UTF-16, with the terminator.
    name: Vec<u8>,
    data: Vec<u8>,
}

fn encode_name(name: &str) -> Vec<u8> {
    name.encode_utf16()
        .chain([0])
        .flat_map(u16::to_le_bytes)
        .collect()
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

fn length_field(bytes: &[u8], offset: usize) -> Option<usize> {
    usize::try_from(u32::from_le_bytes(field(bytes, offset)?)).ok()
}

impl Variable {
    fn new(owner: Uuid, name: &str, value: u8) -> Self {
        let name = encode_name(name);
        let mut header = [0; VARIABLE_HEADER_BYTES];
        header[..2].copy_from_slice(&VARIABLE_MAGIC);
        header[4] = BOOT_SERVICE_ATTRIBUTES;
        header[36..40].copy_from_slice(&u32::try_from(name.len()).unwrap_or(0).to_le_bytes());
        header[40] = 1;
        header[44..].copy_from_slice(&owner.to_bytes_le());
        Self {
            header,
            name,
            data: vec![value],
        }
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let (header, rest) = bytes.split_first_chunk::<VARIABLE_HEADER_BYTES>()?;
        let (name, rest) = rest.split_at_checked(length_field(header, 36)?)?;
        let data = rest.get(..length_field(header, 40)?)?;
        header.starts_with(&VARIABLE_MAGIC).then(|| Self {
            header: *header,
            name: name.to_vec(),
            data: data.to_vec(),
        })
    }

    /// Appends the variable as a store holds it.
    fn write(&self, area: &mut Vec<u8>) {
        let mut header = self.header;
        header[2] = STATE_VALID;
        area.extend(header.iter().chain(&self.name).chain(&self.data));
        area.resize(area.len().next_multiple_of(4), ERASED);
    }

    fn stored_len(&self) -> usize {
        (VARIABLE_HEADER_BYTES + self.name.len() + self.data.len()).next_multiple_of(4)
    }

    fn owner(&self) -> Uuid {
        Uuid::from_bytes_le(field(&self.header, 44).unwrap_or_default())
    }

    /// Returns whether the variable says what to boot: `BootOrder`, `Boot0001` and so on, or shim's settings.
    fn is_boot_setting(&self) -> bool {
        self.owner() == SHIM_GUID || (self.owner() == GLOBAL_GUID && self.name.starts_with(b"B\0o\0o\0t\0"))
    }
}

impl<'a> VariableStore<'a> {
    /// Parses a store that may be followed by padding. Returns `None` if `bytes` is something else.
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let volume = bytes.get(..length_field(bytes, 32).filter(|length| *length <= VOLUME_BYTES_MAX)?)?;
        let start = usize::from(u16::from_le_bytes(field(volume, 48)?));
        let is_store = field(volume, 16) == Some(VOLUME_GUID.to_bytes_le())
            && field(volume, start) == Some(AUTHENTICATED_STORE_GUID.to_bytes_le());
        let area = start + STORE_HEADER_BYTES..start.checked_add(length_field(volume, start + 16)?)?;
        let mut rest = volume.get(area.clone()).filter(|_| is_store)?;
        let mut store = Self {
            volume,
            area,
            variables: Vec::new(),
        };
        while let Some(variable) = Variable::parse(rest) {
            rest = rest.get(variable.stored_len()..).unwrap_or_default();
            // A replacement always follows the variable that it replaces.
            if matches!(variable.header[2], STATE_VALID | STATE_BEING_REPLACED) {
                store.set(variable);
            }
        }
        Some(store)
    }

    /// Returns the store as it was parsed, without padding.
    pub fn unpadded(&self) -> &'a [u8] {
        self.volume
    }

    fn get(&self, owner: Uuid, name: &str) -> Option<&[u8]> {
        let name = encode_name(name);
        let mut variables = self.variables.iter();
        let found = variables.find(|variable| variable.name == name && variable.owner() == owner)?;
        Some(&found.data)
    }

    fn set(&mut self, variable: Variable) {
        (self.variables).retain(|other| other.name != variable.name || other.owner() != variable.owner());
        self.variables.push(variable);
    }

    /// Returns whether Secure Boot keys are enrolled.
    pub fn has_platform_key(&self) -> bool {
        self.get(GLOBAL_GUID, "PK").is_some()
    }

    /// Returns whether the firmware rejects unsigned boot loaders.
    pub fn enforces_secure_boot(&self) -> bool {
        self.has_platform_key() && self.get(SECURE_BOOT_SWITCH_GUID, SECURE_BOOT_SWITCH) != Some(&[0])
    }

    /// Turns Secure Boot on or off, as the firmware's setup menu does. The enrolled keys stay.
    pub fn set_secure_boot(&mut self, is_enabled: bool) {
        let value = u8::from(is_enabled);
        self.set(Variable::new(SECURE_BOOT_SWITCH_GUID, SECURE_BOOT_SWITCH, value));
    }

    /// Appends a certificate to an existing database that lacks it, and returns whether it did. Source: UEFI 2.10,
    /// section 32.4.1, `EFI_SIGNATURE_LIST`.
    pub fn add_certificate(&mut self, database: SignatureDatabase, der: &[u8]) -> bool {
        let name = encode_name(database.name());
        let lacks_it = |variable: &&mut Variable| {
            let has_it = variable.data.windows(der.len().max(1)).any(|bytes| bytes == der);
            variable.name == name && variable.owner() == database.owner() && !has_it
        };
        let (Some(variable), Ok(length)) =
            (self.variables.iter_mut().find(lacks_it), u16::try_from(der.len()))
        else {
            return false;
        };
        let signature_bytes = 16 + u32::from(length);
        let sizes = [SIGNATURE_LIST_HEADER_BYTES + signature_bytes, 0, signature_bytes];
        variable.data.extend(X509_GUID.to_bytes_le());
        variable.data.extend(sizes.into_iter().flat_map(u32::to_le_bytes));
        variable
            .data
            .extend(MICROSOFT_GUID.to_bytes_le().iter().chain(der));
        let data_bytes = u32::try_from(variable.data.len()).unwrap_or(u32::MAX);
        variable.header[40..44].copy_from_slice(&data_bytes.to_le_bytes());
        true
    }

    /// Copies the boot entries of `other`, without which an installed system may not boot.
    pub fn copy_boot_settings(&mut self, other: &VariableStore<'_>) {
        for variable in other
            .variables
            .iter()
            .filter(|variable| variable.is_boot_setting())
        {
            self.set(variable.clone());
        }
    }

    /// Serializes the boot entries alone. Keys and the operating system's own variables stay with their guest.
    pub fn export_boot_settings(&self) -> Vec<u8> {
        let mut exported = Vec::new();
        for variable in &self.variables {
            if variable.is_boot_setting() {
                variable.write(&mut exported);
            }
        }
        exported
    }

    /// Adds what [`export_boot_settings`](Self::export_boot_settings) has returned, and ignores any other variable.
    pub fn import_boot_settings(&mut self, mut exported: &[u8]) {
        while let Some(variable) = Variable::parse(exported) {
            exported = exported.get(variable.stored_len()..).unwrap_or_default();
            if variable.is_boot_setting() {
                self.set(variable);
            }
        }
    }

    /// Serializes the store. Returns `None` if the variables do not fit.
    pub fn to_bytes(&self) -> Option<Vec<u8>> {
        let mut area = Vec::with_capacity(self.area.len());
        for variable in &self.variables {
            variable.write(&mut area);
        }
        if area.len() > self.area.len() {
            return None;
        }
        area.resize(self.area.len(), ERASED);
        let mut volume = self.volume.to_vec();
        volume.get_mut(self.area.clone())?.copy_from_slice(&area);
        Some(volume)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Builds a store of `size` bytes with one-byte global variables of these names.
    pub(in crate::hypervisor) fn store_with(size: u32, names: &[&str]) -> Vec<u8> {
        let mut bytes = vec![ERASED; size as usize];
        bytes[16..32].copy_from_slice(&VOLUME_GUID.to_bytes_le());
        bytes[32..40].copy_from_slice(&u64::from(size).to_le_bytes());
        bytes[48..50].copy_from_slice(&72_u16.to_le_bytes());
        bytes[72..88].copy_from_slice(&AUTHENTICATED_STORE_GUID.to_bytes_le());
        bytes[88..92].copy_from_slice(&(size / 2).to_le_bytes());
        let mut store = VariableStore::parse(&bytes).unwrap();
        for name in names {
            store.set(Variable::new(GLOBAL_GUID, name, 7));
        }
        store.to_bytes().unwrap()
    }

    pub(in crate::hypervisor) fn has_variable(bytes: &[u8], name: &str) -> bool {
        let store = VariableStore::parse(bytes).unwrap();
        store.get(GLOBAL_GUID, name).is_some()
    }

    #[test]
    fn secure_boot_needs_a_platform_key_and_the_switch() {
        let enforces = |bytes: &[u8]| VariableStore::parse(bytes).unwrap().enforces_secure_boot();
        let enrolled = store_with(2048, &["PK"]);
        assert!(enforces(&enrolled) && !enforces(&store_with(2048, &["BootOrder"])));
        let mut store = VariableStore::parse(&enrolled).unwrap();
        store.set_secure_boot(false);
        let disabled = store.to_bytes().unwrap();
        assert!(!enforces(&disabled) && has_variable(&disabled, "PK"));
    }

    #[test]
    fn deleted_variable_is_ignored_and_interrupted_update_is_not() {
        let mut bytes = store_with(2048, &["PK"]);
        bytes[102] = STATE_BEING_REPLACED;
        assert!(has_variable(&bytes, "PK"));
        bytes[102] = 0x3c;
        assert!(!has_variable(&bytes, "PK"));
    }

    #[test]
    fn only_boot_settings_are_exported_and_imported() {
        let (source, blank) = (
            store_with(2048, &["PK", "Boot0001", "BootOrder"]),
            store_with(4096, &[]),
        );
        let mut exported = VariableStore::parse(&source).unwrap().export_boot_settings();
        assert!(!exported.windows(3).any(|bytes| bytes == b"P\0K"));
        Variable::new(GLOBAL_GUID, "KEK", 7).write(&mut exported);

        let mut store = VariableStore::parse(&blank).unwrap();
        store.import_boot_settings(&exported);
        let imported = store.to_bytes().unwrap();
        let kept = ["Boot0001", "BootOrder", "PK", "KEK"].map(|name| has_variable(&imported, name));
        assert_eq!(kept, [true, true, false, false]);
    }

    #[test]
    fn variables_that_do_not_fit_are_refused() {
        let (small, large) = (store_with(256, &[]), store_with(2048, &["Boot0001", "Boot0002"]));
        let mut store = VariableStore::parse(&small).unwrap();
        store.copy_boot_settings(&VariableStore::parse(&large).unwrap());
        assert_eq!(store.to_bytes(), None);
    }

    proptest! {
        #[test]
        fn damaged_store_never_panics(offset in 0..256_usize, value: u8, length in 0..600_usize) {
            let mut bytes = store_with(512, &["PK", "BootOrder"]);
            bytes[offset] = value;
            bytes.resize(length, 0);
            let _ = VariableStore::parse(&bytes).map(|store| store.to_bytes());
        }
    }
}
