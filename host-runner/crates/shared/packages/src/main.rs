//! `make-packages`: builds the Debian packages from compiled binaries.

use std::error::Error;
use std::path::{Path, PathBuf};

use clap::Parser;
use packages::{AgentBinaries, Platform, app_package};

/// Build the Debian packages of the desktop app and the agent from compiled binaries
#[derive(Debug, Parser)]
#[command(name = "make-packages")]
struct Arguments {
    /// Directory that contains host-runner, the programs that it starts, and optionally their ARM builds in arm64
    #[arg(long, value_name = "DIR")]
    agent: PathBuf,
    /// Directory that contains millpond and millpond-practice.html; if omitted, only the agent package is built
    #[arg(long, value_name = "DIR")]
    app: Option<PathBuf>,
    /// Output directory
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Package version
    #[arg(long, value_name = "VERSION", default_value = env!("CARGO_PKG_VERSION"))]
    as_version: String,
}

fn main() -> Result<(), Box<dyn Error>> {
    let Arguments {
        agent,
        app,
        out,
        as_version: version,
    } = Arguments::parse();
    std::fs::create_dir_all(&out)?;
    let native = AgentBinaries::read(&agent)?;
    let path = |name: &str, platform: Platform| out.join(format!("{name}_{version}_{}.deb", platform.name()));
    for platform in Platform::ALL {
        if platform == native.platform() || agent.join(platform.name()).exists() {
            let package = AgentBinaries::read_for(&agent, platform)?.build_deb(&version)?;
            write_package(&path(packages::AGENT_PACKAGE, platform), &package)?;
        }
    }
    if let Some(app) = app {
        write_package(
            &path("millpond", native.platform()),
            &app_package(&app, &native, &version)?,
        )?;
    }
    Ok(())
}

fn write_package(path: &Path, package: &[u8]) -> Result<(), Box<dyn Error>> {
    std::fs::write(path, package)?;
    println!("{} ({} MB)", path.display(), package.len() / 1_000_000);
    Ok(())
}
