#!/usr/bin/env bash
# Builds the witness's container image, as an archive for `docker load`.
#
#   build-witness-image.sh PROGRAM amd64|arm64 VERSION ARCHIVE
#
# PROGRAM is `host-runner` for that architecture. Nothing in the image is executed, so any computer builds either one.
set -euo pipefail
program=$1 architecture=$2 version=$3 archive=$4
user=65532:65532

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Debian 13 has etcd 3.5, which joins a store of 3.4 or 3.5. util-linux has `setsid`.
mmdebstrap --quiet --variant=extract --architectures="$architecture" --skip=check/qemu \
  --keyring=/usr/share/keyrings/debian-archive-keyring.gpg \
  --include=base-files,etcd-server,libgcc-s1,util-linux trixie "$work/debian.tar"

# A new volume takes its owner from the image's directory.
install -D "$program" "$work/program/usr/bin/host-runner"
mkdir -m 700 "$work/data"
tar -C "$work/program" --owner=0 --group=0 --numeric-owner -cf "$work/millpond.tar" usr/bin/host-runner
tar -C "$work" --owner="${user%:*}" --group="${user#*:}" --numeric-owner -rf "$work/millpond.tar" data

image=$work/layout:witness
umoci init --layout "$work/layout"
umoci new --image "$image"
umoci raw add-layer --image "$image" "$work/debian.tar"
umoci raw add-layer --image "$image" "$work/millpond.tar"
umoci config --image "$image" --os linux --architecture "$architecture" --config.user "$user" \
  --config.env PATH=/usr/bin --config.volume /data --config.exposedports 7777/tcp \
  --config.entrypoint host-runner --config.cmd witness --config.cmd /data \
  --config.label "org.opencontainers.image.version=$version"

rm -f "$archive"
skopeo --insecure-policy copy --quiet "oci:$image" "docker-archive:$archive:millpond-witness:latest"
