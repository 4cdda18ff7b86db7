//! Detects whether the system clock is synchronized.

/// The kernel's maximum error estimate grows while the clock is not synchronized, up to this limit.
const ERROR_MAX_US: libc::c_long = 16_000_000;

/// Returns whether nothing has synchronized the clock for a long time. This asks the kernel, which every time
/// daemon updates. Source: adjtimex(2).
#[expect(
    unsafe_code,
    reason = "none of the dependencies has a safe wrapper for adjtimex"
)]
pub(super) fn is_unsynchronized() -> bool {
    // SAFETY: an all-zero `timex` is valid, and with `modes` zero the call changes nothing. The kernel writes
    // only to this struct, which outlives the call.
    unsafe {
        let mut timex: libc::timex = std::mem::zeroed();
        libc::adjtimex(&raw mut timex) >= 0 && timex.maxerror >= ERROR_MAX_US
    }
}
