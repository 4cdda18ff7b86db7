//! A TCP proxy that stands in for a line to the Internet, because not every kernel has `netem`.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

const ONE_WAY_DELAY: Duration = Duration::from_millis(10);
/// 100 Mbit/s.
const NANOS_PER_BYTE: u64 = 80;
const CHUNK_BYTES: usize = 32 << 10;
/// Enough for one connection to fill the line, as a TCP window would.
const CHUNKS_IN_FLIGHT: usize = 8;

/// When one direction, which all connections share, is free again. `None` while it has no limit.
type Line = Arc<Mutex<Option<Instant>>>;

pub struct SlowLink {
    pub address: SocketAddr,
    lines: [Line; 2],
}

impl SlowLink {
    /// Starts forwarding to `server`, at full speed for now.
    pub async fn start(listen: Ipv4Addr, server: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind((listen, 0)).await?;
        let link = Self {
            address: listener.local_addr()?,
            lines: Default::default(),
        };

        let lines = link.lines.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(connect(client, server, lines.clone()));
            }
        });
        Ok(link)
    }

    pub fn slow_down(&self) {
        for line in &self.lines {
            *line.lock().expect("lock is intact") = Some(Instant::now());
        }
    }
}

async fn connect(client: TcpStream, server: SocketAddr, [up, down]: [Line; 2]) -> io::Result<()> {
    let server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    let ((from_client, to_client), (from_server, to_server)) = (client.into_split(), server.into_split());
    tokio::try_join!(
        forward(from_client, to_server, up),
        forward(from_server, to_client, down)
    )
    .map(drop)
}

async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, line: Line) -> io::Result<()> {
    let (sender, mut in_flight) = mpsc::channel(CHUNKS_IN_FLIGHT);

    let send = async move {
        loop {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            if from.read_buf(&mut chunk).await? == 0 {
                return io::Result::Ok(());
            }
            let _closed = sender.send((arrival(&line, chunk.len()), chunk)).await;
        }
    };
    let receive = async {
        while let Some((arrival, chunk)) = in_flight.recv().await {
            if let Some(arrival) = arrival {
                sleep_until(arrival).await;
            }
            to.write_all(&chunk).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(send, receive).map(drop)
}

/// Takes up the line for `bytes`, and returns when they arrive.
fn arrival(line: &Line, bytes: usize) -> Option<Instant> {
    let mut line = line.lock().expect("lock is intact");
    let free_at = line.as_mut()?;

    *free_at = Instant::now().max(*free_at) + Duration::from_nanos(bytes as u64 * NANOS_PER_BYTE);
    Some(*free_at + ONE_WAY_DELAY)
}
