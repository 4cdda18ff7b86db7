#![expect(
    unsafe_code,
    reason = "a test thread enters a new network namespace with unshare"
)]
//! Runs tests in a private network namespace with a TAP interface.

use std::net::UdpSocket;
use std::process::Command;

/// Name of the TAP interface in each namespace.
pub const TAP_NAME: &str = "tap0";
/// The host's address on the TAP interface.
pub const HOST_IP: &str = "10.11.12.1";

/// Runs `test` on a thread with its own network namespace, which contains the interface [`TAP_NAME`]. Skips
/// the test with a message if that is not permitted.
pub fn with_tap(test: impl FnOnce() + Send + 'static) {
    if !rustix::process::geteuid().is_root() || !std::path::Path::new("/dev/net/tun").exists() {
        prerequisites::skip("creating a TAP interface requires root and /dev/net/tun");
        return;
    }
    std::thread::spawn(move || {
        // The namespace is destroyed when its last thread exits.
        // SAFETY: Only this thread's network namespace changes. The file descriptor table stays shared.
        unsafe {
            rustix::thread::unshare_unsafe(rustix::thread::UnshareFlags::NEWNET).unwrap();
        }
        ip(&["tuntap", "add", "dev", TAP_NAME, "mode", "tap"]);
        ip(&["addr", "add", &format!("{HOST_IP}/24"), "dev", TAP_NAME]);
        ip(&["link", "set", TAP_NAME, "up"]);
        // A static neighbour entry for the guest avoids ARP requests.
        ip(&[
            "neigh",
            "add",
            "10.11.12.2",
            "lladdr",
            "52:54:00:12:34:56",
            "dev",
            TAP_NAME,
        ]);
        test();
    })
    .join()
    .unwrap();
}

/// Runs `ip` in this thread's namespace.
pub fn ip(arguments: &[&str]) {
    let status = Command::new("ip").args(arguments).status().unwrap();
    assert!(status.success(), "ip {arguments:?}");
}

/// Returns the output of `ip -o link show` for [`TAP_NAME`], split into words.
pub fn link_show() -> Vec<String> {
    let output = Command::new("ip")
        .args(["-o", "link", "show", TAP_NAME])
        .output()
        .unwrap();
    String::from_utf8(output.stdout)
        .unwrap()
        .split_whitespace()
        .map(str::to_owned)
        .collect()
}

/// Waits until the kernel has brought the link up after an attach. Until then, it drops frames sent to the
/// interface.
pub fn wait_until_attached() {
    let attached = (0..5000).any(|_| {
        let words = link_show();
        words.iter().any(|word| word == "UP") && !words.iter().any(|word| word == "noop")
    });
    assert!(attached, "the interface did not come up: {:?}", link_show());
}

/// Returns a host UDP socket connected to the guest at 10.11.12.2.
pub fn host_socket() -> UdpSocket {
    let socket = UdpSocket::bind((HOST_IP, 4000)).unwrap();
    socket.connect(("10.11.12.2", 5000)).unwrap();
    socket
}

/// Enables UDP GSO (`UDP_SEGMENT`): writes are split into datagrams of `length` bytes as late as possible.
pub fn set_udp_segment(socket: &UdpSocket, length: i32) {
    use std::os::fd::AsRawFd as _;
    let size = libc::socklen_t::try_from(size_of_val(&length)).unwrap();
    // SAFETY: The option value is an `int`, which outlives the call.
    let result = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_UDP,
            libc::UDP_SEGMENT,
            (&raw const length).cast(),
            size,
        )
    };
    assert_eq!(result, 0);
}
