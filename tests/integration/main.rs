//! The product's parts together: real SSH servers, real agents, real guests.

#![expect(
    clippy::expect_used,
    clippy::panic,
    reason = "what sets a test up outside of its function fails as loudly as the test itself"
)]

mod admission_race;
mod agent_over_ssh;
mod authorized_key;
mod backups;
mod backups_elsewhere;
mod chaos;
mod data_safety;
mod dependencies;
mod desktop_app;
mod doors;
mod failover;
mod firewalls;
mod guest_console;
mod joining;
mod lab;
mod linked;
mod links;
mod moves;
mod person;
mod plans;
mod pool_dump;
mod pool_network;
mod pool_scene;
mod real_window;
mod services;
mod sleepers;
mod ssh_config;
mod ssh_host_keys;
mod ssh_keys;
mod ssh_link;
mod ssh_login;
mod ssh_questions;
mod stack_guests;
mod stack_scripts;
mod stacks;
mod systemd_machine;
mod whole_pool;
