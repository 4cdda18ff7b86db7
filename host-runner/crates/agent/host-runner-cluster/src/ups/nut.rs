//! A client for the network protocol of NUT's `upsd`. Source: RFC 9271.

use std::time::Duration;

use api::{ApiError, ErrorCode, UpsSettings};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

/// Time limit for connecting, logging in and one reading together.
const POLL_TIMEOUT: Duration = Duration::from_secs(5);
const LINE_BYTES_MAX: u64 = 1024;

/// Why a UPS cannot be read. No message quotes the server, which may be any service.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NutError {
    #[error("cannot reach the NUT server: {0}; check its address, and LISTEN in upsd.conf")]
    Unreachable(String),
    #[error("the NUT server has no UPS with this name; `upsc -l` lists them")]
    UnknownUps,
    #[error("the NUT server rejected the login; check the user and password in upsd.users")]
    AccessDenied,
    #[error("the NUT server has no current data from the UPS; check its driver and cable")]
    NoData,
    #[error("the server does not speak the NUT protocol; check the port")]
    Protocol,
}

impl From<std::io::Error> for NutError {
    fn from(error: std::io::Error) -> Self {
        Self::Unreachable(error.to_string())
    }
}

impl From<NutError> for ApiError {
    fn from(error: NutError) -> Self {
        let why = match error {
            NutError::Unreachable(_) => "unreachable",
            NutError::UnknownUps => "unknown_ups",
            NutError::AccessDenied => "access_denied",
            NutError::NoData => "no_data",
            NutError::Protocol => "protocol",
        };
        Self::new(ErrorCode::UpsFailed, error.to_string()).with("why", why)
    }
}

/// The variables that the agent reads from a UPS.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UpsReading {
    /// `ups.status`: flags separated by spaces, such as `OB LB`.
    pub status: String,
    pub charge_percent: Option<u8>,
    pub runtime_s: Option<u32>,
}

impl UpsReading {
    pub fn has(&self, flag: &str) -> bool {
        self.status.split(' ').any(|present| present == flag)
    }
}

/// Reads one UPS over a connection that stays open, because a login lasts only as long as its connection.
pub struct NutClient {
    settings: UpsSettings,
    password: Option<String>,
    connection: Option<BufReader<TcpStream>>,
    is_login_rejected: bool,
}

impl NutClient {
    pub fn new(settings: UpsSettings, password: Option<String>) -> Self {
        Self {
            settings,
            password,
            connection: None,
            is_login_rejected: false,
        }
    }

    /// Returns whether the server rejected the latest login. Reading needs none, and so continues.
    pub fn is_login_rejected(&self) -> bool {
        self.is_login_rejected
    }

    /// Reads the UPS, connecting first if necessary.
    pub async fn poll(&mut self) -> Result<UpsReading, NutError> {
        let result = tokio::time::timeout(POLL_TIMEOUT, self.read()).await;
        result.unwrap_or_else(|_| {
            Err(NutError::Unreachable(format!(
                "no response within {} s",
                POLL_TIMEOUT.as_secs()
            )))
        })
    }

    async fn read(&mut self) -> Result<UpsReading, NutError> {
        // Put back only after a complete exchange, so that a late response is never taken for the next one.
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let name = &self.settings.name;
        let status = variable(&mut connection, name, "ups.status")
            .await?
            .ok_or(NutError::NoData)?;
        let charge = variable(&mut connection, name, "battery.charge").await?;
        let runtime = variable(&mut connection, name, "battery.runtime").await?;
        self.connection = Some(connection);
        Ok(UpsReading {
            status,
            charge_percent: charge
                .and_then(|text| whole_part::<u8>(&text))
                .map(|percent| percent.min(100)),
            runtime_s: runtime.and_then(|text| whole_part(&text)),
        })
    }

    async fn connect(&mut self) -> Result<BufReader<TcpStream>, NutError> {
        let UpsSettings {
            name,
            server,
            port,
            user,
            ..
        } = &self.settings;
        let mut connection = BufReader::new(TcpStream::connect((server.as_str(), *port)).await?);
        if let Some(user) = user {
            // Only a NUT server gets to see the password.
            variable(&mut connection, name, "ups.status").await?;
            let password = self.password.as_deref().unwrap_or_default();
            request(&mut connection, &format!("USERNAME {}", quote(user))).await?;
            request(&mut connection, &format!("PASSWORD {}", quote(password))).await?;
            let response = request(&mut connection, &format!("LOGIN {name}")).await?;
            self.is_login_rejected = !response.starts_with("OK");
        }
        Ok(connection)
    }
}

async fn request(connection: &mut BufReader<TcpStream>, command: &str) -> Result<String, NutError> {
    connection
        .get_mut()
        .write_all(format!("{command}\n").as_bytes())
        .await?;
    let mut line = Vec::new();
    connection
        .take(LINE_BYTES_MAX)
        .read_until(b'\n', &mut line)
        .await?;
    match line.last() {
        Some(b'\n') => Ok(String::from_utf8_lossy(&line).trim_end().to_owned()),
        Some(_) => Err(NutError::Protocol),
        None => Err(NutError::Unreachable("it closed the connection".to_owned())),
    }
}

/// Returns a variable's value, or `None` if the UPS does not have it.
async fn variable(
    connection: &mut BufReader<TcpStream>,
    ups: &str,
    name: &str,
) -> Result<Option<String>, NutError> {
    parse_variable(
        &request(connection, &format!("GET VAR {ups} {name}")).await?,
        name,
    )
}

fn parse_variable(response: &str, name: &str) -> Result<Option<String>, NutError> {
    let words: Vec<&str> = response.splitn(4, ' ').collect();
    match words[..] {
        ["VAR", _, variable, value] if variable == name => Ok(Some(value.trim_matches('"').to_owned())),
        ["ERR", "VAR-NOT-SUPPORTED", ..] => Ok(None),
        ["ERR", "UNKNOWN-UPS", ..] => Err(NutError::UnknownUps),
        ["ERR", "ACCESS-DENIED", ..] => Err(NutError::AccessDenied),
        ["ERR", "DATA-STALE" | "DRIVER-NOT-CONNECTED", ..] => Err(NutError::NoData),
        _ => Err(NutError::Protocol),
    }
}

/// Parses a number such as `97.5`, rounding down.
fn whole_part<T: std::str::FromStr>(text: &str) -> Option<T> {
    text.split('.').next()?.trim().parse().ok()
}

fn quote(text: &str) -> String {
    let escaped = text
        .replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('#', "\\#");
    format!("\"{escaped}\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_of_upsd_are_parsed() {
        let parse = |response| parse_variable(response, "ups.status");
        assert_eq!(
            parse("VAR rack ups.status \"FSD OB LB\""),
            Ok(Some("FSD OB LB".to_owned()))
        );
        assert_eq!(parse("ERR VAR-NOT-SUPPORTED"), Ok(None));
        assert_eq!(parse("ERR DATA-STALE"), Err(NutError::NoData));
        for foreign in ["", "SSH-2.0-OpenSSH_9.2", "VAR rack battery.charge \"5\""] {
            assert_eq!(parse(foreign), Err(NutError::Protocol));
        }
        assert_eq!(
            ["9.5", "100", "-1", ""].map(whole_part::<u8>),
            [Some(9), Some(100), None, None]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn silent_server_is_given_up_on() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let settings = serde_json::json!({"name": "rack", "server": "127.0.0.1", "port": port});
        let mut client = NutClient::new(serde_json::from_value(settings).unwrap(), None);
        assert_eq!(
            client.poll().await,
            Err(NutError::Unreachable("no response within 5 s".to_owned()))
        );
    }
}
