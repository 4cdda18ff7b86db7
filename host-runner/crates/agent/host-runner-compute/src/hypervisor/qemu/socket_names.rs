//! The names of the sockets on which QEMU listens, relative to its working directory.

/// The main QMP socket.
pub const QMP_SOCKET: &str = "qmp.sock";
/// A second QMP socket for live migration, because QEMU serves one client per socket.
pub const MIGRATION_QMP_SOCKET: &str = "travel.sock";
/// The serial console's socket.
pub const CONSOLE_SOCKET: &str = "console.sock";
/// The VNC socket.
pub const VNC_SOCKET: &str = "screen.sock";

/// Host end of the QEMU guest agent's channel.
pub const GUEST_AGENT_SOCKET: &str = "agent.sock";
/// ID of the guest agent's chardev.
pub const GUEST_AGENT_ID: &str = "agent";
