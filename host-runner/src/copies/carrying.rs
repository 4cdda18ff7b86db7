//! The way of a running guest to another machine, as the machine sees it that has it.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener as StdListener, UnixStream as StdStream};
use std::time::{Duration, Instant};

use api::client::{Client, ClientError, GuestStream, RequestContext};
use api::{EngineKind, ErrorCode, ExpectGuest, GuestPart, MoveStep};
use tokio::io::copy_bidirectional_with_sizes;
use tokio::net::{UnixListener, UnixStream};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::{Copies, CopyError};
use crate::apart::apart;
use crate::disks::DiskFile;
use crate::engines::EngineError;
use crate::engines::qemu::{Departure, Sent};
use crate::files::FileError;
use crate::instance_error::InstanceError;
use crate::ledger::{Moving, Record};
use crate::network::lan_card;

/// How long nothing may come through before the link counts as cut.
const STALLED: Duration = Duration::from_secs(15);
/// From how many hundredths on only what the guest changes is left, and how long it may go on changing more than comes through.
const NEARLY: u8 = 98;
const OUTRUN: Duration = Duration::from_secs(180);
/// How often it is looked how much has come through.
const LOOK: Duration = Duration::from_millis(50);
/// How much is under way between two sockets, in bytes.
const BUFFER: usize = 1 << 20;

/// A connection between QEMU and the other machine, until this is dropped.
pub type Pipe = AbortOnDropHandle<()>;

/// What has become of a guest's way.
pub enum Brought {
    /// All of it is on the other machine or in these pipes, and it stands still here.
    There(Vec<Pipe>),
    /// The other machine has to have the disks anew first.
    Behind,
    /// It has to be shut down for this: why.
    NotWhileItRuns(String),
    /// Something else is wanted by now, and it runs on here.
    CalledOff,
}

/// Why it was broken off.
enum Broken {
    CalledOff,
    /// The guest changes more than comes through.
    Outrun,
    By(CopyError),
}

impl<E: Into<CopyError>> From<E> for Broken {
    fn from(error: E) -> Self {
        Self::By(error.into())
    }
}

impl Copies {
    /// Brings the running guest of an instance to the machine that has a copy of its disks.
    ///
    /// # Errors
    /// It does not succeed, and the guest runs on here.
    pub(super) async fn bring(&self, record: &Record, moving: &Moving) -> Result<Brought, CopyError> {
        let id = record.id;
        let closed = |why: &str| Ok(Brought::NotWhileItRuns(why.to_owned()));
        if lan_card(record).is_some() {
            return closed("it has an address of its machine's own network");
        }
        let engine = record.launch.as_ref().map(|launch| launch.engine.kind);
        if engine == Some(EngineKind::Microvm) {
            return self.bring_asleep(record, moving).await;
        }
        let Some(sealed) = self.sent_below(record).await? else {
            return Ok(Brought::Behind);
        };
        let Some(mut departure) = Departure::begin(&self.instances.files, id).await? else {
            return closed("a disk was plugged in, or it was started by an earlier version");
        };
        if let Some(obstacle) = departure.obstacle().await? {
            return closed(&obstacle);
        }
        let client = self.client(moving.to)?;
        let guest = self.described(record, sealed).await?;
        let expected = client.expect_guest(&RequestContext::generate(), id, &guest).await;
        match expected {
            Ok(expected) => {
                if let Some(obstacle) = expected.obstacle {
                    return Ok(Brought::NotWhileItRuns(obstacle));
                }
            }
            Err(ClientError::Refused { error, .. }) if error.code == ErrorCode::NoSuchEndpoint => {
                return closed("the other machine's agent is older");
            }
            Err(error) => return Err(error.into()),
        }
        let why = match self.send_guest(&client, record, moving, &mut departure).await {
            Ok(pipes) => return Ok(Brought::There(pipes)),
            Err(why) => why,
        };
        if let Err(error) = departure.stay().await {
            // Its task has it go on as soon as it can be asked again.
            tracing::warn!(instance = %id, %error, "the guest may stand still");
        }
        match why {
            Broken::CalledOff => Ok(Brought::CalledOff),
            Broken::Outrun => closed("it writes faster than the link carries"),
            Broken::By(error) => Err(error),
        }
    }

