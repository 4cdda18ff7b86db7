//! Pairwise swaps, which can lower the imbalance when no single migration does.

use super::LocalSearch;
use super::load_table::{Footprint, Gradient, HostLoadRow};
use crate::inventory::HostState;
use crate::state::{HostIndex, InstanceIndex};

/// Number of hosts examined, furthest from the mean load first.
const OUTLIER_HOSTS_MAX: usize = 48;

/// Number of partner hosts compared with each examined host.
const PARTNER_HOSTS_MAX: usize = 24;

/// Number of beneficial swaps checked for feasibility per host, best first.
const SWAP_TRIES_MAX: usize = 16;

#[derive(Debug, Clone, Copy)]
struct Swap {
    gain: f64,
    first: InstanceIndex,
    second: InstanceIndex,
}

impl LocalSearch<'_> {
    /// Makes one pass over the hosts furthest from the mean, with at most one swap for each. Returns whether
    /// any swap was applied.
    pub(super) fn swap_pass(&mut self) -> bool {
        let mut any_swapped = false;
        let gradient = Gradient::new(self.loads.imbalance());
        let mut outliers: Vec<(f64, HostIndex)> = self
            .loads
            .iter()
            .map(|row| (gradient.distance_from_mean(&row.load), row.host))
            .collect();
        outliers.sort_by(|a, b| b.0.total_cmp(&a.0).then(a.1.cmp(&b.1)));
        outliers.truncate(OUTLIER_HOSTS_MAX);
        for (_, host) in outliers {
            if self.is_done() || self.migrations_left < 2 {
                break;
            }
            if let Some(swap) = self.best_swap(host) {
                self.apply_swap(&swap);
                any_swapped = true;
            }
        }
        any_swapped
    }

    fn best_swap(&mut self, host: HostIndex) -> Option<Swap> {
        let mut swaps = self.beneficial_swaps(host);
        swaps.sort_by(|a, b| {
            b.gain
                .total_cmp(&a.gain)
                .then((a.first, a.second).cmp(&(b.first, b.second)))
        });
        swaps
            .into_iter()
            .take(SWAP_TRIES_MAX)
            .find(|swap| self.can_swap(swap) && self.swap_preserves_recovery(swap))
    }

    fn beneficial_swaps(&self, host: HostIndex) -> Vec<Swap> {
        let Some(row) = self.loads.row(host) else {
            return Vec::new();
        };
        let own_instances = self.footprints_on(host);
        let mut swaps = Vec::new();
        for partner in self.partners(row) {
            let partner_instances = self.footprints_on(partner.host);
            for (first, first_footprint) in &own_instances {
                for (second, second_footprint) in &partner_instances {
                    let difference = first_footprint.minus(second_footprint);
                    let Some(gain) = self.loads.transfer_gain(&[(&difference, row.host, partner.host)])
                    else {
                        continue;
                    };
                    if gain > self.gain_threshold(*first) + self.gain_threshold(*second) {
                        swaps.push(Swap {
                            gain,
                            first: *first,
                            second: *second,
                        });
                    }
                }
            }
        }
        swaps
    }

    fn footprints_on(&self, host: HostIndex) -> Vec<(InstanceIndex, Footprint)> {
        self.migratable_on(host)
            .into_iter()
            .map(|instance| (instance, self.loads.footprint(&self.pool, instance)))
            .collect()
    }

    /// Returns the hosts whose loads deviate most from the mean in the opposite direction.
    fn partners(&self, own: &HostLoadRow) -> Vec<&HostLoadRow> {
        let mean = self.loads.imbalance().mean().dimensions();
        let mut partners: Vec<(f64, &HostLoadRow)> = self
            .loads
            .iter()
            .filter(|row| row.host != own.host)
            .map(|row| {
                let loads = own.load.iter().zip(row.load).zip(mean);
                let correlation: f64 = loads
                    .map(|((own, partner), mean)| (own - mean) * (partner - mean))
                    .sum();
                (correlation, row)
            })
            .collect();
        partners.sort_by(|a, b| a.0.total_cmp(&b.0).then(a.1.host.cmp(&b.1.host)));
        partners.truncate(PARTNER_HOSTS_MAX);
        partners.into_iter().map(|(_, row)| row).collect()
    }

    /// Returns whether each instance fits on the other's host and the swap can be scheduled. Either one
    /// instance migrates first and briefly shares a host with the other, or it detours through a third host
    /// at the cost of an extra migration.
    fn can_swap(&mut self, swap: &Swap) -> bool {
        let Swap { gain, first, second } = *swap;
        let (Some(first_host), Some(second_host)) = (
            self.pool.instance(first).machine,
            self.pool.instance(second).machine,
        ) else {
            return false;
        };
        let is_direct = self.rules.fits(&self.pool, first, second_host)
            || self.rules.fits(&self.pool, second, first_host);
        let required = self.gain_threshold(first) + self.gain_threshold(second);
        let is_worth_detour = gain > 1.5 * required;
        let is_schedulable =
            is_direct || (is_worth_detour && self.has_temporary_host(first, first_host, second_host));
        is_schedulable
            && self.fit_together(&[(first, second_host), (second, first_host)], &|search,
                                                                                  (
                instance,
                to,
            )| {
                search.rules.fits(&search.pool, instance, to)
            })
    }

    fn swap_preserves_recovery(&mut self, swap: &Swap) -> bool {
        let host_of = |instance| self.pool.instance(instance).machine;
        let (Some(first_host), Some(second_host)) = (host_of(swap.first), host_of(swap.second)) else {
            return false;
        };
        self.preserves_recovery(&[(swap.first, second_host), (swap.second, first_host)])
    }

    /// Returns whether all instances fit on their destinations once they have all left their sources.
    pub(super) fn fit_together(
        &mut self,
        migrations: &[(InstanceIndex, HostIndex)],
        fits: &dyn Fn(&Self, (InstanceIndex, HostIndex)) -> bool,
    ) -> bool {
        let saved: Vec<_> = migrations
            .iter()
            .map(|(instance, _)| (*instance, self.pool.save_placement(*instance)))
            .collect();
        for (instance, _) in migrations {
            self.pool.unassign(*instance);
        }
        let all_fit = migrations.iter().all(|(instance, to)| {
            let fits = fits(self, (*instance, *to));
            if fits {
                self.pool.assign(*instance, *to);
            }
            fits
        });
        for (instance, placement) in saved {
            self.pool.restore_placement(instance, placement);
        }
        all_fit
    }

    fn has_temporary_host(
        &self,
        instance: InstanceIndex,
        first_host: HostIndex,
        second_host: HostIndex,
    ) -> bool {
        self.pool.hosts().any(|(host, entry)| {
            entry.state == HostState::Ready
                && host != first_host
                && host != second_host
                && self.rules.fits(&self.pool, instance, host)
        })
    }

    fn apply_swap(&mut self, swap: &Swap) {
        let hosts = (
            self.pool.instance(swap.first).machine,
            self.pool.instance(swap.second).machine,
        );
        if let (Some(first_host), Some(second_host)) = hosts {
            self.assign(swap.first, second_host);
            self.assign(swap.second, first_host);
        }
    }
}
