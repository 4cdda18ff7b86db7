//! Compatibility tests against passt releases in common use, which differ in how they treat file descriptors.
//!
//! Each release is simulated by a script that parses `--fd`, rejects and closes descriptors as that release
//! does, and then executes the installed passt.
//!
//! Source: passt's history, `close_open_files` in `util.c` and `isolate_fds` in `isolation.c`.

use std::os::fd::AsFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::PortForward;
use rustix::net::{AddressFamily, SocketType, bind, getsockname, socket};

use super::network::start_passt;
use super::passt::has_listener;
use crate::hypervisor::HypervisorError;
use crate::hypervisor::cgroups::GuestCgroup;
use crate::state::port_forwards::{PortForwards, Transport};

/// Shell helpers. `find` parses `--fd=N` or `--fd N` into `fd`, stopping where `$1` specifies. `close_others`
/// closes every other descriptor above 2.
const SCRIPT_PRELUDE: &str = r#"
find() {
  local until=$1 next=; shift
  for word; do
    if [ "$next" ]; then fd=$word; next=; continue; fi
    case $word in
      --fd=*) fd=${word#--fd=} ;;
      --fd) next=1 ;;
      -*) ;;
      *) [ "$until" = value ] && break ;;
    esac
  done
}
close_others() {
  for one in /proc/self/fd/*; do
    one=${one##*/}
    [ "$one" -le 2 ] || [ "$one" = "$fd" ] || eval "exec $one>&-"
  done
}
refuse() { echo "$1" >&2; exit 1; }
fd=-1
"#;

/// Name of each release, and the shell code that simulates it.
const RELEASES: [(&str, &str); 5] = [
    ("March 2023", ""),
    (
        "14 August 2024",
        r#"find value "$@"; [ "$fd" = -1 ] || [ "$fd" -gt 2 ] || refuse "Invalid --fd: $fd"; close_others"#,
    ),
    (
        "December 2024",
        r#"find end "$@"; [ "$fd" = -1 ] || [ "$fd" -gt 2 ] || refuse "Invalid --fd: $fd"; close_others"#,
    ),
    (
        "May 2025",
        r#"find end "$@"; [ "$fd" != 0 ] || exec 1>&- 2>&-; [ "$fd" != 1 ] && [ "$fd" != 2 ] || refuse "Invalid --fd: $fd"; close_others"#,
    ),
    (
        "release without --stderr",
        r#"find end "$@"; close_others; for word; do [ "$word" != --stderr ] || refuse "unrecognized option '--stderr'"; done"#,
    ),
];

fn write_release_script(dir: &Path, script: &str) -> PathBuf {
    let file = dir.join("passt");
    std::fs::write(
        &file,
        format!("#!/bin/bash\n{SCRIPT_PRELUDE}\n{script}\nexec passt \"$@\"\n"),
    )
    .unwrap();
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o755)).unwrap();
    file
}

/// Binds a port without listening on it. The port stays reserved while the socket is open.
fn reserve_port() -> (rustix::fd::OwnedFd, u16) {
    let reservation = socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
    let any = std::net::SocketAddrV4::new(std::net::Ipv4Addr::LOCALHOST, 0);
    bind(reservation.as_fd(), &any).unwrap();
    let address = std::net::SocketAddrV4::try_from(getsockname(&reservation).unwrap()).unwrap();
    (reservation, address.port())
}

#[tokio::test]
async fn every_release_starts_or_reports_why_not() {
    for (name, script) in RELEASES {
        let dir = tempfile::tempdir().unwrap();
        let passt = write_release_script(dir.path(), script);
        let (reservation, host) = reserve_port();
        let port = PortForward {
            guest: 80,
            host,
            open: false,
            pool: None,
        };
        let start = async |ports: &[PortForward]| {
            let (guest, connection) = UnixStream::pair().unwrap();
            let ports = PortForwards::only_tcp(ports);
            let started = start_passt(&passt, dir.path(), connection, &ports, &GuestCgroup::default()).await;
            started.map(|process| (guest, process))
        };

        let error = start(&[port]).await.map(|_| ()).unwrap_err();
        assert!(
            matches!(error, HypervisorError::PortTaken { port } if port == host),
            "{name}: {error}"
        );
        drop(reservation);

        let (guest, process) = start(&[port]).await.unwrap_or_else(|err| panic!("{name}: {err}"));
        assert!(has_listener((Transport::Tcp, port)), "{name}");
        drop(guest);
        tokio::time::timeout(Duration::from_secs(10), process.exited())
            .await
            .unwrap_or_else(|_| panic!("{name} did not exit with its guest"));

        // A free port listed twice makes passt itself fail.
        let error = start(&[port, port]).await.map(|_| ()).unwrap_err();
        assert!(
            matches!(&error, HypervisorError::PasstExited { log, .. } if !log.is_empty()),
            "{name}: {error:?}"
        );
    }
}
