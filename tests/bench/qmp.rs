//! A minimal QMP client, for baselines that drive QEMU by hand.

use std::error::Error;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

type BenchResult<T> = Result<T, Box<dyn Error>>;

const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// The same interval as the agent uses.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub struct Qmp(BufReader<UnixStream>);

impl Qmp {
    pub fn connect(socket: &Path) -> BenchResult<Self> {
        let mut qmp = Self(BufReader::new(connect(socket)?));
        qmp.execute("qmp_capabilities", &json!({}))?;
        Ok(qmp)
    }

    pub fn execute(&mut self, command: &str, arguments: &Value) -> BenchResult<Value> {
        let request = json!({"execute": command, "arguments": arguments});
        writeln!(self.0.get_mut(), "{request}")?;
        loop {
            let mut line = String::new();
            self.0.read_line(&mut line)?;
            let mut reply: Value = serde_json::from_str(&line)?;
            if reply.get("error").is_some() {
                return Err(format!("{command}: {reply}").into());
            }
            if let Some(result) = reply.get_mut("return") {
                return Ok(result.take());
            }
        }
    }

    pub fn poll_until(&mut self, command: &str, condition: impl Fn(&Value) -> bool) -> BenchResult<()> {
        let started = Instant::now();
        while !condition(&self.execute(command, &json!({}))?) {
            if started.elapsed() > STEP_TIMEOUT {
                return Err(format!("timed out polling {command}").into());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}

/// Connects to a QEMU socket, retrying until it exists.
pub fn connect(socket: &Path) -> BenchResult<UnixStream> {
    let started = Instant::now();
    let stream = loop {
        match UnixStream::connect(socket) {
            Ok(stream) => break stream,
            Err(_) if started.elapsed() < STEP_TIMEOUT => std::thread::sleep(POLL_INTERVAL),
            Err(err) => return Err(err.into()),
        }
    };
    stream.set_read_timeout(Some(STEP_TIMEOUT))?;
    Ok(stream)
}
