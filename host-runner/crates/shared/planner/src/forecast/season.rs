//! Daily and weekly seasonality, estimated by median profiles or by MSTL decomposition.

use augurs::Fit;
use augurs::mstl::{MSTLModel, NaiveTrend};

use super::history::Sampling;
use super::stats::{count_as_f64, mean, median};

const DAY_S: u32 = 86_400;
/// Profiles are smoothed over this many seconds on each side, because a single step averaged over a few days
/// is mostly noise.
const SMOOTHING_RADIUS_S: u32 = 1_800;
/// Minimum number of steps per day for a meaningful daily profile.
const DAY_STEPS_MIN: usize = 8;

/// Lengths of a day and a week in the steps of a series.
#[derive(Debug, Clone, Copy)]
pub(super) struct SeasonPeriods {
    pub(super) day: usize,
    pub(super) week: usize,
    smoothing_radius: usize,
}

impl SeasonPeriods {
    /// Returns `None` if the step does not divide a day, or leaves too few steps in it. Such a series is
    /// forecast without seasonality.
    pub(super) fn from_sampling(sampling: Sampling) -> Option<Self> {
        if !DAY_S.is_multiple_of(sampling.step_s) {
            return None;
        }
        let day = usize::try_from(DAY_S / sampling.step_s)
            .ok()
            .filter(|day| *day >= DAY_STEPS_MIN)?;
        let smoothing_radius = usize::try_from(SMOOTHING_RADIUS_S / sampling.step_s).unwrap_or_default();
        Some(Self {
            day,
            week: day * 7,
            smoothing_radius,
        })
    }
}

impl SeasonPeriods {
    /// Returns the number of steps averaged into one value for decomposition: 30 minutes' worth if that
    /// divides a day, otherwise 1.
    fn block_len(self) -> usize {
        let block = self.smoothing_radius.max(1);
        if self.day.is_multiple_of(block) && self.day / block >= DAY_STEPS_MIN {
            block
        } else {
            1
        }
    }
}

/// The seasonal component of a series: its offset from the level at each time of day or week.
#[derive(Debug, Clone)]
pub(super) struct Season {
    profiles: Vec<Vec<f64>>,
    pub(super) daily: bool,
    pub(super) weekly: bool,
}

impl Season {
    /// Estimates a daily season from the smoothed median at each time of day. Returns `None` for less than a
    /// day of values.
    pub(super) fn daily_profile(
        values: &[f64],
        first_bin: i64,
        season_periods: SeasonPeriods,
    ) -> Option<Self> {
        let profile = median_profile(
            values,
            first_bin,
            season_periods.day,
            season_periods.smoothing_radius,
        )?;
        Some(Self {
            profiles: vec![profile],
            daily: true,
            weekly: false,
        })
    }

    /// Estimates a daily season, then a weekly one from the remainder. Returns `None` for less than a week of
    /// values.
    pub(super) fn weekly_profile(
        values: &[f64],
        first_bin: i64,
        season_periods: SeasonPeriods,
    ) -> Option<Self> {
        let mut season = Self::daily_profile(values, first_bin, season_periods)?;
        let remainder = season.deseasonalize(values, first_bin, 1.0);
        season.profiles.push(median_profile(
            &remainder,
            first_bin,
            season_periods.week,
            season_periods.smoothing_radius,
        )?);
        season.weekly = true;
        Some(season)
    }

