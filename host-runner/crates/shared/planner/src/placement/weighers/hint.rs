//! Prefers the host named by the instance's hint.

use super::{Slope, TermName, Weigher};

pub(super) const WEIGHER: Weigher = Weigher {
    name: TermName::Hint,
    applies: |inputs| inputs.request.spec.hint.is_some(),
    value: |inputs, estimate| {
        if inputs.request.spec.hint == Some(estimate.host) {
            1.0
        } else {
            0.0
        }
    },
    upper_bound: |_, _| 0.0,
    slope: |_, _| Slope::None,
};
