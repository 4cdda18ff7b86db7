//! The first process of a guest that runs a container image.
//!
//! It mounts the image and the volumes, runs the image's process as PID 1 of a namespace of its own, and answers the
//! agent; see [`api_types::container_init`]. The VM is the security boundary, so the container keeps all capabilities.

mod boot;
mod cgroup;
mod channel;
mod context;
mod disks;
mod files;
mod health;
mod layers;
mod log;
mod namespaces;
mod process;
mod root;
mod session;
mod state;
mod supervisor;
mod syscalls;
mod user;

use std::process::ExitCode;
use std::{io, thread};

use api_types::ContainerState;
use api_types::container_init::PROGRAM;
use rustix::system::RebootCommand;

use self::state::Container;

fn main() -> ExitCode {
    let argument = std::env::args().nth(1);
    match argument.as_deref() {
        Some(process::ENTER_ARGUMENT) => return process::enter(),
        Some("--version") => {
            println!("{PROGRAM} {}", env!("CARGO_PKG_VERSION"));
            return ExitCode::SUCCESS;
        }
        // Anywhere else, this program would format disks.
        _ if std::process::id() == 1 && std::env::args().next().is_some_and(|name| name == "/init") => {
            if let Err(error) = run_guest() {
                eprintln!("{PROGRAM}: {error}");
            }
        }
        _ => eprintln!("{PROGRAM} runs only in the guests that host-runner starts"),
    }
    ExitCode::FAILURE
}

fn run_guest() -> io::Result<()> {
    boot::mount_kernel_file_systems()?;
    boot::load_drivers()?;
    let disks = disks::Disks::find()?;
    let container = Container::new(disks.read_config()?);
    boot::start_network(&container.config.hostname)?;
    boot::on_power_button(|| container.request_stop())?;
    thread::spawn(|| container.log.copy_to_console());
    if boot::is_microvm() {
        thread::spawn(boot::return_boot_memory);
    }
    thread::spawn(boot::bring_vcpus_online);
    thread::spawn(|| channel::serve(container));
    let result = root::assemble(&disks, container).and_then(|()| {
        thread::spawn(move || disks.grow_with_devices(&container.log));
        boot::wait_for_address(&container.config.hostname)?;
        supervisor::run(container)
    });
    rustix::fs::sync();
    if let Err(error) = &result {
        container.report_problem(error.to_string());
    }
    container.finish(result.unwrap_or(ContainerState::Exited));
    Ok(rustix::system::reboot(RebootCommand::PowerOff)?)
}
