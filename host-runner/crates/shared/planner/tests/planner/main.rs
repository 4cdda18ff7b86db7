//! Tests of the planner's public interface.

mod consolidation;
mod demand;
mod forecast;
mod forecast_accuracy;
mod placing;
mod plans;
mod simulation;
mod simulation_planetlab;
