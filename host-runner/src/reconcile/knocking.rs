//! Whether a guest serves that shows no login on its console, as appliances and Windows do not.

use std::net::SocketAddr;
use std::time::Duration;

use api::{Progress, Timestamp};
use futures::future::join_all;
use tokio::net::TcpStream;

use crate::ledger::Launch;

/// How long its console has the first word, in milliseconds: a port may answer before anybody can log in.
const CONSOLE_FIRST_MS: i64 = 60_000;
/// How long an answer may take. The guest is on this machine.
const DEADLINE: Duration = Duration::from_millis(250);

/// Whether one that is not known to be ready takes a connection at one of its ports. It needs an address for that: an engine that publishes a port takes
/// connections whether or not its guest does.
pub async fn answers(launch: &Launch, now: Timestamp) -> bool {
    let is_late = |since: Timestamp| now.unix_ms().saturating_sub(since.unix_ms()) >= CONSOLE_FIRST_MS;
    let is_asked =
        launch.has_port && launch.progress < Progress::Ready && launch.started_at.is_some_and(is_late);
    let Some(address) = launch.address.filter(|_| is_asked) else {
        return false;
    };
    let knocks = launch.ports.iter().map(|port| {
        let knock = TcpStream::connect(SocketAddr::from((address, port.guest)));
        tokio::time::timeout(DEADLINE, knock)
    });
    let answers = join_all(knocks).await;
    answers.iter().any(|answer| matches!(answer, Ok(Ok(_))))
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use api::PublishedPort;

    use super::*;
    use crate::admission::tests::launch;

    #[tokio::test]
    async fn a_guest_with_an_address_is_asked_after_a_minute_and_one_port_that_answers_is_enough() {
        let at = |second: i64| Timestamp::from_unix_ms(second * 1000).unwrap();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = |guest| PublishedPort {
            guest,
            host: 1,
            open: false,
            pool: None,
        };
        // Nobody can listen on port 0.
        let deaf = Launch {
            address: Some(Ipv4Addr::LOCALHOST),
            has_port: true,
            started_at: Some(at(0)),
            ports: vec![port(0)],
            ..launch(1, false)
        };
        let mut serves = deaf.clone();
        serves.ports.push(port(listener.local_addr().unwrap().port()));
        assert!(answers(&serves, at(60)).await);
        assert!(!answers(&serves, at(59)).await);
        assert!(!answers(&deaf, at(60)).await);
        serves.has_port = false;
        assert!(!answers(&serves, at(60)).await);
    }
}
