//! Shared harness for the integration tests: hosts in network namespaces, OpenSSH servers, agent processes
//! and a WebDriver client for the desktop app.
//!
//! Every handle stops the processes it started when it is dropped.

mod agent;
mod ceph_cluster;
mod debian_rootfs;
mod exec_target;
mod guests;
pub mod https_server;
pub mod label_reader;
pub mod mail_server;
mod object_store;
mod security_key;
mod ssh_agent;
mod ssh_client_home;
mod ssh_keys;
mod ssh_server;
mod test_host;
mod wait;
mod window;

pub use agent::{AgentOptions, AgentProcess, HIDE_VMM_VAR};
pub use ceph_cluster::{CephCluster, CephOptions};
pub use debian_rootfs::{DebianRootfs, in_mount_namespace};
pub use exec_target::ExecTarget;
pub use guests::{all_pids, guest_cgroups, kill_guests};
pub use lab::{
    DEBIAN_PASSWORD, DebianRecipe, Process, QUIET_COMMAND_LINE, TestError, VmDir, VmmProcess,
    build_debian_guest, build_lab_guest, cache_dir, cpio_archive, debian_image_state, debian_mirror,
    debian_release_of, extract_vmlinux, host_runner, kernel_package, run, tiny_image_state, vmm_request,
    wait_until, workspace_binary,
};
pub use object_store::{ObjectStore, StoredVersion};
pub use security_key::SecurityKeyAgent;
pub use ssh_agent::SshAgent;
pub use ssh_client_home::SshClientHome;
pub use ssh_keys::{KeyKind, SshKey};
pub use ssh_server::{PASSWORD, SshServer, SshServerOptions, USER};
pub use test_host::TestHost;
pub use wait::wait_until_async;
pub use window::{AppWindow, VirtualDisplay, WindowError, WindowOptions};