    /// What another machine has to know of a guest before it comes.
    pub(super) async fn described(
        &self,
        record: &Record,
        sealed: Vec<String>,
    ) -> Result<ExpectGuest, CopyError> {
        let image = self.instances.starts.images.describe(record).await;
        let facts = self.facts.now();
        Ok(ExpectGuest {
            sealed,
            accelerated: facts.hardware_virtualization.available,
            cpu_model: facts.cpu_model.clone(),
            image: image.map_err(InstanceError::from)?.digest,
            is_question: false,
            memory: None,
        })
    }

    /// The files that the tops of the instance's disks lie over, where the other machine has them.
    async fn sent_below(&self, record: &Record) -> Result<Option<Vec<String>>, CopyError> {
        let (files, id, disks) = (self.instances.files.clone(), record.id, record.spec.disks.clone());
        let below = apart(move || {
            let below = files.disks(id, &disks)?.into_iter().map(|disk| {
                let chain = disk.chain()?;
                Ok::<_, FileError>(chain.get(1).map(DiskFile::name))
            });
            below.collect::<Result<Option<Vec<String>>, _>>()
        });
        let below = below.await??;
        let sent = record
            .snapshots
            .iter()
            .filter(|held| held.is_sent && !held.deleting);
        let is_sent =
            |below: &Vec<String>| below.is_empty() || sent.clone().any(|held| held.sealed == *below);
        Ok(below.filter(is_sent))
    }

    async fn send_guest(
        &self,
        client: &Client,
        record: &Record,
        moving: &Moving,
        departure: &mut Departure,
    ) -> Result<Vec<Pipe>, Broken> {
        let (id, context) = (record.id, RequestContext::generate());
        let mut pipes = Vec::new();
        for index in 0..record.spec.disks.len() {
            let far = client.guest_part(&context, id, GuestPart::Disk).await?;
            let name = format!("millpond-guest-{}", Uuid::now_v7());
            let listener = listen(&name).map_err(|err| control("listen for the guest's disk", err))?;
            pipes.push(lead(listener, departure.pid, far));
            departure.copy_disk(index, &name).await?;
        }
        let (disks, memory) = Share::of_disks_and_memory(!record.spec.disks.is_empty());
        self.until_level(id, moving, departure, disks, async |departure| {
            departure.disks().await
        })
        .await?;
        let far = client.guest_part(&context, id, GuestPart::Memory).await?;
        let pair = || {
            let (near, theirs) = StdStream::pair()?;
            near.set_nonblocking(true)?;
            std::io::Result::Ok((UnixStream::from_std(near)?, theirs))
        };
        let (near, theirs) = pair().map_err(|err| control("make a socket for the guest's memory", err))?;
        pipes.push(join(near, far));
        departure.send_memory(&theirs).await?;
        drop(theirs);
        self.until_level(id, moving, departure, memory, async |departure| {
            departure.memory().await
        })
        .await?;
        // From here on the guest stands still.
        let noted = self.note_handed_over(id, moving, None);
        let (ended, is_handed_over) = tokio::join!(departure.end_disks(), noted);
        let is_handed_over = is_handed_over?;
        if let Err(error) = ended {
            tracing::warn!(instance = %id, %error, "the disks of its guest are not level at its last moment");
            return Err(Broken::Outrun);
        }
        if !is_handed_over {
            return Err(Broken::CalledOff);
        }
        departure.finish().await?;
        Ok(pipes)
    }

    /// Writes down that the instance is the other machine's as soon as that hears of it, which it does afterwards. False where something else is wanted by
    /// now, or its guest stands still since another moment than `asleep`.
    pub(super) async fn note_handed_over(
        &self,
        id: Uuid,
        moving: &Moving,
        asleep: Option<Uuid>,
    ) -> Result<bool, CopyError> {
        let mut is_handed_over = false;
        let hand_over = |record: &mut Record| {
            let is_meant = record.intent.wanted_running && record.intent.asleep == asleep;
            let mut now = record.intent.moving.as_mut();
            if let Some(now) = now.take_if(|now| is_meant && **now == *moving) {
                now.step = MoveStep::HandingOver;
                record.live.sent_percent = None;
                is_handed_over = true;
            }
        };
        self.instances.registry.change(id, hand_over).await?;
        Ok(is_handed_over)
    }

