//! Instances' own CPU loads. A load is a function of the seed, the instance and the minute, so it does not
//! depend on what else happens in the pool.

use std::f64::consts::TAU;

use super::PracticePool;
use super::clock::MINUTE_S;
use super::ids::InstanceId;
use super::instance::Instance;
use crate::Seconds;
use crate::setup::Load;

/// Noise of a daily load in either direction, as a share of the span from low to high.
const DAILY_NOISE: f64 = 0.05;
const BURST_MINUTES: u32 = 10;
/// Share of the time that a bursty load is high.
const BURST_CHANCE: f64 = 0.15;

impl PracticePool {
    pub(super) fn update_loads(&mut self) {
        for (id, instance) in &mut self.instances {
            instance.update_load(self.seed, *id, self.now_s);
        }
        self.is_usage_stale = true;
    }
}

impl Instance {
    pub(super) fn update_load(&mut self, seed: u32, id: InstanceId, now_s: Seconds) {
        let random = |position| uniform(seed, id.0, position);
        self.own_threads = self.vcpus() * percent_at(self.template.load, now_s / MINUTE_S, random) / 100.0;
    }
}

fn percent_at(load: Load, minute: u32, random: impl Fn(u32) -> f64) -> f64 {
    match load {
        Load::Constant { percent } => percent,
        Load::Daily {
            low_percent,
            high_percent,
            peak_hour,
        } => {
            let noise = DAILY_NOISE * (2.0 * random(minute) - 1.0);
            let level = daily_level(f64::from(minute) / 60.0, peak_hour) + noise;
            (low_percent + (high_percent - low_percent) * level).clamp(0.0, 100.0)
        }
        Load::Bursts {
            low_percent,
            high_percent,
        } => {
            let is_bursting = random(minute / BURST_MINUTES) < BURST_CHANCE;
            if is_bursting { high_percent } else { low_percent }
        }
    }
}

/// Returns a daily cycle that is 1 at `peak_hour` and 0 twelve hours later.
pub(crate) fn daily_level(hour: f64, peak_hour: f64) -> f64 {
    0.5 + 0.5 * libm::cos(TAU * (hour - peak_hour) / 24.0)
}

/// Returns a number in 0..1 from the output function of `SplitMix64`.
fn uniform(seed: u32, stream: u32, position: u32) -> f64 {
    let mix = |state: u64| {
        let state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let state = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let state = (state ^ (state >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        state ^ (state >> 31)
    };
    let bits = mix(mix((u64::from(seed) << 32) | u64::from(stream)) ^ u64::from(position));
    f64::from((bits >> 32) as u32) / (f64::from(u32::MAX) + 1.0)
}
