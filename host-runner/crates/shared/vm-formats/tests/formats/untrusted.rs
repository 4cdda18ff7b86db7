//! Definitions that are hostile, damaged, or saved in unusual ways.

use api_types::SPEC_BOUNDS;
use proptest::prelude::*;
use proptest::sample::Index;
use vm_formats::{DEFINITION_BYTES_MAX, FormatError, libvirt, vmx};

use crate::support::{FORMATS, LIBVIRT, OVF, PROXMOX, VMX, locations, read_edited};

#[test]
fn encoding_and_line_endings_do_not_matter() {
    for (text, read) in FORMATS {
        let windows = format!("\u{feff}\r\n{}", text.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let expected = read(text.as_bytes(), "vm").unwrap();
        assert_eq!(read(windows.as_bytes(), "vm").unwrap(), expected);
        assert_eq!(read(&utf16, "vm").unwrap(), expected);
    }
}

#[test]
fn legacy_encoding_is_read_only_if_declared() {
    let body = b"memsize = \"64\"\ndisplayName = \"\xb2\xe2\xca\xd4\"\n".as_slice();
    let declared = [b".encoding = \"GBK\"\n".as_slice(), body].concat();
    assert_eq!(vmx::read(&declared, "vm").unwrap().name, "测试");
    assert!(matches!(vmx::read(body, "vm"), Err(FormatError::Encoding(_))));
}

#[test]
fn location_outside_the_source_blocks_the_import_and_is_not_returned() {
    for (fixture, from, to) in [
        (VMX, "wiki.vmdk", "a|0Asecret"),
        (PROXMOX, "104/vm-104-disk-2.qcow2", "../../secret"),
        (PROXMOX, "local:104/", "--help:secret"),
        (LIBVIRT, "/dev/vg0/build", "/dev/../secret"),
        (LIBVIRT, "cache.qcow2", "--secret"),
        (OVF, "web.vmdk.gz", "https://example.org/secret"),
    ] {
        let vm = read_edited(fixture, from, to).unwrap();
        assert!(vm.is_blocked(), "{to}");
        assert!(!format!("{:?}", locations(&vm)).contains("secret"), "{to}");
    }
}

#[test]
fn path_of_another_system_means_the_file_beside_the_definition() {
    for (fixture, file) in [(VMX, "wiki.vmdk"), (OVF, "web.vmdk.gz")] {
        let expected = locations(&read_edited(fixture, file, file).unwrap());
        for folder in ["../other/", "..\\other\\", "C:\\VMs\\", "D:/VMs/"] {
            let vm = read_edited(fixture, file, &format!("{folder}{file}")).unwrap();
            assert_eq!(
                (locations(&vm), vm.is_blocked()),
                (expected.clone(), false),
                "{folder}"
            );
        }
    }
    assert!(vm_formats::is_same_file_name(
        "B%C3%BCro%201.VMDK",
        "bu\u{308}ro 1.vmdk"
    ));
    assert!(!vm_formats::is_same_file_name("disk-1.vmdk", "disk-2.vmdk"));
}

#[test]
fn entities_and_excessive_input_are_refused() {
    let doctype = "<!DOCTYPE domain [<!ENTITY a 'b'>]><domain ";
    assert_eq!(
        read_edited(LIBVIRT, "<domain ", doctype),
        Err(FormatError::Doctype)
    );
    let deep = format!("{}{}", "<a>".repeat(50_000), "</a>".repeat(50_000));
    for xml in [deep, format!("<a>{}</a>", "<b/>".repeat(100_001))] {
        assert!(matches!(
            libvirt::read(xml.as_bytes(), "vm"),
            Err(FormatError::TooMany { .. })
        ));
    }
    assert_eq!(
        vmx::read(&vec![b'\n'; DEFINITION_BYTES_MAX + 1], "vm"),
        Err(FormatError::TooLarge)
    );
}

#[test]
fn file_of_another_format_or_with_a_bad_value_is_refused() {
    for (text, _) in FORMATS {
        let readers = FORMATS
            .into_iter()
            .filter(|(_, read)| read(text.as_bytes(), "vm").is_ok());
        assert_eq!(readers.count(), 1);
    }
    let error = read_edited(PROXMOX, "cores: 2", "cores: two").unwrap_err();
    assert_eq!(
        error.to_string(),
        "cores is \"two\", but must be a whole number; correct it"
    );
}

proptest! {
    #[test]
    fn edited_definition_is_refused_or_within_bounds(
        format in 0..FORMATS.len(),
        edits in prop::collection::vec((any::<Index>(), "0|-1|255|4294967296|18446744073709551615|[ -~]{0,4}|\\PC"), 1..4),
    ) {
        let (text, read) = FORMATS[format];
        let mut words: Vec<String> = text.split_inclusive(|c: char| !c.is_alphanumeric()).map(str::to_owned).collect();
        for (index, replacement) in edits {
            let word = index.get_mut(&mut words);
            *word = format!("{replacement}{}", word.trim_start_matches(char::is_alphanumeric));
        }
        if let Ok(vm) = read(words.concat().as_bytes(), "vm") {
            prop_assert!(SPEC_BOUNDS.vcpus.contains(vm.spec.vcpus));
            prop_assert!(SPEC_BOUNDS.memory_mib.contains(vm.spec.memory_mib.0));
            prop_assert_eq!(vm.disks.len(), vm.spec.disks.len());
            prop_assert!(vm.notes.iter().all(|note| !note.message.contains(char::is_control)));
        }
    }
}
