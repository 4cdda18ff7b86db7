//! The specs that the readers of other hypervisors' definitions propose must pass the agent's validation.

use api::CreateInstance;
use host_runner_base::state::validation::check_create;
use proptest::prelude::*;
use proptest::sample::Index;
use vm_formats::{ForeignVm, libvirt, ovf, proxmox, vmx};

const DEFINITIONS: [&str; 4] = [
    include_str!("../../crates/shared/vm-formats/tests/formats/fixtures/mail.conf"),
    include_str!("../../crates/shared/vm-formats/tests/formats/fixtures/wiki.vmx"),
    include_str!("../../crates/shared/vm-formats/tests/formats/fixtures/build.xml"),
    include_str!("../../crates/shared/vm-formats/tests/formats/fixtures/shop.ovf"),
];

/// Boundary numbers, and words that select other hardware.
const REPLACEMENTS: &str = "0|1|3|31|65|4095|4294967296|ide|sata|lsi|pc|efi|nat|cdrom|";

fn read(bytes: &[u8]) -> Vec<ForeignVm> {
    let single = [proxmox::read, vmx::read, libvirt::read]
        .into_iter()
        .filter_map(|read| read(bytes, "vm").ok());
    single.chain(ovf::read(bytes, "vm").unwrap_or_default()).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn proposed_spec_is_valid_unless_a_note_blocks_it(
        format in 0..DEFINITIONS.len(),
        edits in prop::collection::vec((any::<Index>(), REPLACEMENTS), 0..3),
    ) {
        let is_separator = |c: char| !c.is_alphanumeric();
        let mut words: Vec<String> = DEFINITIONS[format].split_inclusive(is_separator).map(str::to_owned).collect();
        for (index, replacement) in &edits {
            let word = index.get_mut(&mut words);
            *word = format!("{replacement}{}", word.trim_start_matches(char::is_alphanumeric));
        }
        let vms = read(words.concat().as_bytes());
        prop_assert!(!edits.is_empty() || !vms.is_empty());
        for mut vm in vms.into_iter().filter(|vm| !vm.is_blocked()) {
            for index in 0..vm.disks.len() {
                vm.set_disk_size(index, vm.disks[index].size_bytes.unwrap_or(1));
            }
            prop_assert_eq!(check_create(&CreateInstance { generation: 1, spec: vm.spec, start: false }), Ok(()));
        }
    }
}
