//! `make-packages`: builds the Debian packages from compiled binaries.

use std::error::Error;
use std::path::{Path, PathBuf};

use clap::Parser;
use packages::{AgentBinaries, app_package};

/// Build the Debian packages of the desktop app and the agent from compiled binaries
#[derive(Debug, Parser)]
#[command(name = "make-packages")]
struct Arguments {
    /// Directory that contains host-runner, microvm and millpond-init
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
    let agent = AgentBinaries::read(&agent)?;
    std::fs::create_dir_all(&out)?;
    write_package(
        &out,
        packages::AGENT_PACKAGE,
        &version,
        &agent.build_deb(&version)?,
    )?;
    if let Some(app) = app {
        write_package(&out, "millpond", &version, &app_package(&app, &agent, &version)?)?;
    }
    Ok(())
}

fn write_package(out: &Path, name: &str, version: &str, package: &[u8]) -> Result<(), Box<dyn Error>> {
    let path = out.join(format!("{name}_{version}_amd64.deb"));
    std::fs::write(&path, package)?;
    println!("{} ({} MB)", path.display(), package.len() / 1_000_000);
    Ok(())
}
