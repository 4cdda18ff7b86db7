//! Tests for load histories, forecast model selection and predicted loads.

#![expect(clippy::expect_used, reason = "test helpers panic on an invalid fixture")]

use std::f64::consts::TAU;

use planner::forecast::{
    AGE_S_MAX, BACKWARD_RUN_MAX, Effort, Forecast, HORIZON_STEPS_MAX, History, HistoryError, LEVEL_DEFAULT,
    Method, Note, SampleRefused, Sampling, effort_for, forecast, predict_load, predict_load_with,
    predict_loads,
};
use proptest::prelude::*;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

const STEP_S: i64 = 300;
const DAY: usize = 288;
const EFFORTS: [Effort; 3] = [Effort::Quick, Effort::Blended, Effort::Full];

fn history(values: impl IntoIterator<Item = f64>) -> History {
    let samples = (0..).map(|step| step * STEP_S).zip(values);
    History::from_samples(Sampling::default(), 1.0, samples).expect("the sampling is valid")
}

/// Returns seeded uniform noise of the given width, centred on zero.
fn noise(seed: u64, width: f64) -> impl FnMut() -> f64 {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    move || (rng.random::<f64>() - 0.5) * width
}

fn phase(step: usize, period: usize) -> f64 {
    f64::from(u32::try_from(step % period).expect("fits in u32"))
        / f64::from(u32::try_from(period).expect("fits in u32"))
}

fn approx_eq(a: f64, b: f64, tolerance: f64) -> bool {
    (a - b).abs() <= tolerance
}

mod sampling {
    use super::*;

    #[test]
    fn samples_in_one_step_are_averaged() {
        let mut history = history([]);
        for (time_s, value) in [(0, 0.2), (100, 0.4), (299, 0.6), (300, 0.8)] {
            history.push(time_s, value).expect("the sample is in order");
        }
        assert!(approx_eq(history.values()[0], 0.4, 1e-12));
        assert!(approx_eq(history.values()[1], 0.8, 1e-12));
        assert_eq!(history.values().len(), 2);
    }

    #[test]
    fn short_gap_is_interpolated() {
        let mut history = history([0.2]);
        history.push(4 * STEP_S, 0.6).expect("the sample is in order");
        for (value, expected) in history.values().iter().zip([0.2, 0.3, 0.4, 0.5, 0.6]) {
            assert!(
                approx_eq(*value, expected, 1e-12),
                "got {value}, expected {expected}"
            );
        }
        assert_eq!(history.irregularities().interpolated, 3);
    }

    #[test]
    fn long_gap_restarts_series() {
        let mut history = history([0.2, 0.3]);
        history.push(STEP_S + 1_801, 0.9).expect("the sample is in order");
        assert_eq!(history.values(), [0.9]);
        assert_eq!(history.irregularities().restarts, 1);
    }

