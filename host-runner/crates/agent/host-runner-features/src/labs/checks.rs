//! Runs a lab's checks inside a student's instances, through their guest agents. No script runs on a host.

use std::time::Duration;

use api::shell_quote;
use api::{ApiError, ErrorCode, LabCheckOutcome, LabCheckResult, LabResult, RunState};
use uuid::Uuid;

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

/// Stands for the exit status of a check that has used up its time.
const TIMED_OUT: &str = "timeout";

/// Returns a script that prints a check's exit status on one line, followed by the end of its output.
fn wrap(check: &Check, timeout_s: u32) -> String {
    // A file rather than a pipe, which a process that the check leaves behind would keep open. Only the uptime tells a
    // timeout, because a check that runs `timeout` itself ends with the same status.
    format!(
        "output=$(mktemp)\n\
         read -r began _ </proc/uptime\n\
         timeout {timeout_s} sh -c {} </dev/null >\"$output\" 2>&1\n\
         status=$?\n\
         read -r ended _ </proc/uptime\n\
         [ $status = 0 ] || [ $((${{ended%.*}} - ${{began%.*}})) -lt {timeout_s} ] || status={TIMED_OUT}\n\
         echo $status\n\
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

    if status == TIMED_OUT {
        return (LabCheckOutcome::TimedOut, String::new());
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

impl LabManager {
    pub(super) async fn run_checks(&self, participant: &Participant) -> Result<(), ApiError> {
        let Participant { student, lab, .. } = participant;
        let survey = self.survey().await;

        // Neither a PC that is off nor a copy that is missing must give the student a failure.
        let nodes: Vec<String> = lab.nodes.iter().map(|node| node.name.clone()).collect();
        check_reachable(&survey, student, &nodes)?;
        if survey.copy(student, lab.name()).is_empty() {
            return Err(LabError::NoSuchNode(nodes.into_iter().next().unwrap_or_default()).into());
        }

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
            self.pull_cables(student.id, &cut_off).await?;
            self.run_script_on(host, instance.id, &wrap(check, CHECK_TIMEOUT_S))
                .await
        };
        let printed = printed.await;

        // Every instance gets its cables back, whatever has failed.
        self.restore_cables(student).await?;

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

    pub(super) async fn run_script_on(
        &self,
        host: Uuid,
        instance: Uuid,
        script: &String,
    ) -> Result<String, ApiError> {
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
        outcome_within(CHECK_TIMEOUT_S, script)
    }

    fn outcome_within(timeout_s: u32, script: &str) -> (LabCheckOutcome, String) {
        let check = Check {
            name: "test".to_owned(),
            title: "Test".to_owned(),
            hint: String::new(),
            from: "client".to_owned(),
            without: Vec::new(),
            script: script.to_owned(),
        };
        let printed = Command::new("sh")
            .args(["-c", &wrap(&check, timeout_s)])
            .output()
            .unwrap();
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
    fn check_times_out_only_at_the_limit_and_not_by_its_own_status() {
        assert_eq!(outcome_within(1, "sleep 9").0, LabCheckOutcome::TimedOut);
        for script in ["timeout 0.01 sleep 9", "exit 143"] {
            assert_eq!(outcome_of(script).0, LabCheckOutcome::Failed, "{script}");
        }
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
