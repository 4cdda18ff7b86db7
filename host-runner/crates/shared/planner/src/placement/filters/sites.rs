//! Enforces hard affinity and anti-affinity rules on sites.

use super::HostCandidate;
use crate::Refusal;
use crate::inventory::AffinityKind;
use crate::state::ResolvedTarget;

pub(super) fn check(candidate: &HostCandidate<'_>) -> Result<(), Refusal> {
    let host_site = candidate.entry.site;
    let sites = &candidate.request.pool.symbols().sites;
    for affinity in candidate.request.spec.hard_affinities() {
        let ResolvedTarget::Site(site) = affinity.target else {
            continue;
        };
        match (affinity.kind, host_site == Some(site)) {
            (AffinityKind::Together, true) | (AffinityKind::Apart, false) => {}
            (AffinityKind::Together, false) => {
                return Err(Refusal::SiteWrong {
                    wanted: candidate.detail(sites.resolve(site)),
                    has: host_site.map(|host_site| candidate.detail(sites.resolve(host_site))),
                });
            }
            (AffinityKind::Apart, true) => {
                return Err(Refusal::SiteForbidden {
                    site: candidate.detail(sites.resolve(site)),
                });
            }
        }
    }
    Ok(())
}