    #[test]
    fn invalid_values_are_rejected_and_counted() {
        let mut history = history([0.5]);
        for value in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY] {
            assert!(matches!(
                history.push(600, value),
                Err(SampleRefused::NotFinite { time_s: 600, .. })
            ));
        }
        assert_eq!(
            history.push(600, -0.1),
            Err(SampleRefused::Negative {
                time_s: 600,
                value: -0.1
            })
        );
        assert_eq!(history.values(), [0.5]);
        assert_eq!(
            (
                history.irregularities().not_finite,
                history.irregularities().negative
            ),
            (3, 1)
        );
    }

    #[test]
    fn value_above_capacity_is_clamped() {
        let history = history([1.01]);
        assert_eq!(history.values(), [1.0]);
        assert_eq!(history.irregularities().above_capacity, 1);
    }

    #[test]
    fn out_of_order_sample_is_rejected() {
        let mut history = history([0.1, 0.2]);
        for time_s in [0, 299, 300] {
            let rejected = SampleRefused::NotLater {
                time_s,
                newest_s: 300,
            };
            assert_eq!(history.push(time_s, 0.9), Err(rejected));
        }
        assert_eq!(history.values(), [0.1, 0.2]);
        assert_eq!(
            SampleRefused::NotLater {
                time_s: 0,
                newest_s: 300
            }
            .to_string(),
            "sample at 0 s rejected: not later than the newest sample at 300 s"
        );
    }

    #[test]
    fn series_recovers_from_far_future_sample() {
        let mut history = history([0.1]);
        history.push(i64::MAX, 0.9).expect("the sample is in order");
        for step in 1..=i64::from(BACKWARD_RUN_MAX) {
            assert!(history.push(step * STEP_S, 0.2).is_err());
        }
        let next = (i64::from(BACKWARD_RUN_MAX) + 1) * STEP_S;
        history
            .push(next, 0.3)
            .expect("the series restarts once the clock has stayed behind");
        assert_eq!(
            (history.values(), history.newest_s()),
            ([0.3].as_slice(), Some(next))
        );
    }

    #[test]
    fn only_newest_values_are_retained() {
        let sampling = Sampling {
            samples_max: 10,
            ..Sampling::default()
        };
        let samples = (0..100_i32).map(|step| (i64::from(step) * STEP_S, f64::from(step)));
        let history = History::from_samples(sampling, 1_000.0, samples).expect("the sampling is valid");
        let newest: Vec<f64> = (90..100).map(f64::from).collect();
        assert_eq!(history.values(), newest);
    }

    #[test]
    fn age_is_relative_to_given_time() {
        let history = history([0.1, 0.2]);
        assert_eq!(history.age_s(1_000), Some(700));
        assert_eq!(history.age_s(0), Some(-300));
        assert_eq!(super::history([]).age_s(0), None);
    }

    #[test]
    fn invalid_parameters_are_reported_with_their_values() {
        let create = |sampling: Sampling, capacity: f64| History::new(sampling, capacity).map(|_| ());
        let defaults = Sampling::default();
        assert_eq!(
            create(
                Sampling {
                    step_s: 0,
                    ..defaults
                },
                1.0
            ),
            Err(HistoryError::Step { step_s: 0 })
        );
        assert_eq!(
            create(
                Sampling {
                    samples_max: 1,
                    ..defaults
                },
                1.0
            ),
            Err(HistoryError::Length { samples: 1 })
        );
        for capacity in [0.0, -1.0, f64::INFINITY] {
            assert_eq!(
                create(defaults, capacity),
                Err(HistoryError::Capacity { capacity })
            );
        }
        assert!(create(defaults, f64::NAN).is_err());
    }
}

mod methods {
    use super::*;

    #[test]
    fn empty_history_forecasts_entire_range() {
        let prediction = forecast(&history([]), 3, LEVEL_DEFAULT, Effort::Full);
        assert_eq!(
            (prediction.method, prediction.note),
            (Method::None, Note::NoSamples)
        );
        assert_eq!((prediction.lower, prediction.upper), (vec![0.0; 3], vec![1.0; 3]));
    }

    #[test]
    fn short_history_forecasts_last_value_with_narrowing_bounds() {
        let forecast_from = |samples: usize| {
            let values = (0..samples).map(|step| if step % 2 == 0 { 0.4 } else { 0.5 });
            forecast(&history(values), 12, LEVEL_DEFAULT, Effort::Full)
        };
        let (few, more) = (forecast_from(2), forecast_from(20));
        assert_eq!(
            (few.method, few.note),
            (
                Method::LastValue,
                Note::TooShort {
                    samples: 2,
                    needed: 24
                }
            )
        );
        assert_eq!(few.point, vec![0.5; 12]);
        assert!(few.upper[0] > more.upper[0] && few.lower[0] < more.lower[0]);
        assert_eq!(
            few.note.to_string(),
            "only 2 of the 24 samples needed to fit a model"
        );
    }

    #[test]
    fn constant_series_forecasts_same_value() {
        for value in [0.0, 0.7] {
            for effort in EFFORTS {
                let prediction = forecast(&history([value; 600]), 12, LEVEL_DEFAULT, effort);
                assert_eq!(
                    (prediction.method, prediction.note),
                    (Method::LastValue, Note::Constant)
                );
                assert_eq!(
                    (&prediction.point, &prediction.upper),
                    (&vec![value; 12], &vec![value; 12])
                );
            }
        }
    }

