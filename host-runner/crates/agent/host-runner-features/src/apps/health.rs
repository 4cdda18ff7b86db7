//! Decides whether an app's containers have come up. Performs no I/O.
//!
//! `docker compose up --wait` cannot decide it: it fails on a container that has done its job and exited, and
//! accepts one without a health check that crashes a second later.

use std::time::Duration;

use api::AppContainer;

/// How long all containers must stay up.
const SETTLE_TIME: Duration = Duration::from_secs(15);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict<'a> {
    Undecided,
    Healthy,
    /// Names the container to blame, unless there are none.
    Unhealthy(Option<&'a AppContainer>),
}

/// Follows the containers of one deployment.
#[derive(Debug, Default)]
pub(super) struct HealthWatch {
    /// The last listing, and since when it has been the same.
    last: Vec<AppContainer>,
    unchanged_since: Duration,
}

impl HealthWatch {
    /// Judges the listing that was taken `elapsed` after the containers were started.
    pub(super) fn judge<'a>(
        &mut self,
        containers: &'a [AppContainer],
        elapsed: Duration,
        timeout: Duration,
    ) -> Verdict<'a> {
        let has_restarted = |new: &&AppContainer| {
            (self.last.iter()).any(|old| old.name == new.name && old.restarts != new.restarts)
        };
        let culprit = (containers.iter()).find(|container| !is_up(container) || has_restarted(container));
        if containers != self.last {
            (self.last, self.unchanged_since) = (containers.to_vec(), elapsed);
        }
        let is_failing = culprit.is_some() || containers.is_empty();
        // Many containers crash until their database is up, so only one that Docker has given up on fails early.
        if let Some(dead) =
            (containers.iter()).find(|container| container.state == "exited" && !is_up(container))
        {
            Verdict::Unhealthy(Some(dead))
        } else if is_failing && elapsed >= timeout {
            Verdict::Unhealthy(culprit)
        } else if !is_failing && elapsed >= self.unchanged_since + SETTLE_TIME {
            Verdict::Healthy
        } else {
            Verdict::Undecided
        }
    }
}

fn is_up(container: &AppContainer) -> bool {
    match container.state.as_str() {
        "running" => container
            .health
            .as_deref()
            .is_none_or(|health| health == "healthy"),
        "exited" => container.exit_code == 0,
        _ => false,
    }
}

/// Says what is wrong with a container that has not come up.
pub(super) fn describe(container: &AppContainer) -> String {
    let AppContainer {
        service,
        state,
        exit_code,
        restarts,
        ..
    } = container;
    match state.as_str() {
        "exited" => format!("{service} exited with status {exit_code}"),
        _ if *restarts > 0 => format!("{service} keeps restarting"),
        "running" => format!("{service} does not pass its health check"),
        _ => format!("{service} is {state}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the second and the text of the verdict on a container that `change` describes for each second.
    fn verdict(change: impl Fn(&mut AppContainer, u32)) -> (u32, String) {
        let mut watch = HealthWatch::default();
        let judge = |second: u32| {
            let mut container = AppContainer {
                name: "app-web-1".into(),
                service: "web".into(),
                image: "nginx".into(),
                state: "running".into(),
                health: None,
                exit_code: 0,
                restarts: 0,
                ports: Vec::new(),
            };
            change(&mut container, second);
            match watch.judge(
                &[container],
                Duration::from_secs(second.into()),
                Duration::from_secs(60),
            ) {
                Verdict::Undecided => None,
                Verdict::Healthy => Some((second, "healthy".to_owned())),
                Verdict::Unhealthy(culprit) => Some((second, describe(culprit.unwrap()))),
            }
        };
        (0..1_000).find_map(judge).unwrap()
    }

    #[test]
    fn container_that_stays_up_or_finishes_is_healthy_even_after_a_bad_start() {
        assert_eq!(verdict(|_, _| {}), (15, "healthy".into()));
        assert_eq!(
            verdict(|web, _| web.state = "exited".into()),
            (15, "healthy".into())
        );
        assert_eq!(
            verdict(|web, second| web.restarts = second.min(5)),
            (20, "healthy".into())
        );
        let slow = verdict(|web, second| {
            web.health = Some(if second < 59 { "unhealthy" } else { "healthy" }.into());
        });
        assert_eq!(slow, (74, "healthy".into()));
    }

    #[test]
    fn crash_fails_at_once_and_other_faults_at_the_timeout() {
        let crashed = verdict(|web, _| (web.state, web.exit_code) = ("exited".into(), 3));
        assert_eq!(crashed, (0, "web exited with status 3".into()));
        let always_seen_running = verdict(|web, second| web.restarts = second / 7);
        assert_eq!(always_seen_running, (63, "web keeps restarting".into()));
        let stuck = verdict(|web, _| web.health = Some("starting".into()));
        assert_eq!(stuck, (60, "web does not pass its health check".into()));
    }
}
