//! Load balancer tests that send traffic through a real HAProxy to mock members.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::sync::atomic::AtomicU16;

use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio_util::task::AbortOnDropHandle;

use super::tests::LoadBalancerGuard;
use super::*;
use crate::services::backend::BackendServer;
use crate::services::haproxy::old_workers::OLD_WORKERS_MAX;
use crate::services::health_check::probe;

const DEADLINE: Duration = Duration::from_secs(60);
const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

struct Fixture {
    guard: LoadBalancerGuard,
    _runtime_dir: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let runtime_dir = tempfile::tempdir().unwrap();
        fs::set_permissions(runtime_dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        Self {
            guard: LoadBalancerGuard(LoadBalancer::new(runtime_dir.path())),
            _runtime_dir: runtime_dir,
        }
    }

    fn balancer(&self) -> &LoadBalancer {
        &self.guard.0
    }

    async fn serve(&self, backends: &[&Backend]) -> BackendErrors {
        let backends = backends.iter().copied().cloned().collect();
        self.balancer().serve(backends).await.unwrap()
    }

    /// Polls the load balancer as the agent does, until the condition holds.
    async fn poll_until(
        &self,
        mut condition: impl FnMut(&[MemberStats], &BTreeMap<Uuid, CheckFailure>) -> bool,
    ) {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let (stats, failures) = self.balancer().poll().await;
            if condition(&stats, &failures) {
                return;
            }
            assert!(Instant::now() < deadline, "{stats:?} {failures:?}");
            tokio::time::sleep(CONFIG_POLL_INTERVAL).await;
        }
    }

    /// Retries until the current worker has the connection. Right after a reload, the previous worker may
    /// still accept it.
    async fn connect_to_current_worker(&self, service: &Backend) -> TcpStream {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let (client, _) = connect(LOCALHOST, service).await;
            let source = format!("src={} ", client.local_addr().unwrap());
            let sessions = cli::request(&self.balancer().paths.master_socket, "@1 show sess").await;
            if sessions.is_some_and(|sessions| sessions.contains(&source)) {
                return client;
            }
            assert!(Instant::now() < deadline);
        }
    }

    async fn wait_for_primary(&self, member: &MockMember) {
        let is_primary = |stats: &MemberStats| stats.member == member.server.id && !stats.is_standby;
        self.poll_until(|stats, _| stats.iter().any(is_primary)).await;
    }
}

/// Responds to HTTP requests with its status, and to anything else with its number. Like Django, it rejects a
/// request without the expected `Host` header.
struct MockMember {
    server: BackendServer,
    status: Arc<AtomicU16>,
    _task: AbortOnDropHandle<()>,
}

impl MockMember {
    async fn start(number: u8) -> Self {
        let listener = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
        let server = BackendServer::new(Uuid::from_u128(number.into()), listener.local_addr().unwrap());
        let status = Arc::new(AtomicU16::new(200));
        let shared = Arc::clone(&status);
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(Self::respond(stream, number, Arc::clone(&shared)));
            }
        });
        Self {
            server,
            status,
            _task: AbortOnDropHandle::new(task),
        }
    }

    async fn respond(mut stream: TcpStream, number: u8, status: Arc<AtomicU16>) -> std::io::Result<()> {
        let mut buffer = [0; 1024];
        while let length @ 1.. = stream.read(&mut buffer).await? {
            let request = String::from_utf8_lossy(&buffer[..length]).to_lowercase();
            if !request.starts_with("get ") {
                stream.write_u8(number).await?;
                continue;
            }
            if request.starts_with("get /slow") {
                tokio::time::sleep(Duration::from_secs(2)).await;
            }
            let has_host = request.contains("\r\nhost: 127.0.0.1\r\n");
            let status = if has_host {
                status.load(Ordering::Relaxed)
            } else {
                400
            };
            let response = format!("HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n");
            return stream.write_all(response.as_bytes()).await;
        }
        Ok(())
    }
}

fn service(id: u128, members: &[&MockMember]) -> Backend {
    let free = std::net::TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).unwrap();
    Backend {
        listens_on_ipv6: true,
        lan_only: Some(api::Lan::default()),
        members: members.iter().map(|member| member.server).collect(),
        ..Backend::new(
            Uuid::from_u128(id),
            "test",
            Some(free.local_addr().unwrap().port()),
        )
    }
}

/// Connects to a service, and returns the number of the member that responds.
async fn connect(address: IpAddr, service: &Backend) -> (TcpStream, u8) {
    let mut stream = TcpStream::connect((address, service.port.unwrap()))
        .await
        .unwrap();
    let number = ping(&mut stream).await.unwrap();
    (stream, number)
}

async fn ping(stream: &mut TcpStream) -> std::io::Result<u8> {
    stream.write_u8(b'?').await?;
    tokio::time::timeout(DEADLINE, stream.read_u8()).await.unwrap()
}

