#!/usr/bin/env bash
# Fuzzes the VMM and the readers of VM imports: fuzz.sh [TARGET [SECONDS]]. Runs each target for a minute, or only one. Fails if a target
# panics, hangs or takes gigabytes; the input is then in CRATE/fuzz/artifacts/TARGET.
#
# What is found worth keeping goes to a copy of the corpus, which outlives the run: with KEEP=1, of the smallest files that reach as much
# code, some sixty take the place of those in corpus/TARGET that have a sum for a name, to be committed.
set -euo pipefail
cd "$(dirname "$0")/../host-runner/crates"
crates=$PWD

target=${1:-}
seconds=${2:-60}
[[ $seconds =~ ^[1-9][0-9]*$ ]] || { echo "make fuzz: SECONDS is a number, not $seconds" >&2; exit 2; }
mapfile -t targets < <(basename -s .rs -- */*/fuzz/fuzz_targets/*.rs)
if [ -n "$target" ]; then
	if [[ " ${targets[*]} " != *" $target "* ]]; then
		echo "make fuzz: no target $target; there are: ${targets[*]}" >&2
		exit 2
	fi
	targets=("$target")
fi

cargo=${CARGO:-cargo}
if ! "$cargo" fuzz --version >/dev/null 2>&1; then
	echo 'make fuzz: installing cargo-fuzz'
	"$cargo" install --locked cargo-fuzz
fi
# The address sanitizer is behind a flag that only nightly compilers take by themselves; a stable one takes it when told so.
if rustup toolchain list 2>/dev/null | grep -q '^nightly'; then
	fuzz=("$cargo" +nightly fuzz)
else
	export RUSTC_BOOTSTRAP=1
	fuzz=("$cargo" fuzz)
fi
export CARGO_INCREMENTAL=0
built=$(realpath -m "${CARGO_TARGET_DIR:-../../target}/fuzz")
export CARGO_TARGET_DIR=$built
found=$built/corpus

# 10 s for one input, and 2 GiB for all: what takes more is a fault as well.
limits=(-timeout=10 -rss_limit_mb=2048 -max_len=8192)
failed=()
for name in "${targets[@]}"; do
	cd "$(dirname "$(find "$crates" -path "*/fuzz/fuzz_targets/$name.rs")")/../.."
	"${fuzz[@]}" build "$name"
	mkdir -p "$found/$name" "fuzz/corpus/$name"
	echo "== $name, $seconds s"
	"${fuzz[@]}" run "$name" "$found/$name" "fuzz/corpus/$name" -- -max_total_time="$seconds" -print_final_stats=1 "${limits[@]}" \
		>"$found/$name.log" 2>&1 || failed+=("$name")
	grep -E '^(#[0-9]+.*DONE|stat::number_of_executed_units|SUMMARY|==[0-9]+==|.*panicked at)' "$found/$name.log" || tail -n 20 "$found/$name.log"
	if [ -n "${KEEP:-}" ] && [ ${#failed[@]} -eq 0 ]; then
		rm -rf "$found/$name.small" && mkdir "$found/$name.small"
		"${fuzz[@]}" run "$name" "$found/$name.small" "$found/$name" "fuzz/corpus/$name" -- -merge=1 -use_counters=0 "${limits[@]}" \
			>"$found/$name.log" 2>&1
		find "fuzz/corpus/$name" -type f -regextype egrep -regex '.*/[0-9a-f]{16}' -delete
		# In the order of their sums, which is no order: as far as they fit into 40 KiB.
		left=40960
		while read -r size file; do
			[ "$size" -gt "$left" ] && continue
			left=$((left - size))
			cp "$file" "fuzz/corpus/$name/$(basename "$file" | cut -c 1-16)"
		done < <(find "$found/$name.small" -type f -printf '%f %s %p\n' | sort | cut -d ' ' -f 2- | head -n 60)
	fi
done
if [ ${#failed[@]} -gt 0 ]; then
	echo "make fuzz: faults in: ${failed[*]}; see $found/NAME.log and host-runner/*/fuzz/artifacts" >&2
	exit 1
fi
echo "make fuzz: nothing found in: ${targets[*]}"
