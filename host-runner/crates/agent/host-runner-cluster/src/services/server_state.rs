//! Builds the HAProxy server state file, which preserves across a reload which servers are down. Performs no
//! I/O.
//!
//! Without it, HAProxy treats every server as up until its first health check, and sends traffic to hung
//! members. Source: HAProxy management guide, "show servers state".

use std::net::SocketAddr;

use super::backend::{Backend, BackendServer};

/// First line of a server state file.
const FORMAT_VERSION: &str = "1";
/// `srv_op_state` of a server that is down.
const OP_STATE_DOWN: &str = "0";

/// Filters the output of `show servers state` to the servers that are down and whose address is unchanged. A
/// port in the state file overrides the configuration (HAProxy issue 2103).
pub fn retain_down_servers(dump: &str, backends: &[Backend]) -> String {
    let should_retain = |line: &&str| {
        let fields: Vec<&str> = line.split(' ').collect();
        let ([_, _, _, name, address, OP_STATE_DOWN, ..], Some(port)) = (fields.as_slice(), fields.get(18))
        else {
            return false;
        };
        let (Ok(address), Ok(port)) = (address.parse(), port.parse()) else {
            return false;
        };
        let is_same_server = |server: &BackendServer| {
            server.address == SocketAddr::new(address, port) && server.id.to_string() == *name
        };
        backends
            .iter()
            .flat_map(|backend| &backend.members)
            .any(is_same_server)
    };
    let mut lines = dump.lines();
    let is_known_format = lines.next() == Some(FORMAT_VERSION);
    let retained = [FORMAT_VERSION]
        .into_iter()
        .chain(lines.filter(|line| is_known_format && should_retain(line)));
    retained.flat_map(|line| [line, "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn only_down_servers_with_unchanged_address_are_retained() {
        let [down, up, readdressed, removed] = [1, 2, 3, 4].map(Uuid::from_u128);
        let backend = Backend {
            members: [down, up, readdressed]
                .map(|id| BackendServer::new(id, ([10, 77, 1, 2], 80).into()))
                .to_vec(),
            ..Backend::default()
        };
        // The format of HAProxy 2.6.
        let line = |id, state, port| {
            format!("3 b 2 {id} 10.77.1.2 {state} 0 1 1 1 8 2 0 6 0 0 0 - {port} - 0 {port} - - 0\n")
        };
        let all = [
            line(down, 0, 80),
            line(up, 2, 80),
            line(readdressed, 0, 81),
            line(removed, 0, 80),
        ]
        .concat();
        let retained = |version| {
            retain_down_servers(
                &format!("{version}\n# be_id be_name\n{all}\n"),
                std::slice::from_ref(&backend),
            )
        };
        assert_eq!(retained(1), format!("1\n{}", line(down, 0, 80)));
        assert_eq!(retained(2), "1\n");
        assert_eq!(retain_down_servers("", &[]), "1\n");
    }
}