    #[test]
    fn seasonality_needs_two_days() {
        let mut noise = noise(1, 0.2);
        let prediction = forecast(
            &history((0..500).map(|_| 0.5 + noise())),
            12,
            LEVEL_DEFAULT,
            Effort::Full,
        );
        assert_eq!(
            prediction.note,
            Note::NoSeasonYet {
                samples: 500,
                needed: 576
            }
        );
        assert_eq!(prediction.method, Method::Blend);
    }

    #[test]
    fn daily_season_is_detected_and_forecast() {
        let mut noise = noise(2, 0.1);
        let day = |step: usize| 0.5 + 0.3 * (phase(step, DAY) * TAU).sin();
        // The history ends at the steepest point of the daily rise.
        let series = history((0..4 * DAY).map(|step| day(step) + noise()));
        for effort in [Effort::Blended, Effort::Full] {
            let prediction = forecast(&series, 36, LEVEL_DEFAULT, effort);
            assert_eq!(
                prediction.method,
                Method::SeasonalBlend {
                    daily: true,
                    weekly: false
                }
            );
            assert!(
                matches!(prediction.note, Note::SeasonFound { error_cut } if error_cut > 0.2),
                "{:?}",
                prediction.note
            );
            for steps in [1, 12, 36] {
                let expected = day(4 * DAY - 1 + steps);
                assert!(
                    approx_eq(prediction.point[steps - 1], expected, 0.04),
                    "{steps} steps ahead"
                );
            }
        }
    }

    #[test]
    fn idle_weekend_is_forecast_from_two_weeks() {
        let mut noise = noise(3, 0.05);
        let busy = |step: usize| if (step / DAY) % 7 < 5 { 0.6 } else { 0.1 };
        // The history ends on Friday at midnight: recent days suggest a high load, earlier weeks a low one.
        let series = history((0..(2 * 7 + 5) * DAY).map(|step| busy(step) + noise()));
        let prediction = forecast(&series, 12, LEVEL_DEFAULT, Effort::Full);
        assert!(
            matches!(
                prediction.method,
                Method::SeasonalBlend { weekly: true, .. } | Method::SeasonalTrend { weekly: true, .. }
            ),
            "{:?}",
            prediction.method
        );
        assert!(
            prediction.point[11] < 0.25,
            "forecast {} for an idle Saturday",
            prediction.point[11]
        );
    }

    #[test]
    fn noise_is_not_mistaken_for_seasonality() {
        for seed in 0..10 {
            let mut noise = noise(seed, 0.4);
            let prediction = forecast(
                &history((0..3 * DAY).map(|_| 0.5 + noise())),
                12,
                LEVEL_DEFAULT,
                Effort::Blended,
            );
            assert_eq!(
                (prediction.method, prediction.note),
                (Method::Blend, Note::NoSeasonFound),
                "seed {seed}"
            );
        }
    }

    #[test]
    fn steady_rise_is_extrapolated() {
        let mut noise = noise(4, 0.01);
        let rise = |step: usize| 0.1 + 0.8 * phase(step, 400);
        let series = history((0..300).map(|step| rise(step) + noise()));
        for effort in [Effort::Blended, Effort::Full] {
            let prediction = forecast(&series, 12, LEVEL_DEFAULT, effort);
            assert!(
                approx_eq(prediction.point[11], rise(311), 0.02),
                "forecast {} with {:?}",
                prediction.point[11],
                prediction.method
            );
        }
    }

