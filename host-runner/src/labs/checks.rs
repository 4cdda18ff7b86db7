//! Runs a lab's checks inside a student's instances, through their guest agents. No script runs on a host.
//!
//! To show that a lab survives the loss of an instance, a check pulls that instance's cables. The other instances
//! cannot tell this from a power cut, and the student loses nothing that is only in its memory.

use std::time::Duration;

use api::client::ssh::shell_quote;
use api::{ApiError, ErrorCode, Instance, LabCheckOutcome, LabCheckResult, LabResult, RunState};
use uuid::Uuid;

use super::actions::requested_hardware;
use super::copies::check_reachable;
use super::error::LabError;
use super::file::Check;
use super::survey::{Located, Survey};
use super::{LabManager, Participant, context};
use crate::sys::clock::now;

/// After this many seconds, the guest ends a check's script.
const CHECK_TIMEOUT_S: u32 = 30;
/// For a guest that does not.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(45);
const OUTPUT_BYTES_MAX: usize = 400;

/// Returns a script that prints a check's exit status on one line, followed by the end of its output.
fn wrap(check: &Check) -> String {
    // A file rather than a pipe, which a process that the check leaves behind would keep open.
    format!(
        "output=$(mktemp)\n\
         timeout {CHECK_TIMEOUT_S} sh -c {} </dev/null >\"$output\" 2>&1\n\
         echo $?\n\
         tail -c {OUTPUT_BYTES_MAX} \"$output\"\n\
         rm -f \"$output\"\n",
        shell_quote(&check.script)
    )
}

/// Reads what the script of [`wrap`] has printed. The student is root in the guest, so it may be anything.
fn interpret(printed: &str) -> (LabCheckOutcome, String) {
    let (status, output) = printed.split_once('\n').unwrap_or_default();
    if status == "0" {
        return (LabCheckOutcome::Passed, String::new());
    }

    let printable = output
        .trim()
        .chars()
        .filter(|character| *character == '\n' || !character.is_control());
    (
        LabCheckOutcome::Failed,
        printable.take(OUTPUT_BYTES_MAX).collect(),
    )
}

/// Returns a script that waits, for up to five seconds, until the number of the guest's NICs with a link passes `test`.
fn wait_for_links(test: &str) -> String {
    format!(
        "for attempt in $(seq 25); do\n\
         links=$(cat /sys/bus/pci/devices/*/net/*/carrier /sys/bus/pci/devices/*/*/net/*/carrier 2>/dev/null | grep -c 1)\n\
         [ \"$links\" {test} ] && break\n\
         sleep 0.2\n\
         done\n"
    )
}

impl LabManager {
    pub(super) async fn run_checks(&self, participant: &Participant) -> Result<(), ApiError> {
        let Participant { student, lab, .. } = participant;
        let survey = self.survey().await;

        // A PC that is off must not turn the student's earlier result into a failure.
        let nodes: Vec<String> = lab.nodes.iter().map(|node| node.name.clone()).collect();
        check_reachable(&survey, student, &nodes)?;

        let mut checks = Vec::new();
        for check in &lab.template.checks {
            let (outcome, output) = self.run_check(&survey, participant, check).await?;
            checks.push(LabCheckResult {
                name: check.name.clone(),
                node: check.from.clone(),
                outcome,
                output,
            });
        }

        let checked_at = now();
        let has_passed = !checks.is_empty()
            && checks
                .iter()
                .all(|check| check.outcome == LabCheckOutcome::Passed);
        let earlier = self.store.result(student.id, lab.name());
        let result = LabResult {
            lab: lab.name().to_owned(),
            checked_at,
            completed_at: earlier
                .and_then(|earlier| earlier.completed_at)
                .or(has_passed.then_some(checked_at)),
            checks,
        };
        self.store.set_result(student.id, &result).await
    }

