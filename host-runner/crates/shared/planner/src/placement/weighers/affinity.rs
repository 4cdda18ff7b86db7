//! Scores a host by the fraction of soft affinity and anti-affinity rules that it satisfies.

use super::{Slope, TermName, Weigher};
use crate::inventory::AffinityKind;
use crate::placement::score_inputs::{LoadBounds, LoadEstimate, Preference, ScoreInputs};
use crate::state::HostFlags;

pub(super) const WEIGHER: Weigher = Weigher {
    name: TermName::Affinity,
    applies: |inputs| !inputs.preferences.is_empty(),
    value,
    upper_bound,
    slope: |_, _| Slope::None,
};

fn value(inputs: &ScoreInputs<'_>, estimate: &LoadEstimate) -> f64 {
    let entry = inputs.request.pool.host(estimate.host);
    satisfied_fraction(&inputs.preferences, |preference| {
        let (kind, is_match) = match *preference {
            Preference::Satisfied => return true,
            Preference::Tag(kind, tag) => (kind, entry.has_tag(tag)),
            Preference::Site(kind, site) => (kind, entry.site == Some(site)),
            Preference::Host(kind, host) => (kind, host == estimate.host),
            Preference::Group(kind, members) => {
                (kind, members.any_on(estimate.host, inputs.request.instance))
            }
        };
        is_match == (kind == AffinityKind::Together)
    })
}

fn upper_bound(inputs: &ScoreInputs<'_>, bounds: &LoadBounds) -> f64 {
    satisfied_fraction(&inputs.preferences, |preference| match *preference {
        Preference::Tag(AffinityKind::Together, tag) => bounds.flags.has(HostFlags::tag(tag)),
        Preference::Site(AffinityKind::Together, site) => bounds.flags.has(HostFlags::site(site)),
        // The matching hosts are preferred hosts, which the search scores separately.
        Preference::Host(AffinityKind::Together, _) | Preference::Group(AffinityKind::Together, _) => false,
        Preference::Satisfied
        | Preference::Tag(..)
        | Preference::Site(..)
        | Preference::Host(..)
        | Preference::Group(..) => true,
    })
}

#[expect(clippy::cast_precision_loss, reason = "an instance has few affinity rules")]
fn satisfied_fraction(preferences: &[Preference<'_>], is_satisfied: impl Fn(&Preference<'_>) -> bool) -> f64 {
    preferences
        .iter()
        .filter(|preference| is_satisfied(preference))
        .count() as f64
        / preferences.len().max(1) as f64
}