    #[test]
    fn trend_model_is_chosen_when_blend_lags() {
        let mut noise = noise(5, 0.1);
        // The rise is slow relative to the noise: short windows are too noisy and long ones lag.
        let rise = |step: usize| 0.1 + 0.8 * phase(step, 700);
        let series = history((0..570).map(|step| rise(step) + noise()));
        let blend = forecast(&series, 48, LEVEL_DEFAULT, Effort::Blended);
        let full = forecast(&series, 48, LEVEL_DEFAULT, Effort::Full);
        let error = |prediction: &Forecast| (prediction.point[47] - rise(617)).abs();
        assert_eq!((blend.method, full.method), (Method::Blend, Method::Trend));
        assert!(
            error(&full) < error(&blend) / 2.0,
            "trend error {} should be under half of blend error {}",
            error(&full),
            error(&blend)
        );
    }

    #[test]
    fn bursts_raise_mean_and_peak_but_not_median() {
        // Every tenth value is a burst.
        let series = history((0..DAY).map(|step| if step % 10 == 9 { 0.9 } else { 0.1 }));
        for effort in EFFORTS {
            let load = predict_load_with(&series, 287 * STEP_S, 3_600, effort);
            assert!(
                approx_eq(load.typical, 0.1, 0.05),
                "{effort:?}: the typical load is {}",
                load.typical
            );
            assert!(
                approx_eq(load.mean, 0.18, 0.03),
                "{effort:?}: the mean is {}",
                load.mean
            );
            assert!(load.peak > 0.8, "{effort:?}: the peak is {}", load.peak);
        }
    }

    #[test]
    fn bounds_widen_with_level_and_horizon() {
        let (mut noise, mut walk) = (noise(6, 0.02), 0.5);
        let series = history((0..DAY).map(|_| {
            walk += noise();
            walk
        }));
        let width = |level: f64, step: usize| {
            let prediction = forecast(&series, 24, level, Effort::Blended);
            prediction.upper[step] - prediction.lower[step]
        };
        assert!(width(0.95, 23) > width(0.6, 23));
        assert!(width(0.9, 23) > width(0.9, 0));
    }
}

mod loads {
    use super::*;

    fn steady_history() -> History {
        let mut noise = noise(7, 0.1);
        history((0..DAY).map(|_| 0.3 + noise()))
    }

    fn newest_s() -> i64 {
        steady_history().newest_s().expect("the history has samples")
    }

    #[test]
    fn fresh_history_predicts_load_within_observed_range() {
        let load = predict_load(&steady_history(), newest_s() + 30, 3_600);
        assert!(approx_eq(load.mean, 0.3, 0.02) && approx_eq(load.typical, 0.3, 0.02));
        assert!(load.peak > load.mean && load.peak < 0.4);
        assert!(
            approx_eq(load.deviation, 0.1 / 12.0_f64.sqrt(), 0.01),
            "deviation {} does not match the noise",
            load.deviation
        );
    }

    /// An hour is 12 steps, so the value an hour ahead equals the last one, but the mean over the hour does
    /// not.
    #[test]
    fn oscillating_series_is_forecast_by_its_mean() {
        for samples in [24, 25, 36, 48, 49, 144, 288, 600] {
            let oscillating = history((0..samples).map(|step| if step % 2 == 0 { 0.25 } else { 0.75 }));
            let newest_s = oscillating.newest_s().expect("the history has samples");
            for (effort, age_s) in EFFORTS
                .into_iter()
                .flat_map(|effort| [(effort, 30), (effort, 330)])
            {
                let load = predict_load_with(&oscillating, newest_s + age_s, 3_600, effort);
                let case = format!("{samples} samples, {effort:?}, {age_s} s old: {load:?}");
                assert!(approx_eq(load.mean, 0.5, 0.02), "{case}");
                assert!(approx_eq(load.deviation, 0.25, 0.06), "{case}");
                assert!(load.peak >= 0.75, "{case}");
            }
        }
        let oscillating = history((0..48).map(|step| if step % 2 == 0 { 0.25 } else { 0.75 }));
        let load = predict_load(&oscillating, 47 * STEP_S, 3_600);
        assert_eq!(load.note, Note::Swings, "the note should report the oscillation");
    }

