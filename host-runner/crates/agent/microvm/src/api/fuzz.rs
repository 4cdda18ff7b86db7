//! Fuzz target for the control API.

use std::path::Path;
use std::sync::mpsc::sync_channel;

use microvm_api::VmIdentity;

use super::{ApiAction, ApiServer, http, route_request};
use crate::command::VmCommand;
use crate::snapshot;

/// Processes `data` as a client request.
///
/// # Panics
///
/// Panics if the API panics or accepts a snapshot name that escapes the snapshot directory.
pub fn fuzz(data: &[u8]) {
    let mut response = Vec::new();
    let mut stream = data;
    let request = match http::read_request(&mut stream) {
        Ok(request) => request,
        Err(error) => {
            if let Some(status) = error.status() {
                let _written = http::write_response(&mut response, status, &error.to_string());
            }
            return;
        }
    };
    let action = route_request(&request, Vec::new());
    if let Ok(ApiAction::Command(VmCommand::Snapshot { name, .. })) = &action
        && let Ok(dir) = snapshot::resolve_path(Some(Path::new("/snapshots")), name)
    {
        assert_eq!(dir.parent(), Some(Path::new("/snapshots")), "{name}");
        assert!(dir.file_name().is_some(), "{name}");
    }
    // No state driver is running, so valid commands fail with a 503 response.
    let (events, _) = sync_channel(1);
    let api = ApiServer {
        identity: VmIdentity {
            id: "fuzz".to_owned(),
            vcpus: 1,
            memory_mib: 32,
            version: "0".to_owned(),
        },
        events,
        broadcaster: std::sync::Arc::default(),
        exit_recorder: std::sync::Arc::default(),
        exit_process: |_| {},
    };
    let (status, body) = match action {
        // An event stream would never finish.
        Ok(ApiAction::StreamEvents) => return,
        Ok(ApiAction::Kill) => api.kill(),
        Ok(ApiAction::Command(command)) => api.handle_command(command, Box::new(|| false)),
        Err(rejection) => rejection,
    };
    let _written = http::write_response(&mut response, status, &body);
}
