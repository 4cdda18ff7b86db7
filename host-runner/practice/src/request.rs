//! The requests that the page sends to the practice pool.

/// Handles the page's requests.
#[derive(Debug, Default)]
pub struct Engine;

impl Engine {
    /// Handles one request.
    pub fn handle_json(&mut self, request: &str) -> String {
        request.to_owned()
    }
}
