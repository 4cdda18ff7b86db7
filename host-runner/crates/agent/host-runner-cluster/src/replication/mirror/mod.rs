//! Synchronous replication: a mirror sends each of a QEMU guest's writes to the replica before it completes.
//!
//! ```text
//! QEMU's mirror job --> gate --> cluster network --> qemu-nbd --> the mirror's top layer, over a checkpoint
//!                     (owner's agent)              (replica's host)
//! ```
//!
//! A mirror starts from a checkpoint that ordinary replication has just sent, so resynchronizing transfers only
//! what has changed since the one before. One invariant makes failover lossless:
//!
//! > While the cluster store names a mirror as in sync, no write completes without passing through it.
//!
//! | What could break it | What upholds it |
//! |---|---|
//! | The replica fails, hangs or fills | The [gate](gate) holds the writes until the store says stale |
//! | The owner's agent exits | QEMU holds them until the next agent has recorded that |
//! | The guest restarts, or a disk changes | The reconciler waits until the persisted mirror has ended |
//! | The owner is cut off | It cannot record anything, so it holds the writes until it is fenced |

mod gate;
mod nbd;
mod replica;
mod rules;
mod settings;
mod source;

pub use self::gate::GateFault;
pub use self::replica::ActiveExports;
pub use self::rules::can_start_mirror;
pub use self::source::ActiveMirrors;