fn is_closed(stream: &TcpStream) -> bool {
    !matches!(stream.try_read(&mut [0]), Err(error) if error.kind() == std::io::ErrorKind::WouldBlock)
}

/// Generates a self-signed certificate with an RSA key of this size.
fn certificate(bits: u32) -> String {
    let arguments = format!("req -x509 -newkey rsa:{bits} -nodes -subj /CN=test -keyout -");
    let output = std::process::Command::new("openssl")
        .args(arguments.split(' '))
        .output();
    String::from_utf8(output.unwrap().stdout).unwrap()
}

#[tokio::test]
async fn unusable_certificate_affects_only_its_own_service() {
    if prerequisites::lacks_program("haproxy") {
        return;
    }

    let fixture = Fixture::new();
    let members = [MockMember::start(1).await, MockMember::start(2).await];
    let with_certificate = |id, members: &[&MockMember], text| Backend {
        certificate: Some(text),
        ..service(id, members)
    };
    let weak = with_certificate(1, &[&members[0]], certificate(512));
    let garbage = with_certificate(2, &[], "garbage".to_owned());
    let pasted = with_certificate(3, &[], certificate(2048).replace('\n', "\r\n\r\n"));
    let plain = service(4, &[&members[1]]);

    let errors = fixture.serve(&[&weak, &garbage, &pasted, &plain]).await;
    assert_eq!(errors.keys().collect::<Vec<_>>(), [&weak.id, &garbage.id]);
    let reason = errors[&weak.id].to_string();
    assert!(
        reason.contains("HAProxy rejects it (unable to load SSL") && !reason.contains("check.pem"),
        "{reason}"
    );
    assert_eq!(connect(LOCALHOST, &plain).await.1, 2);
    TcpStream::connect((LOCALHOST, pasted.port.unwrap()))
        .await
        .unwrap();
    TcpStream::connect((LOCALHOST, weak.port.unwrap()))
        .await
        .unwrap_err();
    fixture
        .poll_until(|stats, _| stats.iter().any(|stats| stats.backend == weak.id))
        .await;

    let validate = async |backend: &Backend| {
        fixture
            .balancer()
            .validate_certificate(backend.certificate.as_ref().unwrap())
            .await
    };
    assert_eq!(validate(&weak).await.unwrap_err().to_string(), reason);
    validate(&pasted).await.unwrap();

    // Even as the only service, it must not fail the load balancer, which would release the virtual IP.
    assert_eq!(fixture.serve(&[&weak]).await.len(), 1);
}

#[tokio::test]
async fn health_check_sends_host_tolerates_delay_and_reports_cause() {
    if prerequisites::lacks_program("haproxy") {
        return;
    }

    let (fixture, member) = (Fixture::new(), MockMember::start(1).await);
    let path = "/slow?name=a%20b&x=%[y]";
    assert_eq!(probe(member.server.check_address, Some(path)).await, Ok(()));
    let web = Backend {
        is_http: true,
        check_path: Some(path.to_owned()),
        ..service(1, &[&member])
    };
    fixture.serve(&[&web]).await;
    fixture
        .poll_until(|stats, failures| stats.len() == 1 && failures.is_empty())
        .await;

    let id = member.server.id;
    member.status.store(503, Ordering::Relaxed);
    fixture
        .poll_until(|_, failures| failures.get(&id) == Some(&CheckFailure::Status(503)))
        .await;
    drop(member);
    fixture
        .poll_until(|_, failures| failures.get(&id) == Some(&CheckFailure::ConnectionFailed))
        .await;
}

#[tokio::test]
async fn sticky_clients_keep_their_member_across_reloads_on_ipv4_and_ipv6() {
    if prerequisites::lacks_program("haproxy") {
        return;
    }

    let fixture = Fixture::new();
    let members = [
        MockMember::start(1).await,
        MockMember::start(2).await,
        MockMember::start(3).await,
    ];
    let mut sticky = Backend {
        is_sticky: true,
        ..service(1, &[&members[1], &members[2]])
    };
    fixture.serve(&[&sticky]).await;
    let addresses = [LOCALHOST, Ipv6Addr::LOCALHOST.into()];
    let clients = [
        connect(addresses[0], &sticky).await,
        connect(addresses[1], &sticky).await,
    ];
    // A new first server shifts HAProxy's numeric ids, and would get the next unknown client.
    sticky.members.insert(0, members[0].server);
    for _ in 0..3 {
        fixture.serve(&[&sticky]).await;
        for (address, (_, member)) in addresses.iter().zip(&clients) {
            assert_eq!(connect(*address, &sticky).await.1, *member, "{address}");
        }
        sticky.members.swap(1, 2);
    }
}

