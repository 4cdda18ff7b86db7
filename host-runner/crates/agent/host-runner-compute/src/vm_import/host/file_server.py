# Serves files to the agent without sending their zeroes. See file_server.rs for the protocol.
# Runs on Python 3.5, which ESXi 6.5 has.
import errno, os, stat, sys

BLOCK = 64 << 10
CHUNK = 256 << 10
ZEROS = bytes(CHUNK)
out = sys.stdout.buffer


def describe(path):
    try:
        info, real = os.stat(path), os.path.realpath(path)
        if not os.access(path, os.R_OK):
            return b"error denied"
        kind, size = b"other", info.st_size
        if stat.S_ISBLK(info.st_mode):
            with open(path, "rb") as device:
                kind, size = b"block", device.seek(0, os.SEEK_END)
        elif stat.S_ISREG(info.st_mode):
            kind = b"file"
        elif stat.S_ISDIR(info.st_mode):
            kind = b"folder"
    except OSError as error:
        return b"error denied" if error.errno == errno.EACCES else b"error missing"
    if b"\n" in real:
        return b"error missing"
    return b"%s %d %d %d-%d %s" % (kind, size, info.st_blocks, size, info.st_mtime_ns, real)


def skip_hole(file, offset):
    if os.uname()[0] != "Linux":
        return offset
    try:
        return file.seek(offset, os.SEEK_DATA)
    except OSError as error:
        return max(offset, file.seek(0, os.SEEK_END)) if error.errno == errno.ENXIO else offset


def send(path, offset, end):
    with open(path, "rb", buffering=0) as file:
        while offset < end:
            length = min(skip_hole(file, offset), end) - offset
            if length:
                out.write(b"zero %d\n" % length)
            else:
                file.seek(offset)
                chunk = file.read(min(CHUNK, end - offset))
                length = len(chunk)
                if not length:
                    sys.exit("the file has become shorter")
                if ZEROS.startswith(chunk):
                    out.write(b"zero %d\n" % length)
                else:
                    out.write(b"data %d\n" % length)
                    out.write(chunk)
            offset += length


out.write(b"\nmillpond-files-ready\n")
out.flush()
for line in sys.stdin.buffer:
    request, path = line.split(), sys.stdin.buffer.readline()[:-1]
    if request[0] == b"stat":
        out.write(describe(path) + b"\n")
    else:
        start = int(request[1]) * BLOCK
        send(path, start, start + int(request[3]))
        out.write(b"end\n")
    out.flush()
