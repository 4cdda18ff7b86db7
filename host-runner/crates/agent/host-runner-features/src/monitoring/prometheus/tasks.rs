//! Metrics of the tasks. Every kind has its series from the start, so that `increase()` sees the first task.

use api::{TaskKind, TaskState};

use super::ScrapeInputs;
use super::exposition::{Exposition, variants};

const RESULTS: [(TaskState, &str); 3] = [
    (TaskState::Succeeded, "succeeded"),
    (TaskState::Failed, "failed"),
    (TaskState::Cancelled, "cancelled"),
];

pub fn collect(out: &mut Exposition, inputs: &ScrapeInputs) {
    let kinds = variants::<TaskKind>();
    let of_kind = |kind: TaskKind| inputs.tasks.iter().filter(move |task| task.kind == kind);
    let mut group = out.for_each(
        kinds
            .iter()
            .map(|(kind, name)| (vec![("kind", name.clone())], *kind)),
    );
    group.gauge("tasks_running", "Number of running tasks.", |kind| {
        of_kind(*kind)
            .filter(|task| task.state == TaskState::Running)
            .count()
    });
    group.gauge(
        "tasks_failed",
        "Number of failed or interrupted tasks that nobody has retried or dismissed.",
        |kind| of_kind(*kind).filter(|task| task.needs_attention()).count(),
    );

    let results = kinds.iter().flat_map(|(kind, name)| {
        RESULTS.map(|(state, result)| {
            let labels = vec![("kind", name.clone()), ("result", result.to_owned())];
            (labels, (*kind, state))
        })
    });
    out.for_each(results).counter(
        "tasks_finished_total",
        "Number of tasks that have ended since the agent started.",
        |key| inputs.finished_tasks.get(key).copied().unwrap_or(0),
    );
}
