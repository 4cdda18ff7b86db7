//! Dynamic updates with a TSIG key, through BIND's `nsupdate`, which also finds the zone. Source: RFC 2136.

use std::net::Ipv4Addr;
use std::process::Stdio;
use std::time::Duration;

use api::DnsSettings;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use super::AddressOutcome;
use crate::hypervisor::sanitize;
use crate::sys::packages::PackagedProgram;

const NSUPDATE: PackagedProgram = PackagedProgram {
    name: "nsupdate",
    debian_package: "bind9-dnsutils",
};
const DIG: PackagedProgram = PackagedProgram {
    name: "dig",
    debian_package: "bind9-dnsutils",
};
const TIMEOUT: Duration = Duration::from_secs(40);
const TTL_S: u32 = 60;
/// How `nsupdate` reports that a prerequisite does not hold.
const UNMET_PREREQUISITES: [&str; 2] = ["YXRRSET", "NXRRSET"];

pub struct DynamicUpdate<'a>(&'a DnsSettings);

impl<'a> DynamicUpdate<'a> {
    pub(super) async fn open(settings: &'a DnsSettings) -> Result<Self, String> {
        // Each of them becomes one word of a command.
        let words = [
            &settings.server,
            &settings.algorithm,
            &settings.key_id,
            &settings.secret,
        ];
        if words
            .iter()
            .any(|word| word.is_empty() || !word.bytes().all(|byte| byte.is_ascii_graphic()))
        {
            return Err("the name server and its key must be single words; set the domain again".to_owned());
        }

        NSUPDATE.ensure_installed().await?;
        Ok(Self(settings))
    }

    pub(super) async fn alias_target(&self, name: &str) -> Result<Option<String>, String> {
        // A query would also find the CNAME of a wildcard, which a prerequisite does not.
        match self.send(&format!("prereq nxrrset {name}. CNAME")).await {
            Ok(()) => return Ok(None),
            Err(error) if error.contains("YXRRSET") => {}
            Err(error) => return Err(error),
        }

        DIG.ensure_installed().await?;
        let (host, port) = split_port(&self.0.server);
        let mut command = Command::new(DIG.path());
        command
            .args(["+short", "+tcp", "+norecurse", "-t", "CNAME", "-p", port, "-q"])
            .args([format!("{name}."), format!("@{host}")])
            .stdin(Stdio::null())
            .kill_on_drop(true);

        match tokio::time::timeout(TIMEOUT, command.output()).await {
            Ok(Ok(output)) if output.status.success() && !output.stdout.is_empty() => {
                Ok(Some(sanitize(&output.stdout)))
            }
            _ => Err(format!(
                "{name} is a CNAME, but the name server {host} does not tell its target; allow the hosts to query the zone, \
                 or delete the CNAME"
            )),
        }
    }

    pub(super) async fn add_text(&self, name: &str, text: &str) -> Result<(), String> {
        self.send(&format!("update add {name}. {TTL_S} TXT \"{text}\""))
            .await
    }

    pub(super) async fn remove_text(&self, name: &str, text: &str) -> Result<(), String> {
        self.send(&format!("update delete {name}. TXT \"{text}\"")).await
    }

    pub(super) async fn set_address(
        &self,
        name: &str,
        address: Ipv4Addr,
        before: Option<Ipv4Addr>,
    ) -> Result<AddressOutcome, String> {
        let absent = format!("prereq nxrrset {name}. A\nprereq nxrrset {name}. CNAME");
        let own = [Some(address), before]
            .into_iter()
            .flatten()
            .map(|own| format!("prereq yxrrset {name}. A {own}"));

        // The server checks each prerequisite together with its update, so no other record is ever replaced.
        for prerequisite in std::iter::once(absent).chain(own) {
            let commands =
                format!("{prerequisite}\nupdate delete {name}. A\nupdate add {name}. {TTL_S} A {address}");
            match self.send(&commands).await {
                Ok(()) => return Ok(AddressOutcome::Set),
                Err(error) if UNMET_PREREQUISITES.iter().any(|code| error.contains(code)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(AddressOutcome::Foreign)
    }

    async fn send(&self, commands: &str) -> Result<(), String> {
        let DnsSettings {
            server,
            algorithm,
            key_id,
            secret,
            ..
        } = self.0;
        let (host, port) = split_port(server);
        // Unlike an argument, the input does not show the key in the list of processes.
        let input = format!("server {host} {port}\nkey {algorithm}:{key_id} {secret}\n{commands}\nsend\n");

        let run = async {
            let mut command = Command::new(NSUPDATE.path());
            command
                .arg("-v")
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped());
            let mut child = command.kill_on_drop(true).spawn()?;
            if let Some(mut stdin) = child.stdin.take() {
                stdin.write_all(input.as_bytes()).await?;
            }
            child.wait_with_output().await
        };
        let output = tokio::time::timeout(TIMEOUT, run).await;
        let output = output.map_err(|_| format!("the name server {server} does not answer"))?;
        let output = output.map_err(|error| format!("cannot run nsupdate: {error}"))?;
        if output.status.success() {
            return Ok(());
        }

        let cause = sanitize(&[output.stderr, output.stdout].concat()).replace(secret, "***");
        // The last line has the verdict, and the others are its log.
        let cause = cause.trim_end().lines().last().unwrap_or_default();
        let cause = cause.split_whitespace().take(40).collect::<Vec<_>>().join(" ");
        Err(format!(
            "the name server {server} refuses the update ({cause}); check the key, and that it may change the zone"
        ))
    }
}

/// Splits `HOST`, `HOST:PORT` or `[ADDRESS]:PORT`. An IPv6 address without brackets has no port.
fn split_port(server: &str) -> (&str, &str) {
    match server.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => {
            (host.trim_matches(['[', ']']), port)
        }
        _ => (server.trim_matches(['[', ']']), "53"),
    }
}
