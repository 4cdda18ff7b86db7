//! Prefers hosts that already have instances, so that empty hosts stay empty.

use super::{Slope, TermName, Weigher};
use crate::state::HostFlags;

pub(super) const WEIGHER: Weigher = Weigher {
    name: TermName::Empties,
    applies: |_| true,
    value: |_, estimate| value(estimate.flags),
    upper_bound: |_, bounds| value(bounds.flags),
    slope: |_, _| Slope::None,
};

fn value(flags: HostFlags) -> f64 {
    if flags.has(HostFlags::OCCUPIED) { 1.0 } else { 0.0 }
}
