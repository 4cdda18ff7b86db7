//! The real NUT server, with its driver `dummy-ups`.

use std::fs;
use std::process::Command;

use support::{Process, TestHost};
use tempfile::TempDir;

/// Needs every kind of escape in the protocol.
const PASSWORD: &str = r#"s3 "c#r\et"#;

/// A NUT server with one UPS, `rack`.
pub struct NutServer {
    pub driver: Process,
    _upsd: Process,
    pub dir: TempDir,
}

impl NutServer {
    pub fn start(netns: &TestHost, address: &str) -> Self {
        let dir = tempfile::tempdir().expect("temporary directory is created");
        for (file, text) in [
            (
                "ups.conf",
                "[rack]\ndriver = dummy-ups\nport = rack.seq\nmode = dummy-loop\npollinterval = 1\n",
            ),
            ("upsd.conf", &format!("LISTEN {address} 3493\n")),
            (
                "upsd.users",
                "[kvm]\npassword = \"s3 \\\"c\\#r\\\\et\"\nupsmon primary\n",
            ),
            (
                "rack.seq",
                "ups.status: OL\nbattery.charge: 100\nbattery.runtime: 1800\n",
            ),
            ("password", PASSWORD),
        ] {
            fs::write(dir.path().join(file), text).expect("NUT's file is written");
        }
        let start = |name: &'static str, arguments: &[&str]| {
            let mut command: Command = netns.command(format!("/lib/nut/{name}"));
            command.args(["-u", "root", "-F"]).args(arguments);
            command.envs(["NUT_CONFPATH", "NUT_STATEPATH", "NUT_ALTPIDPATH"].map(|key| (key, dir.path())));
            Process::start(name, &mut command, &dir.path().join(format!("{name}.log"))).expect("NUT starts")
        };
        let (driver, upsd) = (start("dummy-ups", &["-a", "rack"]), start("upsd", &[]));
        Self {
            driver,
            _upsd: upsd,
            dir,
        }
    }

    pub fn report(&self, status: &str, charge_percent: u8) {
        let text = format!("ups.status: {status}\nbattery.charge: {charge_percent}\n");
        let staged = self.dir.path().join("rack.new");
        fs::write(&staged, text).expect("UPS state is written");
        fs::rename(staged, self.dir.path().join("rack.seq")).expect("UPS state is replaced");
    }
}
