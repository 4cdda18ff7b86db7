//! Minimal NBD server, through which the sandboxed `qemu-img` reads and writes files that it cannot open.
//!
//! Source: <https://github.com/NetworkBlockDevice/nbd/blob/master/doc/proto.md>. All integers are big-endian.

use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;

/// Maximum size of a read or write. QEMU never requests more.
const REQUEST_BYTES_MAX: u32 = 32 << 20;
/// Maximum size of an option. Only the export name could make one long.
const OPTION_BYTES_MAX: u32 = 8192;

const GREETING: &[u8; 16] = b"NBDMAGICIHAVEOPT";
const FLAG_FIXED_NEWSTYLE: u16 = 1;
const OPTION_MAGIC: u64 = u64::from_be_bytes(*b"IHAVEOPT");
const OPTION_REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;
const OPT_ABORT: u32 = 2;
const OPT_INFO: u32 = 6;
const OPT_GO: u32 = 7;
const REP_ACK: u32 = 1;
const REP_INFO: u32 = 3;
const REP_ERR_UNSUP: u32 = 0x8000_0001;
const INFO_EXPORT: u16 = 0;
const INFO_BLOCK_SIZE: u16 = 3;

const REQUEST_MAGIC: u32 = 0x2560_9513;
const SIMPLE_REPLY_MAGIC: u32 = 0x6744_6698;
const FLAG_HAS_FLAGS: u16 = 1;
const FLAG_READ_ONLY: u16 = 1 << 1;
const FLAG_SEND_FLUSH: u16 = 1 << 2;
const FLAG_SEND_WRITE_ZEROES: u16 = 1 << 6;

/// NBD error codes.
const EIO: u32 = 5;
const EINVAL: u32 = 22;
const ENOSPC: u32 = 28;

/// A block device served over NBD.
pub(super) trait NbdExport: Sync {
    /// Returns the size in bytes.
    fn size(&self) -> u64;
    fn is_read_only(&self) -> bool;
    /// Fills the entire buffer.
    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
}

/// Receives the events of one NBD connection.
pub(super) trait NbdObserver {
    /// Called after the handshake, before the client can read any data.
    fn before_first_request(&mut self) -> io::Result<()>;
    /// Called after each successful request, including requests to write zeroes.
    fn on_served(&mut self, offset: u64, length: u64);
    /// Called for each error that is returned to the client.
    fn on_error(&mut self, error: io::Error);
}

/// Serves one client until it disconnects.
pub(super) fn serve(
    stream: &UnixStream,
    export: &dyn NbdExport,
    observer: &mut dyn NbdObserver,
) -> io::Result<()> {
    let mut stream = NbdStream(stream);
    if !handshake(&mut stream, export)? {
        return Ok(());
    }
    observer.before_first_request()?;
    let mut buffer = Vec::new();
    loop {
        let mut header = [0; 28];
        match stream.read_exact(&mut header) {
            Err(err) if err.kind() == ErrorKind::UnexpectedEof => return Ok(()),
            read => read?,
        }
        let request = NbdRequest::parse(&header)?;
        if request.command == NbdCommand::Disconnect {
            return Ok(());
        }
        let length = usize::try_from(request.length).unwrap_or(usize::MAX);
        let has_payload = matches!(request.command, NbdCommand::Read | NbdCommand::Write);
        if has_payload {
            if request.length > REQUEST_BYTES_MAX {
                return Err(protocol_error("NBD request is too long"));
            }
            buffer.resize(length, 0);
        }
        if request.command == NbdCommand::Write {
            stream.read_exact(&mut buffer)?;
        }
        let result = handle_request(export, &request, &mut buffer);
        let code = match result {
            Ok(()) => 0,
            Err(error) => {
                let code = match error.kind() {
                    ErrorKind::StorageFull => ENOSPC,
                    ErrorKind::InvalidInput => EINVAL,
                    _ => EIO,
                };
                observer.on_error(error);
                code
            }
        };
        stream.write_all(&SIMPLE_REPLY_MAGIC.to_be_bytes())?;
        stream.write_all(&code.to_be_bytes())?;
        stream.write_all(&request.handle)?;
        if code == 0 {
            if request.command == NbdCommand::Read {
                stream.write_all(&buffer)?;
            }
            observer.on_served(request.offset, request.length.into());
        }
    }
}

