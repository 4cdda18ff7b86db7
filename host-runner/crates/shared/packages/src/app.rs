//! The desktop app's Debian package, which bundles its own agent.

use std::path::Path;

use crate::agent::{AgentBinaries, read_binary, recommends_field};
use crate::debian::DebianPackage;
use crate::html_manual::MANUAL_DIR;
use crate::tree::FileTree;
use crate::{PackageError, Platform, required_libc};

const LICENSE: &str = include_str!("../../../../../LICENSE");
const PRACTICE_FILE: &str = "millpond-practice.html";
const ICONS: [(&str, &[u8]); 3] = [
    ("32x32", include_bytes!("../../../../../icons/32x32.png")),
    ("128x128", include_bytes!("../../../../../icons/128x128.png")),
    ("256x256", include_bytes!("../../../../../icons/128x128@2x.png")),
];
const DESKTOP_ENTRY: &str = "[Desktop Entry]
Type=Application
Name=Millpond
Comment=Manage VMs across a pool of your own KVM hosts
Comment[zh_CN]=将自有主机组成虚拟机资源池
Exec=millpond
Icon=millpond
Categories=System;
StartupWMClass=millpond
";

const PREINST: &str = "#!/bin/sh
set -e
dpkg-divert --quiet --package millpond --add --rename --divert /usr/bin/millpondctl.agent /usr/bin/millpondctl
";
const POSTRM: &str = "#!/bin/sh
set -e
case $1 in remove | abort-install | disappear)
  dpkg-divert --quiet --package millpond --remove --rename --divert /usr/bin/millpondctl.agent /usr/bin/millpondctl ;;
esac
";

/// Builds the Debian package `millpond`: the desktop app with the agent and VMM binaries, the manual and the
/// practice pool.
///
/// The app runs these binaries as the current user and installs them on hosts that join the pool. The package
/// shares only `/usr/bin/millpondctl` with `millpond-agent`, and diverts that, so both can be installed.
///
/// # Errors
/// Fails if a file is missing from `dir`, or the app is not an x86-64 Linux executable.
pub fn app_package(dir: &Path, agent: &AgentBinaries, version: &str) -> Result<Vec<u8>, PackageError> {
    let app = read_binary(dir, "millpond")?;
    let libc = required_libc("millpond", &app)?.max(agent.libc());
    let has_arm_agent = dir.join(Platform::Arm64.name()).exists();
    let arm_agent = has_arm_agent
        .then(|| AgentBinaries::read_for(dir, Platform::Arm64))
        .transpose()?;
    let files = arm_agent.iter().fold(FileTree::default(), |files, arm| {
        arm.add_binaries(files, "usr/lib/millpond/arm64")
    });
    let files = agent
        .add_binaries(files, "usr/lib/millpond")
        .file("usr/lib/millpond/millpond", 0o755, app)
        .link("usr/bin/millpond", "../lib/millpond/millpond")
        .link("usr/bin/millpondctl", "../lib/millpond/host-runner")
        .file(
            "usr/share/applications/millpond.desktop",
            0o644,
            DESKTOP_ENTRY.as_bytes(),
        )
        .file(
            &format!("usr/share/millpond/{PRACTICE_FILE}"),
            0o644,
            read_binary(dir, PRACTICE_FILE)?,
        )
        .file("usr/share/doc/millpond/copyright", 0o644, LICENSE.as_bytes());
    // Next to the agent's binaries, so that the licences and the manual are installed on other hosts with them.
    let files = agent.manual.add_sources(files, "usr/lib/millpond");
    let files = agent.manual.install_for_app(files)?;
    let mut files = agent.add_documents(files, "usr/lib/millpond");
    if !agent.html_manual.is_empty() {
        files = files.link(
            &format!("usr/share/doc/millpond/{MANUAL_DIR}"),
            &format!("../../../lib/millpond/{MANUAL_DIR}"),
        );
    }

    let files = ICONS.into_iter().fold(files, |files, (size, icon)| {
        files.file(
            &format!("usr/share/icons/hicolor/{size}/apps/millpond.png"),
            0o644,
            icon,
        )
    });
    let control = format!(
        "Depends: libc6 (>= {libc}), libwebkit2gtk-4.1-0 (>= 2.38)\nRecommends: openssh-client, xdg-utils, {}\n\
         Description: virtual machine manager for a pool of KVM hosts\n Manages this computer and hosts reachable over SSH, and starts an instance\n \
         when a template is dropped onto a host.\n",
        recommends_field(agent.platform())
    );
    let package = DebianPackage {
        name: "millpond",
        platform: agent.platform(),
        version,
        control,
        scripts: &[("preinst", PREINST), ("postrm", POSTRM)],
        files,
    };
    Ok(package.to_bytes()?)
}