    /// Waits until only what changes now has to follow, and tells people how far it is.
    async fn until_level(
        &self,
        id: Uuid,
        moving: &Moving,
        departure: &mut Departure,
        mut share: Share,
        mut look: impl AsyncFnMut(&mut Departure) -> Result<Sent, EngineError>,
    ) -> Result<(), Broken> {
        let (mut last, mut since) = (None, Instant::now());
        let mut nearly = None;
        loop {
            let sent = look(departure).await?;
            if sent.is_level {
                return Ok(());
            }
            if sent.percent >= NEARLY && nearly.get_or_insert_with(Instant::now).elapsed() > OUTRUN {
                return Err(Broken::Outrun);
            }
            if last.replace(sent.bytes) != Some(sent.bytes) {
                since = Instant::now();
            } else if since.elapsed() > STALLED {
                return Err(CopyError::Stalled.into());
            }
            let mut goes_on = false;
            let tell = |record: &mut Record| {
                goes_on = record.intent.moving.as_ref() == Some(moving) && record.intent.wanted_running;
                record.live.sent_percent = Some(share.reach(sent.percent));
            };
            self.instances.registry.note(id, tell).await;
            if !goes_on {
                return Err(Broken::CalledOff);
            }
            tokio::select! {
                () = departure.rang() => {}
                () = tokio::time::sleep(LOOK) => {}
            }
        }
    }
}

/// The stretch of a move's percentage that one of its parts fills. The engine counts each part from 0, and less again whenever the guest writes.
#[derive(Debug)]
struct Share {
    from: u8,
    to: u8,
    reached: u8,
}

impl Share {
    fn of_disks_and_memory(has_disks: bool) -> (Self, Self) {
        let between = if has_disks { 50 } else { 0 };
        let share = |from, to| Self {
            from,
            to,
            reached: from,
        };
        (share(0, between), share(between, 100))
    }

    /// How far the whole is once this part is at `percent`.
    fn reach(&mut self, percent: u8) -> u8 {
        let now = u16::from(self.from) + u16::from(self.to - self.from) * u16::from(percent) / 100;
        self.reached = u8::try_from(now).unwrap_or(self.to).clamp(self.reached, self.to);
        self.reached
    }
}

fn control(operation: &'static str, err: std::io::Error) -> EngineError {
    EngineError::Control {
        engine: EngineKind::Qemu,
        operation,
        err,
    }
}

/// Listens at an abstract socket: QEMU may open no file, and has no folder of its own.
fn listen(name: &str) -> std::io::Result<UnixListener> {
    let listener = StdListener::bind_addr(&SocketAddr::from_abstract_name(name)?)?;
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}

/// Leads the first connection of a process to the other machine. Anybody can connect there, and nobody else is let through.
fn lead(listener: UnixListener, pid: u32, far: GuestStream) -> Pipe {
    AbortOnDropHandle::new(tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let peer = near.peer_cred().ok().and_then(|peer| peer.pid());
            if peer.and_then(|peer| u32::try_from(peer).ok()) == Some(pid) {
                drop(listener);
                return carry(near, far).await;
            }
        }
    }))
}

fn join(near: UnixStream, far: GuestStream) -> Pipe {
    AbortOnDropHandle::new(tokio::spawn(carry(near, far)))
}

async fn carry(mut near: UnixStream, mut far: GuestStream) {
    if let Err(error) = copy_bidirectional_with_sizes(&mut near, &mut far, BUFFER, BUFFER).await {
        tracing::debug!(%error, "a guest's way ended");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_does_not_go_back_when_memory_follows_disks_or_the_guest_writes() {
        let (mut disks, mut memory) = Share::of_disks_and_memory(true);
        assert_eq!(
            [0, 50, 40, 100].map(|percent| disks.reach(percent)),
            [0, 25, 25, 50]
        );
        assert_eq!(
            [3, 80, 60, 100].map(|percent| memory.reach(percent)),
            [51, 90, 90, 100]
        );
        let (_, mut alone) = Share::of_disks_and_memory(false);
        assert_eq!(alone.reach(3), 3);
    }
}
