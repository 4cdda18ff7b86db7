//! Prefers the instance's current host, to avoid needless migrations.

use super::{Slope, TermName, Weigher};

pub(super) const WEIGHER: Weigher = Weigher {
    name: TermName::Stay,
    applies: |inputs| inputs.current_host.is_some(),
    value: |inputs, estimate| {
        if inputs.current_host == Some(estimate.host) {
            1.0
        } else {
            0.0
        }
    },
    upper_bound: |_, _| 0.0,
    slope: |_, _| Slope::None,
};
