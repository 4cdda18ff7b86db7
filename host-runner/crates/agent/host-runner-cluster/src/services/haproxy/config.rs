//! Renders the load balancer's HAProxy configuration. Performs no I/O.
//!
//! The only user-supplied text is the health check paths, which
//! [validation](crate::cluster::service_registry::validate_service) restricts to characters that have no special
//! meaning to HAProxy, and domain names.

use std::fmt::{self, Display, Formatter};
use std::path::Path;

use super::listeners::{IpFamily, frontend_name};
use super::paths::HaproxyPaths;
use crate::cluster::names::CONSOLE_PROXY_ADDRESS;
use crate::services::backend::{
    AcmeResponder, Backend, BackendServer, NameRouter, RoutingRule, ServerTransport,
};
use crate::services::health_check::{CONNECT_TIMEOUT, RESPONSE_TIMEOUT};

/// Name prefix of the backend that carries a service's traffic.
pub const TRAFFIC_BACKEND: &str = "b-";
/// Name prefix of the backend that only checks the members of a service with a primary.
pub const STANDBY_BACKEND: &str = "s-";
/// Name of the server that holds requests for a service that is scaled to zero.
const ACTIVATOR_SERVER: &str = "waiting";
/// HAProxy's longest timeout is 24.8 days. TCP keepalive closes connections to dead peers instead.
const IDLE_TIMEOUT: &str = "24d";
const TLS_OPTIONS: &str = "ssl-default-bind-options ssl-min-ver TLSv1.2";

/// A complete HAProxy configuration, rendered through `Display`.
#[derive(Debug)]
pub struct HaproxyConfig<'a> {
    pub backends: &'a [Backend],
    pub paths: &'a HaproxyPaths,
    /// The user and group of the workers.
    pub user: Option<&'a str>,
}

impl Display for HaproxyConfig<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.write_global(f)?;
        write_defaults(f)?;
        if self.backends.iter().any(uses_stick_table) {
            self.write_peers(f)?;
        }
        for backend in self.backends {
            self.write_frontend(f, backend, IpFamily::V4)?;
            if backend.listens_on_ipv6 {
                self.write_frontend(f, backend, IpFamily::V6)?;
            }
            write_traffic_backend(f, backend)?;
            if backend.primary_path.is_some() {
                write_standby_backend(f, backend)?;
            }
        }
        Ok(())
    }
}