    async fn run_check(
        &self,
        survey: &Survey,
        Participant { student, lab, .. }: &Participant,
        check: &Check,
    ) -> Result<(LabCheckOutcome, String), ApiError> {
        let running = |node: &String| {
            let found = survey.node(student, lab.name(), node);
            found.filter(|(_, instance)| instance.state == RunState::Running)
        };
        let Some((host, instance)) = running(&check.from) else {
            return Ok((LabCheckOutcome::NotRunning, String::new()));
        };
        let cut_off: Vec<Located<'_>> = check.without.iter().filter_map(running).collect();

        let printed = async {
            for (host, instance) in &cut_off {
                self.pull_cables(*host, instance).await?;
            }
            self.run_script_on(host, instance.id, &wrap(check)).await
        };
        let printed = printed.await;

        // Every instance gets its cables back, whatever has failed.
        let mut restored = Ok(());
        for (host, instance) in &cut_off {
            restored = restored.and(self.restore_cables(*host, instance).await);
        }
        restored?;

        match printed {
            Ok(printed) => Ok(interpret(&printed)),
            Err(error) if error.code == ErrorCode::GuestAgentFailed => {
                Ok((LabCheckOutcome::NotResponding, String::new()))
            }
            Err(error) if error.code == ErrorCode::WrongState => {
                Ok((LabCheckOutcome::NotRunning, String::new()))
            }
            Err(error) => Err(error),
        }
    }

    /// Pulls the cables on the lab's networks, which are those that a student could plug in again.
    async fn pull_cables(&self, host: Uuid, instance: &Instance) -> Result<(), ApiError> {
        let mut config = requested_hardware(instance);
        for nic in &mut config.hardware.nics {
            nic.disconnected |= nic.isolated_network.is_some();
        }
        self.set_hardware(host, instance.id, &config).await?;

        // The host applies the change after it has responded. A guest that does not answer takes longer than that.
        let left = config
            .hardware
            .nics
            .iter()
            .filter(|nic| !nic.disconnected)
            .count();
        let _may_not_answer = self
            .run_script_on(host, instance.id, &wait_for_links(&format!("-le {left}")))
            .await;
        Ok(())
    }

    /// `instance` is from before the cables were pulled.
    async fn restore_cables(&self, host: Uuid, instance: &Instance) -> Result<(), ApiError> {
        self.set_hardware(host, instance.id, &requested_hardware(instance))
            .await?;

        let nics = (0..instance.spec.networks.len()).map(|index| instance.spec.hardware().nic(index));
        let connected = nics.filter(|nic| !nic.disconnected).count();
        let _may_not_answer = self
            .run_script_on(host, instance.id, &wait_for_links(&format!("-ge {connected}")))
            .await;
        Ok(())
    }

    async fn run_script_on(&self, host: Uuid, instance: Uuid, script: &String) -> Result<String, ApiError> {
        if self.is_local(host) {
            return self.run_script(instance, script).await;
        }

        let peer = self
            .mesh
            .client(host)
            .ok_or_else(|| LabError::HostOff("an instance".to_owned()))?;
        Ok(peer.run_lab_script(&context(), instance, script).await?)
    }

    /// Runs a script as root in an instance of this host, and returns the start of its output.
    pub async fn run_script(&self, instance: Uuid, script: &str) -> Result<String, ApiError> {
        let agent = self.instances.guest_agent(instance).await?;
        let mut output = agent.run_script(script, SCRIPT_TIMEOUT).await?;

        output.truncate(2 * OUTPUT_BYTES_MAX);
        Ok(String::from_utf8_lossy(&output).into_owned())
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn outcome_of(script: &str) -> (LabCheckOutcome, String) {
        let check = Check {
            name: "test".to_owned(),
            title: "Test".to_owned(),
            hint: String::new(),
            from: "client".to_owned(),
            without: Vec::new(),
            script: script.to_owned(),
        };
        let printed = Command::new("sh").args(["-c", &wrap(&check)]).output().unwrap();
        interpret(&String::from_utf8_lossy(&printed.stdout))
    }

    #[test]
    fn only_the_exit_status_decides() {
        assert_eq!(
            outcome_of("echo \"it's 1\"; cat"),
            (LabCheckOutcome::Passed, String::new())
        );
        assert_eq!(
            outcome_of("echo 0; echo no >&2; exit 3"),
            (LabCheckOutcome::Failed, "0\nno".to_owned())
        );
        assert_eq!(interpret("").0, LabCheckOutcome::Failed);
    }

    #[test]
    fn output_is_shortened_and_cannot_control_a_terminal() {
        let (_, output) = outcome_of(r"seq 9999; printf '\033[2J'; false");
        assert!(
            output.ends_with("9999\n[2J") && output.len() <= OUTPUT_BYTES_MAX,
            "{output}"
        );
    }
}
