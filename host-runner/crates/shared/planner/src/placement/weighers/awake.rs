//! Prefers hosts that do not have to be woken.

use super::{Slope, TermName, Weigher};
use crate::state::HostFlags;

pub(super) const WEIGHER: Weigher = Weigher {
    name: TermName::Awake,
    applies: |inputs| inputs.request.may_wake,
    value: |_, estimate| value(estimate.flags),
    upper_bound: |_, bounds| value(bounds.flags),
    slope: |_, _| Slope::None,
};

fn value(flags: HostFlags) -> f64 {
    if flags.has(HostFlags::READY) { 1.0 } else { 0.0 }
}
