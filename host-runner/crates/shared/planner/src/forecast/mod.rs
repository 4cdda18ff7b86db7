//! Time-series forecasting of load, with prediction intervals and an explanation of the method chosen.
//!
//! [`forecast`] extrapolates one [`History`]. [`predict_load`] summarizes the forecast for planning, and
//! [`predict_loads`] does so for an entire pool, spending less effort per series as the pool grows.
//!
//! The module is pure: it reads no clock (the time is passed in), does no I/O and uses no randomness. No
//! input causes a panic.

mod accuracy;
mod blend;
mod history;
mod load;
mod season;
mod selection;
mod stats;
mod trend;
mod types;

pub use accuracy::{Accuracy, Evaluation, concatenate_days, evaluate_traces};
pub use history::{
    BACKWARD_RUN_MAX, History, HistoryError, Irregularities, SAMPLES_MAX, STEP_S_MAX, SampleRefused, Sampling,
};
pub use load::{AGE_S_MAX, effort_for, predict_load, predict_load_with, predict_loads};
pub use selection::forecast;
pub use types::{Effort, Forecast, HORIZON_STEPS_MAX, LEVEL_DEFAULT, Method, Note, PredictedLoad};
