//! Descriptive statistics for forecasting. No function panics on an empty series.

/// Converts a length to the `u32` that reports use, saturating.
pub(super) fn saturating_u32(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}

pub(super) fn count_as_f64(length: usize) -> f64 {
    f64::from(saturating_u32(length))
}

pub(super) fn mean(values: &[f64]) -> Option<f64> {
    (!values.is_empty()).then(|| values.iter().sum::<f64>() / count_as_f64(values.len()))
}

pub(super) fn mean_absolute(values: &[f64]) -> Option<f64> {
    (!values.is_empty())
        .then(|| values.iter().map(|value| value.abs()).sum::<f64>() / count_as_f64(values.len()))
}

/// Returns the standard deviation around `center`, or 0 for an empty series.
pub(super) fn deviation(values: &[f64], center: f64) -> f64 {
    if values.is_empty() {
        return 0.0;
    }
    (values
        .iter()
        .map(|value| (value - center) * (value - center))
        .sum::<f64>()
        / count_as_f64(values.len()))
    .sqrt()
}

pub(super) fn sorted(values: &[f64]) -> Vec<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_unstable_by(f64::total_cmp);
    sorted
}

/// Returns the quantile at `probability` (0..=1) of `sorted`, with linear interpolation.
pub(super) fn quantile(sorted: &[f64], probability: f64) -> Option<f64> {
    let last = sorted.len().checked_sub(1)?;
    let rank = count_as_f64(last) * probability.clamp(0.0, 1.0);
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the rank is between 0 and the length, and rounding down is intended"
    )]
    let below = rank.floor() as usize;
    let low = *sorted.get(below)?;
    let high = *sorted.get((below + 1).min(last))?;
    Some(low + (high - low) * (rank - rank.floor()))
}

pub(super) fn median(values: &[f64]) -> Option<f64> {
    quantile(&sorted(values), 0.5)
}

/// Prefix sums, which give the mean of any range in constant time.
pub(super) struct PrefixSums(Vec<f64>);

impl PrefixSums {
    pub(super) fn new(values: &[f64]) -> Self {
        let mut sum = 0.0;
        let first = std::iter::once(0.0);
        Self(
            first
                .chain(values.iter().map(|value| {
                    sum += value;
                    sum
                }))
                .collect(),
        )
    }

    /// Returns the mean of the values in `from..to`, or 0 if the range is empty or out of bounds.
    pub(super) fn mean(&self, from: usize, to: usize) -> f64 {
        match (self.0.get(from), self.0.get(to)) {
            (Some(before), Some(after)) if from < to => (after - before) / count_as_f64(to - from),
            _ => 0.0,
        }
    }
}

pub(super) fn root_mean_square(values: impl Iterator<Item = f64>) -> f64 {
    let values: Vec<f64> = values.collect();
    deviation(&values, 0.0)
}
