//! The agent, whole: the real program in directories of its own, spoken to over its socket, with real guests.

#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test ends where its footing does, and says where"
)]

mod admission;
mod another_engine;
mod audit;
mod backups;
mod bad_input;
mod boot_loader;
mod by_hand;
mod console;
mod contract;
mod creation;
mod deleted;
mod documented;
mod downloads;
mod events;
mod filters;
mod from_a_shell;
mod full_disk;
mod health;
mod held;
mod host;
mod image_binding;
mod kept_for_life;
mod ledger;
mod life;
mod limits;
mod plan;
#[cfg(feature = "optimal")]
mod plan_solver;
mod planning_guide;
mod pool_dump;
mod privileges;
mod program;
mod saved_files;
mod shutdown;
mod simulate;
mod snapshots;
mod storages;
mod support;
mod thaw;
mod tiny_linux;
mod uefi;
mod userland;
