"""Usage: mirror.py ADDRESS PROGRAMS VERSION

Stands in for dl.k8s.io and for a container registry, on port 80. Serves the Kubernetes programs in the directory
PROGRAMS as the release VERSION, and two images made of BusyBox: `pause`, and `web`, which serves its host name.
"""

import hashlib
import http.server
import io
import json
import pathlib
import sys
import tarfile

OCI = "application/vnd.oci.image"
BINARY = "application/octet-stream"
address, programs, version = sys.argv[1:]
# Maps a URL path to its content type, and to its bytes or file.
resources = {}


def add_by_digest(directory, media_type, data):
    """Serves data under its digest, and returns its OCI descriptor."""
    digest = "sha256:" + hashlib.sha256(data).hexdigest()
    resources[f"{directory}/{digest}"] = media_type, data
    return {"mediaType": media_type, "digest": digest, "size": len(data)}


def add_image(name, tag, command):
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w", dereference=True) as tar:
        tar.add("/bin/busybox", "busybox")
    layer = add_by_digest(f"/v2/{name}/blobs", f"{OCI}.layer.v1.tar", archive.getvalue())
    config = {
        "architecture": "amd64",
        "os": "linux",
        "config": {"Entrypoint": ["/busybox", *command]},
        "rootfs": {"type": "layers", "diff_ids": [layer["digest"]]},
    }
    config = add_by_digest(f"/v2/{name}/blobs", f"{OCI}.config.v1+json", json.dumps(config).encode())
    media_type = f"{OCI}.manifest.v1+json"
    manifest = json.dumps({"schemaVersion": 2, "mediaType": media_type, "config": config, "layers": [layer]}).encode()
    add_by_digest(f"/v2/{name}/manifests", media_type, manifest)
    resources[f"/v2/{name}/manifests/{tag}"] = media_type, manifest


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        resource = resources.get(self.path.partition("?")[0])
        if resource is None:
            self.send_error(404)
            return
        media_type, content = resource
        data = content if isinstance(content, bytes) else content.read_bytes()
        self.send_response(200)
        self.send_header("Content-Type", media_type)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(data)

    do_HEAD = do_GET


for program in pathlib.Path(programs).glob("kube*"):
    path = f"/{version}/bin/linux/amd64/{program.name}"
    resources[path] = BINARY, program
    resources[f"{path}.sha256"] = BINARY, hashlib.sha256(program.read_bytes()).hexdigest().encode()
add_image("pause", "3.10.1", ["sleep", "2147483647"])
add_image("web", "1", ["sh", "-c", "/busybox mkdir /www; /busybox hostname > /www/index.html; exec /busybox httpd -f -h /www"])
http.server.ThreadingHTTPServer((address, 80), Handler).serve_forever()
