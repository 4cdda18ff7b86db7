//! Prefers stationary hosts to portable ones such as laptops.

use super::{Slope, TermName, Weigher};
use crate::state::HostFlags;

pub(super) const WEIGHER: Weigher = Weigher {
    name: TermName::Stationary,
    // Without portable hosts, the term would be the same everywhere.
    applies: |inputs| inputs.request.pool.has_portable(),
    value: |_, estimate| value(estimate.flags),
    upper_bound: |_, bounds| value(bounds.flags),
    slope: |_, _| Slope::None,
};

fn value(flags: HostFlags) -> f64 {
    if flags.has(HostFlags::STATIONARY) {
        1.0
    } else {
        0.0
    }
}
