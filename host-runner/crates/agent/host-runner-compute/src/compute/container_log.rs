//! Reads a container's output: from its guest, or from what the last run has left on the host.

use api::{ApiError, ContainerLog, ErrorCode};
use uuid::Uuid;

use crate::compute::manager::{InstanceError, InstanceManager};
use crate::compute::reconciler::LAST_LOG_FILE;
use crate::hypervisor::console::replay::read_history;

impl InstanceManager {
    pub async fn container_log(&self, id: Uuid, after: u64) -> Result<ContainerLog, ApiError> {
        let record = self
            .registry
            .get(id)
            .await
            .ok_or_else(|| InstanceError::NotFound { id }.to_api())?;
        if !record.spec.is_container() {
            let message = format!(
                "{} does not run a container image; open its console instead",
                record.spec.name
            );
            return Err(ApiError::new(ErrorCode::ContainerFailed, message).with("why", "no_container"));
        }
        let log = |bytes: &[u8], next| {
            Ok(ContainerLog {
                text: String::from_utf8_lossy(bytes).into_owned(),
                next,
            })
        };
        let has_responded = record
            .launch
            .as_ref()
            .is_some_and(|launch| launch.container.is_some());
        let mut failure = None;
        if let Some(agent) = self.reconciler.guest_agent(&record).filter(|_| has_responded) {
            match agent.container_log(after).await {
                Ok((bytes, next)) => return log(&bytes, next),
                Err(error) => failure = Some(error),
            }
        }
        let saved = tokio::fs::read(self.files.state_dir(id).join(LAST_LOG_FILE))
            .await
            .unwrap_or_default();
        match (saved.split_first_chunk(), failure) {
            (Some((next, bytes)), _) => {
                let next = u64::from_be_bytes(*next);
                let new = next
                    .checked_sub(after)
                    .and_then(|count| usize::try_from(count).ok());
                log(
                    &bytes[new.map_or(0, |new| bytes.len().saturating_sub(new))..],
                    next,
                )
            }
            (None, Some(failure)) => Err(failure.into()),
            // After a power cut, only the console has the output.
            (None, None) if after == 0 && !record.intent.wanted_running => {
                log(&read_history(&self.files.runtime_dir(id)), 0)
            }
            (None, None) => log(&[], after),
        }
    }
}
