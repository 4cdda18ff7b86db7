#!/usr/bin/env bash
# Installs what some Makefile targets need and this computer lacks. Fast when nothing is missing.
#
#   host-runner/tools/setup.sh GOAL...
#
# Goals: run run-headless demo practice manual check test test-system test-long bench package-local stick package package-windows
#
# It lists everything first, and at a terminal asks once, unless MILLPOND_SETUP_YES is set. It starts and enables no
# service, and leaves the default Rust toolchain and the system's Node.js as they are. Packages come from apt-get; on
# other systems it names the missing ones and fails.
set -euo pipefail
cd "$(dirname "$0")/../.."
# Bash would go on after a program that handles Ctrl-C itself.
trap 'exit 130' INT

readonly BUILT=${CARGO_TARGET_DIR:-target}
TOOLS=$(realpath -m "$BUILT/tools")
readonly TOOLS
export PATH=$TOOLS/node/bin:${CARGO_HOME:-$HOME/.cargo}/bin:$PATH:/usr/sbin:/sbin

say() { printf 'setup: %s\n' "$@"; }
stop() { say "$@" >&2; exit 1; }
has() { command -v "$1" >/dev/null 2>&1; }
usage() { sed -n '2,10s/^# \?//p' "$0" >&2; exit 2; }

# shellcheck source=host-runner/tools/setup/packages.bash
. host-runner/tools/setup/packages.bash
# shellcheck source=host-runner/tools/setup/tools.bash
. host-runner/tools/setup/tools.bash

# Prints the parts that a goal needs. A part can have packages, tools or both.
parts_of() {
  case $1 in
    practice) echo compiler wasm ;;
    manual) echo manual ;;
    run) echo compiler app guests ;;
    run-headless) echo "$(parts_of run) window" ;;
    demo) echo "$(parts_of run) window ssh" ;;
    check) echo compiler app linters manual browser_modules ;;
    test) echo "$(parts_of run) window crate_tests solver" ;;
    test-system) echo "$(parts_of test) wasm manual ssh system_tests browser_modules" ;;
    test-long) echo "$(parts_of test-system) long_tests stick" ;;
    bench) echo "$(parts_of test-long) benchmarks" ;;
    package-local) echo compiler app wasm manual ;;
    stick) echo "$(parts_of package-local) stick" ;;
    package) echo "$(parts_of package-local) cross" ;;
    package-windows) echo "$(parts_of package) windows" ;;
    *) usage ;;
  esac
}

needs() { [[ " $parts " == *" $1 "* ]]; }

# The steps that `plan` has collected, in order: what the user is told, and the command.
descriptions=()
commands=()
plan() {
  descriptions+=("$1")
  commands+=("${*:2}")
}

confirm_plan() {
  local answer
  say 'this will install:'
  printf '  - %s\n' "${descriptions[@]}" | fold --spaces --width=120

  [ -t 0 ] && [ -z "${MILLPOND_SETUP_YES:-}" ] || return 0
  read -r -p 'Continue? [Y/n] ' answer || answer=no
  [[ ${answer,,} =~ ^(y|yes|)$ ]] || stop 'nothing was installed'
}

install_modules() {
  local folder=$1
  [ ! "$folder/node_modules/.package-lock.json" -nt "$folder/package-lock.json" ] || return 0

  say "installing the npm packages of $folder"
  # Playwright uses the installed Chromium, so skip its browser download.
  (cd "$folder" && PLAYWRIGHT_SKIP_BROWSER_DOWNLOAD=1 npm ci --no-audit --no-fund)
  touch "$folder/node_modules/.package-lock.json"
}

[ $# -gt 0 ] || set -- run
parts=''
for goal; do
  parts+=" $(parts_of "$goal")"
done

# First, so that a download that cannot succeed fails before the minutes of apt.
plan_toolchain
plan_packages
plan_tools

if [ ${#commands[@]} -gt 0 ]; then
  confirm_plan
  for command in "${commands[@]}"; do
    $command
  done
fi

# These stay inside the checkout, like the crates that Cargo fetches.
install_modules ui
if needs manual; then
  install_modules ui/manual
fi
if needs browser_modules; then
  install_modules tests/e2e
fi
