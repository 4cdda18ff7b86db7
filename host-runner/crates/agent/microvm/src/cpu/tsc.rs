//! Advances the time-stamp counter (TSC) of a restored VM.
//!
//! Linux prefers an invariant TSC to kvm-clock. KVM resumes a restored TSC from its saved value, so such a
//! guest would lag by the time since the snapshot. This module adds the elapsed time to the saved value, as
//! the VM does for kvm-clock.
//!
//! All of a VM's TSCs advance by the same number of ticks, so that a thread migrating between vCPUs never
//! sees time run backwards. The local APIC timer's deadline is an absolute TSC value and is unchanged; if it
//! has passed, the timer fires immediately.
//!
//! Sources: Intel SDM volume 3, 18.17 (time-stamp counter) and 11.5.4.1 (TSC-deadline mode); AMD64
//! Architecture Programmer's Manual volume 2, 13.2.4; the kernel's `arch/x86/kernel/kvmclock.c` (clock
//! preference) and `Documentation/virt/kvm/api.rst`, 4.55 and 4.56.

use kvm_bindings::kvm_msr_entry;

/// MSR that holds the TSC.
pub(super) const IA32_TSC: u32 = 0x10;
/// MSR that holds the TSC value at which the local APIC timer fires.
const IA32_TSC_DEADLINE: u32 = 0x6e0;

/// Converts nanoseconds to ticks at `khz`, rounding down and saturating.
fn ns_to_ticks(elapsed_ns: u64, khz: u32) -> u64 {
    const NS_PER_MS: u128 = 1_000_000;
    let ticks = u128::from(elapsed_ns) * u128::from(khz) / NS_PER_MS;
    u64::try_from(ticks).unwrap_or(u64::MAX)
}

/// Returns the number of ticks to add to every TSC, given the `counters` saved `elapsed_ns` ago at frequency
/// `khz`.
///
/// Pure. The result is capped so that the highest counter cannot overflow, whatever values the snapshot
/// contains.
pub fn ticks_to_add(elapsed_ns: u64, khz: u32, counters: impl IntoIterator<Item = u64>) -> u64 {
    let highest = counters.into_iter().max().unwrap_or(0);
    ns_to_ticks(elapsed_ns, khz).min(u64::MAX - highest)
}

/// Advances the TSC and orders the MSRs for restore. The TSC comes first because later MSRs may be compared
/// with it. The timer deadline comes last because KVM compares it with the TSC when it is set.
pub(super) fn prepare_for_restore(msrs: &[kvm_msr_entry], advance: u64) -> Vec<kvm_msr_entry> {
    let mut ordered = msrs.to_vec();
    for msr in &mut ordered {
        if msr.index == IA32_TSC {
            msr.data = msr.data.saturating_add(advance);
        }
    }
    // The sort is stable, so the other MSRs keep their order.
    ordered.sort_by_key(|msr| match msr.index {
        IA32_TSC => 0,
        IA32_TSC_DEADLINE => 2,
        _ => 1,
    });
    ordered
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HOUR_NS: u64 = 3_600_000_000_000;

    fn msr(index: u32, data: u64) -> kvm_msr_entry {
        kvm_msr_entry {
            index,
            data,
            ..Default::default()
        }
    }

    #[test]
    fn tsc_advances_by_frequency_times_elapsed_time() {
        assert_eq!(ticks_to_add(HOUR_NS, 2_500_000, [7]), 3600 * 2_500_000_000);
        assert_eq!(ticks_to_add(0, 2_500_000, [7]), 0, "no time has elapsed");
        assert_eq!(ticks_to_add(HOUR_NS, 0, [7]), 0, "the frequency is unknown");
        assert_eq!(ticks_to_add(999_999, 1, [7]), 0, "partial ticks round down");
        assert_eq!(ticks_to_add(1_000_000, 1, []), 1);
    }

    #[test]
    fn tsc_is_restored_first_and_deadline_last() {
        let saved = [
            msr(IA32_TSC_DEADLINE, 900),
            msr(0x174, 1),
            msr(IA32_TSC, 500),
            msr(0x175, 2),
        ];
        let ordered = prepare_for_restore(&saved, 1000);
        let expected = [
            msr(IA32_TSC, 1500),
            msr(0x174, 1),
            msr(0x175, 2),
            msr(IA32_TSC_DEADLINE, 900),
        ];
        assert_eq!(ordered, expected);
    }

    proptest! {
        #[test]
        fn counters_advance_equally_without_overflow(
            elapsed_ns: u64, khz: u32, counters in proptest::collection::vec(any::<u64>(), 1..8)
        ) {
            let ticks = ticks_to_add(elapsed_ns, khz, counters.iter().copied());
            for counter in &counters {
                prop_assert!(counter.checked_add(ticks).is_some());
            }
            let registers: Vec<_> = counters.iter().map(|counter| msr(IA32_TSC, *counter)).collect();
            for (advanced, saved) in prepare_for_restore(&registers, ticks).iter().zip(&counters) {
                prop_assert_eq!(advanced.data - saved, ticks, "every counter must advance equally");
            }
        }

        #[test]
        fn advance_is_monotonic_in_elapsed_time(a: u64, b: u64, khz: u32, counter: u64) {
            let (less, more) = (a.min(b), a.max(b));
            prop_assert!(ticks_to_add(less, khz, [counter]) <= ticks_to_add(more, khz, [counter]));
        }

        #[test]
        fn ticks_convert_back_to_elapsed_time(elapsed_ns in 0..100 * 365 * 24 * HOUR_NS, khz in 1_000_000_u32..6_000_000) {
            // A century at 6 GHz overflows the counter. Results that fit are exact.
            let ticks = u128::from(ticks_to_add(elapsed_ns, khz, [0]));
            prop_assume!(ticks < u128::from(u64::MAX));
            let round_trip_ns = ticks * 1_000_000 / u128::from(khz);
            prop_assert!(u128::from(elapsed_ns) - round_trip_ns <= 1);
        }
    }
}