fn handle_request(export: &dyn NbdExport, request: &NbdRequest, buffer: &mut [u8]) -> io::Result<()> {
    let end = request.offset.checked_add(request.length.into());
    if end.is_none_or(|end| end > export.size()) {
        return Err(io::Error::new(
            ErrorKind::InvalidInput,
            "request extends beyond the end of the disk",
        ));
    }
    let is_write = matches!(request.command, NbdCommand::Write | NbdCommand::WriteZeroes);
    if is_write && export.is_read_only() {
        return Err(io::Error::new(ErrorKind::InvalidInput, "the disk is read-only"));
    }
    match request.command {
        NbdCommand::Read => export.read(buffer, request.offset),
        NbdCommand::Write => export.write(buffer, request.offset),
        // The output starts zeroed and each range is written once, so there is nothing to do.
        NbdCommand::WriteZeroes | NbdCommand::Flush | NbdCommand::Disconnect => Ok(()),
        NbdCommand::Unknown => Err(io::Error::new(ErrorKind::InvalidInput, "unsupported NBD command")),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NbdCommand {
    Read,
    Write,
    Disconnect,
    Flush,
    WriteZeroes,
    Unknown,
}

struct NbdRequest {
    command: NbdCommand,
    handle: [u8; 8],
    offset: u64,
    length: u32,
}

impl NbdRequest {
    /// Parses a request header: magic, flags, command, handle, offset and length.
    fn parse(header: &[u8; 28]) -> io::Result<Self> {
        let mut fields = &header[..];
        if fields.read_be_u32()? != REQUEST_MAGIC {
            return Err(protocol_error("invalid NBD request magic"));
        }
        let _flags = fields.read_be_u16()?;
        let command = match fields.read_be_u16()? {
            0 => NbdCommand::Read,
            1 => NbdCommand::Write,
            2 => NbdCommand::Disconnect,
            3 => NbdCommand::Flush,
            6 => NbdCommand::WriteZeroes,
            _ => NbdCommand::Unknown,
        };
        let mut handle = [0; 8];
        fields.read_exact(&mut handle)?;
        Ok(Self {
            command,
            handle,
            offset: fields.read_be_u64()?,
            length: fields.read_be_u32()?,
        })
    }
}

/// Performs the fixed newstyle handshake. Returns `false` if the client aborts.
fn handshake(stream: &mut NbdStream<'_>, export: &dyn NbdExport) -> io::Result<bool> {
    stream.write_all(GREETING)?;
    stream.write_all(&FLAG_FIXED_NEWSTYLE.to_be_bytes())?;
    let _client_flags = stream.read_be_u32()?;
    loop {
        if stream.read_be_u64()? != OPTION_MAGIC {
            return Err(protocol_error("invalid NBD option magic"));
        }
        let option = stream.read_be_u32()?;
        let length = stream.read_be_u32()?;
        if length > OPTION_BYTES_MAX {
            return Err(protocol_error("NBD option is too long"));
        }
        io::copy(&mut Read::by_ref(stream).take(length.into()), &mut io::sink())?;
        match option {
            OPT_GO | OPT_INFO => {
                let mut flags = FLAG_HAS_FLAGS | FLAG_SEND_FLUSH | FLAG_SEND_WRITE_ZEROES;
                if export.is_read_only() {
                    flags |= FLAG_READ_ONLY;
                }
                let size = export.size().to_be_bytes();
                let export_info = [&INFO_EXPORT.to_be_bytes(), &size[..], &flags.to_be_bytes()].concat();
                send_option_reply(stream, option, REP_INFO, &export_info)?;
                // Minimum, preferred and maximum block size. The minimum is 1 because a file can have any
                // length.
                let sizes = [1, 4096, REQUEST_BYTES_MAX].map(u32::to_be_bytes).concat();
                send_option_reply(
                    stream,
                    option,
                    REP_INFO,
                    &[&INFO_BLOCK_SIZE.to_be_bytes(), &sizes[..]].concat(),
                )?;
                send_option_reply(stream, option, REP_ACK, &[])?;
                if option == OPT_GO {
                    return Ok(true);
                }
            }
            OPT_ABORT => {
                send_option_reply(stream, option, REP_ACK, &[])?;
                return Ok(false);
            }
            _ => send_option_reply(stream, option, REP_ERR_UNSUP, &[])?,
        }
    }
}

fn send_option_reply(stream: &mut NbdStream<'_>, option: u32, kind: u32, data: &[u8]) -> io::Result<()> {
    stream.write_all(&OPTION_REPLY_MAGIC.to_be_bytes())?;
    let length = u32::try_from(data.len()).unwrap_or(u32::MAX);
    for number in [option, kind, length] {
        stream.write_all(&number.to_be_bytes())?;
    }
    stream.write_all(data)
}

fn protocol_error(message: &'static str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, message)
}

struct NbdStream<'a>(&'a UnixStream);

impl Read for NbdStream<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for NbdStream<'_> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        self.0.write(buffer)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

trait ReadBigEndian: Read {
    fn read_be_u16(&mut self) -> io::Result<u16> {
        let mut bytes = [0; 2];
        self.read_exact(&mut bytes).map(|()| u16::from_be_bytes(bytes))
    }

    fn read_be_u32(&mut self) -> io::Result<u32> {
        let mut bytes = [0; 4];
        self.read_exact(&mut bytes).map(|()| u32::from_be_bytes(bytes))
    }

    fn read_be_u64(&mut self) -> io::Result<u64> {
        let mut bytes = [0; 8];
        self.read_exact(&mut bytes).map(|()| u64::from_be_bytes(bytes))
    }
}

impl<R: Read> ReadBigEndian for R {}
