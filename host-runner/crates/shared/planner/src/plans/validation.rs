//! Range checks for plan options.

use super::error::{PlanError, check_range};
use super::options::{
    BalanceOptions, ConsolidateOptions, CpuLimit, DrainOptions, MoveCost, RecoverOptions, SolverOptions,
    WhatIfOptions,
};

impl SolverOptions {
    fn validate(&self) -> Result<(), PlanError> {
        check_range("how.solver_seconds_max", self.solver_seconds_max, 0.1, 600.0)
    }
}

impl CpuLimit {
    fn validate(&self) -> Result<(), PlanError> {
        if let Some(load_max) = self.load_max {
            check_range("cpu.load_max", load_max, 0.05, 64.0)?;
        }
        check_range("cpu.deviations", self.deviations, 0.0, 10.0)
    }
}

impl MoveCost {
    fn validate(&self) -> Result<(), PlanError> {
        check_range("cost.per_move", self.per_move, 0.0, 1_000.0)?;
        check_range("cost.per_minute", self.per_minute, 0.0, 1_000.0)
    }
}

impl DrainOptions {
    pub(super) fn validate(&self) -> Result<(), PlanError> {
        self.how.validate()?;
        self.cpu.validate()?;
        self.cost.validate()
    }
}

impl RecoverOptions {
    pub(super) fn validate(&self) -> Result<(), PlanError> {
        self.how.validate()?;
        self.cpu.validate()?;
        self.cost.validate()
    }
}

impl BalanceOptions {
    pub(super) fn validate(&self) -> Result<(), PlanError> {
        self.how.validate()?;
        self.cpu.validate()?;
        self.cost.validate()?;
        check_range("begin", self.begin, 0.0, 10.0)?;
        check_range("end", self.end, 0.0, self.begin)?;
        check_range("overload", self.overload, 0.05, 64.0)?;
        check_range("moves_max", f64::from(self.moves_max), 1.0, 100_000.0)
    }
}

impl ConsolidateOptions {
    pub(super) fn validate(&self) -> Result<(), PlanError> {
        self.how.validate()?;
        self.cpu.validate()?;
        check_range("watts_per_minute", self.watts_per_minute, 0.0, 10_000.0)?;
        check_range("awake_min", f64::from(self.awake_min), 1.0, 100_000.0)
    }
}

impl WhatIfOptions {
    pub(super) fn validate(&self) -> Result<(), PlanError> {
        self.recover.validate()?;
        self.balance.as_ref().map_or(Ok(()), BalanceOptions::validate)
    }
}