    /// Estimates the seasons by MSTL (multiple seasonal-trend decomposition using Loess), which allows them
    /// to change slowly.
    ///
    /// The input is averaged over [`SMOOTHING_RADIUS_S`] first. That cuts the work to a tenth, and the
    /// profiles are smoothed as much anyway. Returns `None` for less than two periods of values, or if the
    /// decomposition fails or yields non-finite values.
    pub(super) fn from_mstl(
        values: &[f64],
        first_bin: i64,
        season_periods: SeasonPeriods,
        weekly: bool,
    ) -> Option<Self> {
        let periods = if weekly {
            vec![season_periods.day, season_periods.week]
        } else {
            vec![season_periods.day]
        };
        if values.len() < periods.iter().max()? * 2 {
            return None;
        }
        let block = season_periods.block_len();
        let (first_block, means) = block_means(values, first_bin, block)?;
        let period_blocks: Vec<usize> = periods.iter().map(|period| period / block).collect();
        let fitted = MSTLModel::new(period_blocks.clone(), NaiveTrend::new())
            .fit(&means)
            .ok()?;
        let mut profiles = Vec::with_capacity(periods.len());
        for ((component, period), period_blocks) in
            fitted.fit().seasonal().iter().zip(periods).zip(period_blocks)
        {
            let last_period_start = component.len().checked_sub(period_blocks)?;
            let last_period: Vec<f64> = component
                .get(last_period_start..)?
                .iter()
                .flat_map(|value| std::iter::repeat_n(f64::from(*value), block))
                .collect();
            let from_block = first_block.saturating_add(i64::try_from(last_period_start).ok()?);
            let from_bin = from_block.saturating_mul(i64::try_from(block).ok()?);
            profiles.push(median_profile(
                &last_period,
                from_bin,
                period,
                season_periods.smoothing_radius,
            )?);
        }
        Some(Self {
            profiles,
            daily: true,
            weekly,
        })
    }

    /// Returns the seasonal offset at step `bin`.
    pub(super) fn offset_at(&self, bin: i64) -> f64 {
        self.profiles
            .iter()
            .filter_map(|profile| profile.get(slot(bin, profile.len())?))
            .sum()
    }

    /// Subtracts `strength` times the season from `values`, which start at step `first_bin`.
    pub(super) fn deseasonalize(&self, values: &[f64], first_bin: i64, strength: f64) -> Vec<f64> {
        (first_bin..)
            .zip(values)
            .map(|(bin, value)| value - strength * self.offset_at(bin))
            .collect()
    }
}

fn slot(bin: i64, period: usize) -> Option<usize> {
    usize::try_from(bin.checked_rem_euclid(i64::try_from(period).ok()?)?).ok()
}

/// Averages `values` in epoch-aligned blocks of `block` steps. Returns the first block's number and the
/// means.
fn block_means(values: &[f64], first_bin: i64, block: usize) -> Option<(i64, Vec<f64>)> {
    let offset = slot(first_bin, block)?;
    let (head, rest) = values.split_at_checked(block - offset)?;
    let means = std::iter::once(head)
        .chain(rest.chunks(block))
        .filter_map(mean)
        .collect();
    Some((first_bin.div_euclid(i64::try_from(block).ok()?), means))
}

/// Returns the median of each slot of the period, centred on zero and smoothed over `smoothing_radius` slots
/// on each side.
fn median_profile(
    values: &[f64],
    first_bin: i64,
    period: usize,
    smoothing_radius: usize,
) -> Option<Vec<f64>> {
    if period == 0 || values.len() < period {
        return None;
    }
    let mut by_slot: Vec<Vec<f64>> = vec![Vec::new(); period];
    for (bin, value) in (first_bin..).zip(values) {
        by_slot.get_mut(slot(bin, period)?)?.push(*value);
    }
    let medians: Vec<f64> = by_slot.iter().filter_map(|slot| median(slot)).collect();
    let center = median(&medians)?;
    let width = (2 * smoothing_radius + 1).min(period);
    // Circular moving average, computed with a running sum.
    let ring = |index: usize| medians.get(index % period).copied().unwrap_or(center);
    let mut sum: f64 = (0..width).map(ring).sum();
    let mut profile = vec![0.0; period];
    for start in 0..period {
        *profile.get_mut((start + width / 2) % period)? = sum / count_as_f64(width) - center;
        sum += ring(start + width) - ring(start);
    }
    profile.iter().all(|value| value.is_finite()).then_some(profile)
}
