#!/usr/bin/env bash
# Copies a build of the provider into a filesystem mirror, in the layout that `tofu init` expects.
#
#   add-to-mirror.sh PROGRAM MIRROR
set -euo pipefail
[ $# -eq 2 ] || { sed -n '2,4p' "$0" >&2; exit 2; }
program=$1 mirror=$2

version=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$(dirname "$0")/Cargo.toml")
platform=$(uname -s | tr '[:upper:]' '[:lower:]')_$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
# The domain is reserved, so no registry can ever answer in place of the mirror.
folder=$mirror/millpond.invalid/millpond/millpond/$version/$platform

mkdir -p "$folder"
install -m 755 "$program" "$folder/terraform-provider-millpond_v$version"
echo "Added the provider to $folder"