#[tokio::test]
async fn old_workers_drop_only_demoted_primary_and_deleted_service() {
    if prerequisites::lacks_program("haproxy") {
        return;
    }

    let fixture = Fixture::new();
    let [first, second, other] = [
        MockMember::start(1).await,
        MockMember::start(2).await,
        MockMember::start(3).await,
    ];
    second.status.store(503, Ordering::Relaxed);
    let database = Backend {
        primary_path: Some("/primary".to_owned()),
        primary: Some(first.server.id),
        ..service(1, &[&first, &second])
    };
    let (kept, deleted) = (service(2, &[&other]), service(3, &[&other]));
    fixture.serve(&[&database, &kept, &deleted]).await;
    let (mut to_primary, _) = connect(LOCALHOST, &database).await;
    let (mut to_kept, _) = connect(LOCALHOST, &kept).await;
    let (to_deleted, _) = connect(LOCALHOST, &deleted).await;

    fixture.serve(&[&database, &kept]).await;
    fixture.poll_until(|_, _| is_closed(&to_deleted)).await;
    fixture.wait_for_primary(&first).await;
    assert_eq!(
        ping(&mut to_primary).await.unwrap(),
        1,
        "a reload alone closes nothing"
    );

    first.status.store(503, Ordering::Relaxed);
    second.status.store(200, Ordering::Relaxed);
    fixture
        .poll_until(|_, failures| is_closed(&to_primary) && failures.is_empty())
        .await;
    fixture.wait_for_primary(&second).await;
    assert_eq!(connect(LOCALHOST, &database).await.1, 2);
    assert_eq!(ping(&mut to_kept).await.unwrap(), 3);
}

#[tokio::test]
async fn idle_ingress_connection_expires_only_after_weeks() {
    if prerequisites::lacks_program("haproxy") {
        return;
    }

    let (fixture, member) = (Fixture::new(), MockMember::start(1).await);
    let port = service(1, &[]).port.unwrap();
    let gateway = Backend {
        members: vec![member.server],
        ..Backend::for_ingress_port((port, Vec::new()))
    };
    fixture.serve(&[&gateway]).await;
    let _client = connect(LOCALHOST, &gateway).await;
    let sessions = fixture.balancer().request("show sess").await.unwrap();
    let session = sessions.lines().find(|line| line.contains("be=b-")).unwrap();
    // The remaining time of each direction. HAProxy's versions name these fields differently.
    let timeouts = session.matches("=24d").chain(session.matches("=23d"));
    assert!(timeouts.count() >= 2, "{session}");
}

#[tokio::test]
async fn legacy_master_is_replaced_without_closing_connections() {
    if prerequisites::lacks_program("haproxy") {
        return;
    }

    let (fixture, member) = (Fixture::new(), MockMember::start(1).await);
    let (balancer, echo) = (fixture.balancer(), service(1, &[&member]));
    fixture.serve(&[&echo]).await;
    balancer.stop().await;
    let mut legacy = Command::new("setsid");
    legacy
        .arg(HAPROXY.path())
        .args(["-W", "-f"])
        .arg(&balancer.paths.config);
    balancer.daemon().start(legacy).unwrap();
    fixture.poll_until(|stats, _| !stats.is_empty()).await;
    let old_master = balancer.daemon().pid().unwrap();
    let (mut client, _) = connect(LOCALHOST, &echo).await;

    fixture.serve(&[&echo, &service(2, &[])]).await;
    assert_ne!(balancer.daemon().pid(), Some(old_master));
    // The worker may serve before its master responds.
    let deadline = Instant::now() + DEADLINE;
    while cli::request(&balancer.paths.master_socket, "show proc")
        .await
        .is_none()
    {
        assert!(Instant::now() < deadline, "the new master has no CLI");
        tokio::time::sleep(CONFIG_POLL_INTERVAL).await;
    }
    assert_eq!(ping(&mut client).await.unwrap(), 1);
    fixture.serve(&[&echo]).await;
    assert_eq!(connect(LOCALHOST, &echo).await.1, 1);

    drop(client);
    fixture
        .poll_until(|_, _| rustix::process::test_kill_process(old_master).is_err())
        .await;
}

#[tokio::test]
async fn only_the_oldest_worker_is_terminated_beyond_the_limit() {
    if prerequisites::lacks_program("haproxy") {
        return;
    }

    let (fixture, member) = (Fixture::new(), MockMember::start(1).await);
    let mut echo = service(1, &[&member]);
    let mut clients = Vec::new();
    for _ in 0..OLD_WORKERS_MAX + 2 {
        echo.members[0].is_remote_backup ^= true;
        fixture.serve(&[&echo]).await;
        clients.push(fixture.connect_to_current_worker(&echo).await);
    }
    fixture.poll_until(|_, _| is_closed(&clients[0])).await;
    for client in &mut clients[1..] {
        assert_eq!(ping(client).await.unwrap(), 1);
    }
}