    #[test]
    fn random_walk_and_noise_are_not_oscillation() {
        let mut noise = noise(5, 0.02);
        let mut level = 0.5;
        let random_walk = history(
            std::iter::repeat_with(move || {
                level += noise();
                level
            })
            .take(2 * DAY),
        );
        let load = predict_load(
            &random_walk,
            random_walk.newest_s().expect("the history has samples"),
            3_600,
        );
        assert_ne!(load.note, Note::Swings);
        assert_ne!(
            predict_load(&steady_history(), newest_s(), 3_600).note,
            Note::Swings
        );
    }

    #[test]
    fn stale_history_reports_age_and_peaks_at_capacity() {
        let load = predict_load(&steady_history(), newest_s() + AGE_S_MAX + 1, 3_600);
        assert_eq!(
            (load.method, load.note),
            (Method::LastValue, Note::Stale { age_s: 3_601 })
        );
        assert!(approx_eq(load.peak, 1.0, 1e-12));
        assert_eq!(load.note.to_string(), "the newest sample is 3601 s old");
    }

    #[test]
    fn clock_behind_samples_is_reported() {
        let slightly = predict_load(&steady_history(), newest_s() - 600, 3_600);
        assert_eq!(slightly.note, Note::ClockBehind { ahead_s: 600 });
        assert!(
            slightly.peak < 0.4,
            "ten minutes of skew should not invalidate the history"
        );
        let far = predict_load(&steady_history(), i64::MIN, 3_600);
        assert!(matches!(far.note, Note::ClockBehind { .. }));
        assert!(approx_eq(far.peak, 1.0, 1e-12));
    }

    #[test]
    fn empty_history_peaks_at_capacity() {
        let load = predict_load(&history([]), 0, 3_600);
        assert_eq!((load.method, load.note), (Method::None, Note::NoSamples));
        assert!(approx_eq(load.peak, 1.0, 1e-12) && approx_eq(load.mean, 0.5, 1e-12));
    }

    #[test]
    fn steps_elapsed_since_newest_sample_are_skipped() {
        let rise = |step: usize| 0.1 + 0.8 * phase(step, 400);
        let series = history((0..300).map(rise));
        let now = predict_load(&series, 299 * STEP_S, 600).mean;
        let later = predict_load(&series, 302 * STEP_S, 600).mean;
        assert!(
            approx_eq(later - now, 3.0 * 0.8 / 400.0, 1e-3),
            "{now} now, {later} three steps later"
        );
    }

    #[test]
    fn effort_decreases_with_pool_size() {
        assert_eq!(
            [1, 500, 50_000].map(effort_for),
            [Effort::Full, Effort::Blended, Effort::Quick]
        );
        let histories = vec![steady_history(); 1_500];
        let loads = predict_loads(histories.iter(), newest_s(), 3_600);
        assert_eq!(loads.len(), 1_500);
        assert!(
            loads
                .iter()
                .all(|load| load.note == Note::QuickLook && approx_eq(load.typical, 0.3, 0.03))
        );
    }
}

/// Checks the invariants that hold for every forecast.
fn check_invariants(prediction: &Forecast, horizon: usize, capacity: f64) -> Result<(), TestCaseError> {
    let steps = horizon.clamp(1, HORIZON_STEPS_MAX);
    prop_assert_eq!(
        [
            prediction.point.len(),
            prediction.lower.len(),
            prediction.upper.len()
        ],
        [steps; 3]
    );
    for ((lower, point), upper) in prediction
        .lower
        .iter()
        .zip(&prediction.point)
        .zip(&prediction.upper)
    {
        prop_assert!(
            0.0 <= *lower && lower <= point && point <= upper && *upper <= capacity,
            "{:?}",
            prediction
        );
    }
    prop_assert!(
        prediction.deviation >= 0.0
            && prediction.deviation.is_finite()
            && prediction.mean_above_point.is_finite()
    );
    Ok(())
}

fn any_effort() -> impl Strategy<Value = Effort> {
    prop::sample::select(EFFORTS.to_vec())
}

