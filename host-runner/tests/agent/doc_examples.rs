//! Runs the `curl` examples of the documentation against an agent.

use std::process::Command;

use api::Image;
use serde_json::Value;

use crate::support::{AgentOptions, DEFAULT_TIMEOUT, TestAgent, eventually};

/// Documents that contain `curl` examples.
const DOCUMENTS: [&str; 2] = ["docs/README.md", "docs/automation.md"];

#[tokio::test(flavor = "multi_thread")]
async fn documented_curl_commands_succeed() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let socket = agent.socket();
    let mut command_count = 0;
    for document in DOCUMENTS {
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(document);
        let text = std::fs::read_to_string(&path).expect("cannot read the document");
        for line in text.lines().filter(|line| line.starts_with("curl ")) {
            command_count += 1;
            let command = [
                "/run/host-runner/api.sock",
                "$XDG_RUNTIME_DIR/host-runner/api.sock",
            ]
            .iter()
            .fold(line.to_owned(), |line, default_socket| {
                line.replace(default_socket, &socket.display().to_string())
            });
            assert_ne!(
                command, line,
                "{document}: the example does not use a default socket path: {line}"
            );
            let output = Command::new("sh")
                .args(["-c", &format!("{command}\n")])
                .output()
                .expect("cannot run sh");
            let response: Value = serde_json::from_slice(&output.stdout)
                .unwrap_or_else(|error| panic!("{document}: {line}: {error}: {output:?}"));
            assert!(response.get("code").is_none(), "{document}: {line}: {response}");
        }
    }
    assert!(command_count >= 4, "found only {command_count} curl examples");
}

#[tokio::test(flavor = "multi_thread")]
async fn documented_chunked_upload_script_creates_image() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let mut blocks = include_str!("../../docs/automation.md").split("```");
    let script = blocks.find(|block| block.contains("/file?at="));
    let script = script.and_then(|block| block.strip_prefix("sh")).unwrap();
    let script = script.replace("/run/host-runner/api.sock", agent.socket().to_str().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let mut disk = std::fs::read(crate::boot_loader::create_disk()).unwrap();
    disk.resize(17 << 20, 1);
    std::fs::write(dir.path().join("shop.vmdk"), disk).unwrap();

    let mut shell = Command::new("sh");
    let output = shell.args(["-c", &script]).current_dir(&dir).output().unwrap();

    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    eventually("the image exists", DEFAULT_TIMEOUT, async || {
        let images: Vec<Image> = agent.get("/v1/images").await;
        images.into_iter().find(|image| image.name == "shop")
    })
    .await;
}
