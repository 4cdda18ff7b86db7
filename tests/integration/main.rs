//! Integration tests against real SSH servers, agents and guests.
//!
//! Most tests run each host in its own network namespace, so they need root. Slow tests are in modules named
//! `long`, which `make test-long` runs.

#![expect(
    clippy::expect_used,
    clippy::panic,
    reason = "setup helpers outside test functions panic on failure, like the tests themselves"
)]

mod admission_race;
mod agent_host;
mod agent_install;
mod agent_over_ssh;
mod apps;
mod arm;
mod authorized_key;
mod automation_clients;
mod backup_jobs;
mod backups;
mod boot_sector;
mod browser_tutorial;
mod ceph_hosts;
mod chaos;
mod class_labs;
mod classroom;
mod cli_guides;
mod cli_verbs;
mod clocks;
mod cluster_network;
mod cluster_setup;
mod computer_room;
mod confirmed_changes;
mod containers;
mod data_safety;
mod dependencies;
mod desktop_app;
mod desktop_user;
mod disaster_recovery;
mod disk_moves;
mod elastic;
mod failover;
mod firewall_rules;
mod firewalls;
mod foreign_vms;
mod guest_console;
mod history;
mod host_interfaces;
mod idle_pool;
mod image_origin;
mod ingress;
mod lab;
mod ldap;
mod ledger;
mod limits;
mod migration;
mod mixed_versions;
mod module_graph;
mod names;
mod notifications;
mod opentofu;
mod operations;
mod plan_execution;
mod pool_api;
mod pool_cli;
mod pool_dump;
mod pool_images;
mod pool_move;
mod pool_network;
mod pool_restore;
mod pool_storage;
mod real_hosts;
mod real_window;
mod restore_tests;
mod seeds;
mod self_test;
mod services;
mod soak;
mod ssh_config;
mod ssh_host_keys;
mod ssh_keys;
mod ssh_login;
mod ssh_prompts;
mod ssh_session;
mod stack_guests;
mod stack_scripts;
mod stacks;
mod stick;
mod storage_failover;
mod sync_replication;
mod systemd_host;
mod tasks;
mod tpm;
mod updates;
mod users;
mod vm_generation_id;
mod wake_on_lan;
mod web_console;
mod witness;
mod witness_container;