impl HaproxyConfig<'_> {
    fn write_global(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let stats_socket = self.paths.stats_socket.display();
        writeln!(f, "global\n  {TLS_OPTIONS}\n  localpeer local")?;
        writeln!(
            f,
            "  stats socket {stats_socket} mode 600 level operator expose-fd listeners"
        )?;
        writeln!(f, "  server-state-file {}", self.paths.server_state.display())?;
        if self.backends.iter().any(|backend| backend.router.is_some()) {
            // All names share the domain's cookies, and those of single sign-on exceed the default of 16 KiB.
            writeln!(f, "  tune.bufsize 32768\n  tune.http.maxhdr 256")?;
        }
        if let Some(user) = self.user {
            writeln!(f, "  user {user}\n  group {user}")?;
        }
        Ok(())
    }

    fn write_peers(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "peers reload\n  bind unix@{} mode 600",
            self.paths.peer_socket.display()
        )?;
        if let Some(user) = self.user {
            write!(f, " user {user}")?;
        }
        writeln!(f, "\n  server local")
    }

    fn write_frontend(&self, f: &mut Formatter<'_>, backend: &Backend, family: IpFamily) -> fmt::Result {
        let Some(port) = backend.port else { return Ok(()) };
        writeln!(f, "frontend {}", frontend_name(backend.id, port, family))?;
        match family {
            IpFamily::V4 => write!(f, "  bind :{port}")?,
            // On a dual-stack socket, members would see IPv4 clients as `::ffff:a.b.c.d`.
            IpFamily::V6 => write!(f, "  bind :::{port} v6only")?,
        }
        let proxies = backend.router.as_ref().and_then(|router| router.proxies.as_ref());
        if proxies.is_some() {
            write!(f, " accept-proxy")?;
        }
        if let Some(pem) = &backend.certificate {
            let protocols = if backend.is_http { " alpn h2,http/1.1" } else { "" };
            write!(f, " ssl crt {}{protocols}", self.paths.certificate(pem).display())?;
        }
        writeln!(f)?;

        // This rule sees the connection's own address, and all later ones the client's.
        if let Some(proxies) = proxies {
            writeln!(f, "  tcp-request connection reject unless {{ src {proxies} }}")?;
        }
        // The certificate authority is on the Internet, so its challenges have to be told apart by the request.
        let answers_challenges = backend.is_http && backend.acme.is_some();
        if let Some(lan) = &backend.lan_only {
            write_source_acl(f, "lan", lan.networks())?;
            if !answers_challenges {
                writeln!(f, "  tcp-request connection reject unless lan")?;
            }
        }

        if backend.router.is_some() {
            // Programs believe these headers, so none may come from the client. The backend adds X-Forwarded-For.
            writeln!(
                f,
                "  http-request del-header x-forwarded- -m beg\n  http-request del-header Forwarded"
            )?;
            writeln!(f, "  http-request set-header X-Real-IP %[src]")?;
        }
        if backend.is_http && backend.certificate.is_some() {
            writeln!(f, "  http-request set-header X-Forwarded-Proto https")?;
        }

        if backend.is_http {
            // Without this option, a reload closes keep-alive connections while a request may be in flight.
            writeln!(f, "  mode http\n  option idle-close-on-response")?;
            if let Some(responder) = &backend.acme {
                write_acme_responder(f, responder)?;
                if backend.lan_only.is_some() {
                    writeln!(f, "  http-request reject unless lan")?;
                }
            }
            if let Some(router) = &backend.router {
                self.write_router(f, router)?;
            }
        } else {
            writeln!(f, "  mode tcp\n  timeout client {IDLE_TIMEOUT}")?;
        }
        writeln!(f, "  default_backend {TRAFFIC_BACKEND}{}", backend.id)
    }

    /// A name that a client's rule lacks leads to the default backend. No later rule is tried.
    fn write_router(&self, f: &mut Formatter<'_>, router: &NameRouter) -> fmt::Result {
        for (index, rule) in router.rules.iter().enumerate() {
            let acl = format!("clients_{index}");
            write_source_acl(f, &acl, &rule.clients)?;

            let map = self.paths.map(&routing_map(rule));
            write!(
                f,
                "  use_backend %[req.hdr(host),field(1,:),lower,map({})]",
                map.display()
            )?;
            if !rule.clients.is_empty() {
                write!(f, " if {acl}")?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

/// Each network has its own line, because HAProxy reads at most 64 words of one.
fn write_source_acl(f: &mut Formatter<'_>, name: &str, networks: &[impl Display]) -> fmt::Result {
    networks
        .iter()
        .try_for_each(|network| writeln!(f, "  acl {name} src {network}"))
}

/// Returns the text of a rule's map file.
pub fn routing_map(rule: &RoutingRule) -> String {
    let lines = rule
        .routes
        .iter()
        .map(|(host, backend)| format!("{host} {TRAFFIC_BACKEND}{backend}\n"));
    lines.collect::<Vec<_>>().concat()
}

/// Returns the smallest configuration that loads a certificate as a service does. It is only checked, never
/// run.
pub fn certificate_check(certificate: Option<&Path>) -> String {
    let tls = certificate.map(|path| format!(" ssl crt {}", path.display()));
    let tls = tls.unwrap_or_default();
    format!("global\n  {TLS_OPTIONS}\nfrontend check\n  timeout client 1s\n  bind 127.0.0.1:1{tls}\n")
}

/// The answer is the challenge's token and the account's thumbprint. Source: RFC 8555, 8.3.
fn write_acme_responder(f: &mut Formatter<'_>, responder: &AcmeResponder) -> fmt::Result {
    for domain in &responder.domains {
        writeln!(f, "  acl acme_domain req.hdr(host),field(1,:) -i {domain}")?;
    }
    writeln!(
        f,
        "  acl acme_path path_reg '^/[.]well-known/acme-challenge/[-_A-Za-z0-9]+$'"
    )?;
    let answer = format!("%[path,field(-1,/)].{}", responder.thumbprint);
    writeln!(
        f,
        "  http-request return status 200 content-type text/plain lf-string '{answer}' if acme_domain acme_path"
    )
}

fn write_defaults(f: &mut Formatter<'_>) -> fmt::Result {
    writeln!(f, "defaults")?;
    writeln!(f, "  timeout connect {}ms", CONNECT_TIMEOUT.as_millis())?;
    writeln!(f, "  timeout check {}ms", RESPONSE_TIMEOUT.as_millis())?;
    writeln!(
        f,
        "  timeout client 5m\n  timeout server 5m\n  timeout http-request 30s"
    )?;
    // Applies to upgraded HTTP connections, such as WebSockets.
    writeln!(f, "  timeout tunnel {IDLE_TIMEOUT}")?;
    // The kernel's default of two hours exceeds the idle timeout of many NAT routers.
    for side in ["clitcpka", "srvtcpka"] {
        writeln!(
            f,
            "  option {side}\n  {side}-idle 60s\n  {side}-intvl 15s\n  {side}-cnt 8"
        )?;
    }
    writeln!(
        f,
        "  retries 3\n  option redispatch\n  load-server-state-from-file global"
    )?;
    writeln!(f, "  default-server inter 1s fall 2 rise 1")
}

fn uses_stick_table(backend: &Backend) -> bool {
    backend.is_sticky && !backend.is_http
}

fn write_traffic_backend(f: &mut Formatter<'_>, backend: &Backend) -> fmt::Result {
    writeln!(f, "backend {TRAFFIC_BACKEND}{}", backend.id)?;
    // A name has one server, and counting its connections would take a lock for every request.
    if backend.transport == ServerTransport::Plain {
        writeln!(f, "  balance leastconn")?;
    }
    if backend.is_http {
        writeln!(f, "  mode http\n  option forwardfor")?;
    } else {
        writeln!(f, "  mode tcp\n  timeout server {IDLE_TIMEOUT}")?;
    }
    if backend.router.is_some() {
        writeln!(
            f,
            "  http-request return status 404 content-type text/plain string 'This name is not published here.'"
        )?;
    }
    if backend.transport != ServerTransport::Plain {
        writeln!(f, "  timeout server 1h")?;
    }
    if backend.transport == ServerTransport::WebConsole {
        // The console uses no cookies, and an app on a sibling name can set some for the whole domain.
        writeln!(f, "  http-request del-header Cookie")?;
    }
    for (network, is_allowed) in &backend.client_rules {
        let action = if *is_allowed { "allow" } else { "deny" };
        writeln!(f, "  http-request {action} if {{ src {network} }}")?;
    }
    // Many browsers can share one address, so HTTP clients are recognized by a cookie.
    let uses_cookie = backend.is_sticky && backend.is_http;
    if uses_cookie {
        writeln!(f, "  cookie millpond insert indirect nocache httponly")?;
    }
    if uses_stick_table(backend) {
        // An IPv6 table holds IPv4 addresses too.
        writeln!(
            f,
            "  stick-table type ipv6 size 100k expire 30m peers reload\n  stick on src"
        )?;
    }
    write_http_check(
        f,
        backend.primary_path.as_deref().or(backend.check_path.as_deref()),
    )?;
    if backend.members.iter().any(|member| member.is_remote_backup) {
        // By default only the first backup server gets traffic.
        writeln!(f, "  option allbackups")?;
    }
    for member in &backend.members {
        write_server(f, member)?;
        // After a reload every server counts as up until its first check. As a backup, a standby gets no
        // traffic during that time, yet takes over once it is the only server up, even if no agent is
        // running.
        let is_standby = backend.primary_path.is_some() && backend.primary != Some(member.id);
        if member.is_remote_backup || is_standby {
            write!(f, " backup")?;
        }
        if member.sends_proxy_header {
            write!(f, " send-proxy-v2")?;
        }
        match backend.transport {
            ServerTransport::Plain | ServerTransport::Published { uses_tls: false } => {}
            // The connection stays on this host, or within WireGuard.
            ServerTransport::Published { uses_tls: true } => {
                write!(f, " ssl check-ssl verify none sni req.hdr(host),field(1,:)")?;
            }
            ServerTransport::WebConsole => write!(f, " ssl verify none source {CONSOLE_PROXY_ADDRESS}")?,
        }
        if uses_cookie {
            write!(f, " cookie {}", member.id)?;
        }
        if backend.primary_path.is_some() {
            // Clients of a demoted primary would hang, or could only read.
            write!(f, " on-marked-down shutdown-sessions")?;
        }
        writeln!(f)?;
    }
    if let Some(socket) = &backend.activator_socket {
        writeln!(f, "  server {ACTIVATOR_SERVER} unix@{} backup", socket.display())?;
    }
    Ok(())
}

fn write_standby_backend(f: &mut Formatter<'_>, backend: &Backend) -> fmt::Result {
    writeln!(f, "backend {STANDBY_BACKEND}{}", backend.id)?;
    write_http_check(f, backend.check_path.as_deref())?;
    for member in &backend.members {
        write_server(f, member)?;
        writeln!(f)?;
    }
    Ok(())
}

/// Configures the same request as the agent's own [probe](crate::services::health_check::probe). `bc_dst` is
/// the member's address.
fn write_http_check(f: &mut Formatter<'_>, path: Option<&str>) -> fmt::Result {
    let Some(path) = path else { return Ok(()) };
    writeln!(f, "  option httpchk")?;
    writeln!(
        f,
        "  http-check send meth GET uri {path} ver HTTP/1.1 hdr Host %[bc_dst]"
    )
}

fn write_server(f: &mut Formatter<'_>, member: &BackendServer) -> fmt::Result {
    let check_port = member.check_address.port();
    write!(
        f,
        "  server {} {} check port {check_port}",
        member.id, member.address
    )
}
