//! CPUID leaf 0xd, which describes the guest's XSAVE area.

use kvm_bindings::kvm_cpuid_entry2;

/// The XSAVE leaf. For N ≥ 2, subleaf N holds the size and offset of state component N.
pub(super) const XSAVE_LEAF: u32 = 0xd;

/// Removes the subleaves of components that are not exposed, and recomputes the size of the XSAVE area.
pub(super) fn normalize(entries: &mut Vec<kvm_cpuid_entry2>) {
    /// Size of the legacy x87/SSE region and the XSAVE header, which are always present.
    const BASE_SIZE: u32 = 512 + 64;
    let is_subleaf =
        |subleaf| move |entry: &&kvm_cpuid_entry2| (entry.function, entry.index) == (XSAVE_LEAF, subleaf);
    let user_components = entries.iter().find(is_subleaf(0)).map_or(0, |entry| entry.eax);
    let supervisor_components = entries.iter().find(is_subleaf(1)).map_or(0, |entry| entry.ecx);
    let has = |components: u32, component: u32| components.checked_shr(component).unwrap_or(0) & 1 == 1;
    entries.retain(|entry| {
        entry.function != XSAVE_LEAF
            || entry.index < 2
            || has(user_components | supervisor_components, entry.index)
    });
    let end = |entry: &kvm_cpuid_entry2| entry.ebx.saturating_add(entry.eax);
    let components = entries.iter().filter(|entry| {
        entry.function == XSAVE_LEAF && entry.index >= 2 && has(user_components, entry.index)
    });
    let size = components.map(end).max().unwrap_or(0).max(BASE_SIZE);
    for entry in entries.iter_mut() {
        if (entry.function, entry.index) == (XSAVE_LEAF, 0) {
            entry.ecx = size;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::cpuid_entry;
    use super::*;

    #[test]
    fn xsave_size_matches_remaining_components() {
        const AVX: u32 = 0b111;
        let mut entries = vec![
            cpuid_entry(XSAVE_LEAF, 0, [AVX, 2696, 2696, 0]),
            cpuid_entry(XSAVE_LEAF, 1, [1, 0, 1 << 11, 0]),
            cpuid_entry(XSAVE_LEAF, 2, [256, 576, 0, 0]),
            cpuid_entry(XSAVE_LEAF, 9, [8, 2688, 0, 0]),
            cpuid_entry(XSAVE_LEAF, 11, [16, 0, 1, 0]),
        ];
        normalize(&mut entries);
        let subleaves: Vec<u32> = entries.iter().map(|entry| entry.index).collect();
        assert_eq!(subleaves, [0, 1, 2, 11]);
        assert_eq!((entries[0].eax, entries[0].ecx), (AVX, 576 + 256));
        entries[0].eax = 0b11;
        entries[1].ecx = 0;
        normalize(&mut entries);
        assert_eq!((entries.len(), entries[0].ecx), (2, 576));
    }
}