/// Generates ordinary, discrete, extreme and non-finite values.
fn any_value() -> impl Strategy<Value = f64> {
    prop_oneof![
        4 => 0.0..1.0_f64,
        2 => prop::sample::select(vec![0.0, 1.0, 100.0]),
        1 => prop::num::f64::POSITIVE,
        1 => prop::num::f64::ANY,
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    /// Uses 24 steps per day to keep weeks of history small.
    #[test]
    fn forecast_invariants_hold_for_any_series(
        values in prop_oneof![
            prop::collection::vec(any_value(), 0..420),
            (any_value(), 0..420_usize).prop_map(|(value, length)| vec![value; length]),
            (any_value(), -0.01..0.01_f64, prop::collection::vec(-0.1..0.1_f64, 0..420)).prop_map(
                |(from, slope, noise)| {
                    (0..1_000_u32).map(f64::from).zip(noise).map(|(step, more)| from + slope * step + more).collect()
                },
            ),
            (any_value(), any_value(), 1..60_usize, 0..420_usize).prop_map(|(usual, burst, every, length)| {
                (0..length).map(|step| if step % every == 0 { burst } else { usual }).collect()
            }),
        ],
        capacity in prop_oneof![Just(1.0), Just(f64::MAX), Just(f64::MIN_POSITIVE), 0.001..1e9_f64],
        horizon in prop_oneof![0..50_usize, Just(usize::MAX)],
        level in prop::num::f64::ANY,
        effort in any_effort(),
    ) {
        let sampling = Sampling { step_s: 3_600, gap_max_s: 7_200, samples_max: 400 };
        let samples = (0..).map(|step| step * 3_600).zip(values);
        let history = History::from_samples(sampling, capacity, samples).expect("the sampling is valid");
        let prediction = forecast(&history, horizon, level, effort);
        check_invariants(&prediction, horizon, capacity)?;
        prop_assert_eq!(&prediction, &forecast(&history, horizon, level, effort), "the forecast is not deterministic");
    }

    #[test]
    fn history_invariants_hold_for_any_timestamps(
        samples in prop::collection::vec(
            (prop_oneof![4 => 0..100_000_i64, 1 => any::<i64>()], any_value()), 0..200),
        sampling in (1..=86_400_u32, any::<u32>(), 2..300_usize)
            .prop_map(|(step_s, gap_max_s, samples_max)| Sampling { step_s, gap_max_s, samples_max }),
        now_s in any::<i64>(),
        horizon_s in any::<u32>(),
    ) {
        let history = History::from_samples(sampling, 1.0, samples.iter().copied()).expect("the sampling is valid");
        prop_assert!(history.values().len() <= sampling.samples_max);
        prop_assert!(history.values().iter().all(|value| (0.0..=1.0).contains(value)));
        let irregularities = history.irregularities();
        let rejected = irregularities.not_finite + irregularities.negative + irregularities.not_later;
        prop_assert!(rejected <= u64::try_from(samples.len()).expect("fits in u64"));
        for now_s in [now_s, history.newest_s().unwrap_or_default()] {
            let load = predict_load_with(&history, now_s, horizon_s, Effort::Blended);
            for value in [load.mean, load.typical, load.peak] {
                prop_assert!((0.0..=1.0).contains(&value), "{:?}", load);
            }
            prop_assert!(load.typical <= load.peak && load.deviation >= 0.0);
        }
    }

    #[test]
    fn forecast_scales_linearly_with_unit(
        values in prop::collection::vec(0.0..1.0_f64, 30..200), unit in prop::sample::select(vec![0.25, 1024.0]),
    ) {
        let forecast_in = |unit: f64| {
            let samples = (0..).map(|step| step * STEP_S).zip(values.iter().map(|value| value * unit));
            let history = History::from_samples(Sampling::default(), unit, samples).expect("the sampling is valid");
            forecast(&history, 12, LEVEL_DEFAULT, Effort::Blended)
        };
        let (base, scaled) = (forecast_in(1.0), forecast_in(unit));
        for (value, scaled_value) in base.point.iter().chain(&base.upper).zip(scaled.point.iter().chain(&scaled.upper)) {
            prop_assert!(approx_eq(value * unit, *scaled_value, 1e-9 * unit), "{} is not {} × {}", scaled_value, value, unit);
        }
    }
}
