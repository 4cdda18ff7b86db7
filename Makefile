# Entry points for developers and CI. `make` without a target lists them.

SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.ONESHELL:
.SILENT:
.DEFAULT_GOAL := help
# rustup's tools and Debian's daemons are not on every user's PATH.
export PATH := $(PATH):$(HOME)/.cargo/bin:/usr/sbin:/sbin
# Lets rustc's allocator use huge pages, which spares it most page faults.
export MALLOC_CONF ?= thp:always,metadata_thp:always

CARGO ?= cargo
BUILT := $(or $(CARGO_TARGET_DIR),target)
VERSION = $(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
# Builds the desktop app without the optimal solver, and without optimizing the planner and the simulators. Each adds minutes to a first build.
APP := -p host-runner -p microvm -p millpond-init -p millpond --bin host-runner --bin microvm --bin millpond-init --bin millpond --no-default-features --features millpond/window \
	--config profile.dev.package.planner.opt-level=0 --config profile.dev.package.practice.opt-level=0
# What `make test` builds: everything except the optimal solver, which alone takes 15 minutes. `make test-long` tests it.
TESTED := --locked --workspace --no-default-features --features millpond/window,millpond/web-console,millpond/dev-server
# Builds the practice pool's WebAssembly module, which the UI embeds.
BUILD_WASM := CARGO='$(CARGO)' host-runner/crates/practice/build-wasm.sh
# Target of the agent's binaries: glibc 2.28 and newer.
OLDEST := x86_64-unknown-linux-gnu.2.28
# Adds the agent's programs for ARM hosts to those for x86-64.
BUILD_ARM := host-runner/crates/packages/build-for-arm.sh $(BUILT)/packages/programs/arm64
# What `make release-check` runs, in this order.
GATE := test package package-windows opentofu-provider test-install test-long soak test-arm-host test-real-hosts
# The OpenTofu provider is a workspace of its own.
PROVIDER_DIR := host-runner/integrations/opentofu
PROVIDER := --locked --manifest-path $(PROVIDER_DIR)/Cargo.toml --target-dir $(BUILT)/opentofu
# For `make dev`: a simulated pool to show instead of this host.
SCENE ?=
# For `make bench`: one suite, or all.
SUITE ?= all
# For `make chaos` and `make sequences`: the number of seeds and the first seed.
SEEDS ?=
FROM ?=
# For `make fuzz`: one target (default: all) and the duration.
TARGET ?=
SECONDS ?= 60
# For `make lab`: the command to run on the lab host.
CMD ?= $(BUILT)/debug/host-runner --state-dir /run/state --runtime-dir /run/agent doctor

.PHONY: help setup run practice package package-windows opentofu-provider dev demo gallery test test-long test-opentofu test-install test-arm-host test-real-hosts soak release-check check format chaos sequences lab bench fuzz clean

# Runs tests, reports skipped ones, and fails on leaked processes. Most tests spend half their time waiting for guests and timeouts.
RUN_TESTS = $(BUILT)/debug/run-tests
RUN_IGNORED = $(RUN_TESTS) $(CARGO) test $(TESTED) --test integration -- --ignored --nocapture
NEXTEST = $(CARGO) nextest run --no-fail-fast --test-threads $$((2 * $$(nproc)))

# The agent and the VMM must also run on older hosts, so they link against an old glibc. They are built without the optimal solver,
# which is not used there and would double the build time.
define PROGRAMS_OF_AGENT
PATH="$$(realpath $(BUILT))/zig/bin:$$PATH" $(CARGO) zigbuild --locked --release --target $(OLDEST) -p host-runner -p microvm -p millpond-init -p millpond --bins \
	--no-default-features --features millpond/web-console
mkdir -p $(BUILT)/packages/programs
for program in host-runner microvm millpond-init millpond-web; do
	strip -o "$(BUILT)/packages/programs/$$program" "$(BUILT)/x86_64-unknown-linux-gnu/release/$$program"
done
node host-runner/crates/packages/notices.mjs $(BUILT)/packages/programs/third-party.txt
rm -rf $(BUILT)/packages/programs/man
$(BUILT)/packages/programs/host-runner man $(BUILT)/packages/programs/man
endef

# Lints and builds all targets together, so that the agent and the app that the tests start come from the same build as the tests.
# The wrapper stays exported, because later cargo commands would otherwise build everything again.
BUILD_TESTED = export RUSTC_WORKSPACE_WRAPPER='$(CURDIR)/tests/rustc-wrapper' && $(CARGO) build $(TESTED) --all-targets

# Checks formatting, lints and types. The argument is the command that lints the Rust code. It handles the workspace's crates mostly
# one after the other, which leaves a core for the UI's checks. Their low priority defers them until then.
define CHECK_WITH
echo '== formatting'
$(CARGO) fmt --all --check
$(CARGO) fmt --manifest-path $(PROVIDER_DIR)/Cargo.toml --check
npm --prefix ui run --silent format -- --check
echo '== lints, and types of the UI'
{
	nice -n 19 npm --prefix ui run --silent typecheck
	nice -n 19 npm --prefix ui run --silent lint
	nice -n 19 npm --prefix tests/e2e run --silent typecheck
} &
status=0
$(1) || status=$$?
wait $$!
[ $$status = 0 ]
endef

# Lints and unit-tests the OpenTofu provider, and builds it for the integration tests.
define CHECK_PROVIDER
$(CARGO) clippy $(PROVIDER) --all-targets -- -D warnings
$(CARGO) test $(PROVIDER)
$(CARGO) build $(PROVIDER)
endef

help: ## List the targets
	grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:[^#]*## /\t/' | expand -t 19

setup: ## Install the dependencies of the app and its tests, without building
	tests/setup.sh test

run: ## Start the desktop app; runs `make demo` if there is no display
	tests/setup.sh run
	if [ -z "$${DISPLAY:-}$${WAYLAND_DISPLAY:-}" ]; then
		echo 'No display found (neither DISPLAY nor WAYLAND_DISPLAY is set): running `make demo` instead.'
		exec $(MAKE) --no-print-directory demo
	fi
	[ -s target/practice/practice.wasm ] || echo 'Building without the practice pool; `make practice` adds it.'
	$(CARGO) build --locked $(APP)
	ln -sfn host-runner $(BUILT)/debug/millpondctl
	$(BUILT)/debug/host-runner image build-tiny
	exec $(BUILT)/debug/millpond

practice: ## Build the practice pool as one file: target/practice/millpond-practice.html
	tests/setup.sh practice
	$(BUILD_WASM)
	npm --prefix ui run --silent build:practice -- --logLevel warn
	echo 'Open target/practice/millpond-practice.html in a browser.'

dev: ## Serve the UI in a browser with hot reload; with a simulated pool: make dev SCENE=seven
	tests/setup.sh run
	[ -n '$(SCENE)' ] || $(CARGO) build --locked $(APP) --features millpond/dev-server --bin millpond-dev-server
	exec node ui/dev.js $(SCENE)

package: practice ## Build the Debian packages of the app and of the agent, which is also built for ARM, in target/packages
	tests/setup.sh package
	$(PROGRAMS_OF_AGENT)
	$(BUILD_ARM)
	$(CARGO) build --locked --release -p packages -p millpond --bins --no-default-features --features millpond/window
	strip -o $(BUILT)/packages/programs/millpond $(BUILT)/release/millpond
	cp target/practice/millpond-practice.html $(BUILT)/packages/programs
	$(BUILT)/release/make-packages --agent $(BUILT)/packages/programs --app $(BUILT)/packages/programs --out $(BUILT)/packages

package-windows: practice ## Cross-build the Windows installer in target/packages
	tests/setup.sh package-windows
	$(PROGRAMS_OF_AGENT)
	$(BUILD_ARM)
	host-runner/crates/packages/build-for-windows.sh
	programs=$$(realpath $(BUILT))/packages/windows
	mkdir -p "$$programs/agent"
	cp -r $(BUILT)/packages/programs/{host-runner,microvm,millpond-init,millpond-web,arm64,man,third-party.txt} "$$programs/agent"
	cp LICENSE "$$programs/LICENSE.txt"
	cp target/practice/millpond-practice.html "$$programs"
	release=$(BUILT)/x86_64-pc-windows-gnu/release
	[ -d "$$release" ] || release=$(BUILT)/windows/x86_64-pc-windows-gnu/release
	x86_64-w64-mingw32-strip -o "$$programs/millpond.exe" "$$release/millpond.exe"
	cp "$$release/WebView2Loader.dll" "$$programs"
	makensis -V2 -DVERSION=$(VERSION) -DPROGRAMS="$$programs" -DICON="$$PWD/icons/icon.ico" \
		-DOUT="$$(realpath $(BUILT))/packages/millpond_$(VERSION)_x64-setup.exe" host-runner/crates/packages/windows.nsi
	ls -l $(BUILT)/packages/*-setup.exe

opentofu-provider: ## Build the OpenTofu provider into a filesystem mirror: target/packages/opentofu
	$(CARGO) build $(PROVIDER) --release
	$(PROVIDER_DIR)/add-to-mirror.sh $(BUILT)/opentofu/release/terraform-provider-millpond $(BUILT)/packages/opentofu

demo: ## Run the main workflow in the desktop app, headless; screenshots go to target/demo
	tests/setup.sh demo
	$(CARGO) build --locked $(APP) -p tests --bin demo
	exec $(BUILT)/debug/demo

gallery: ## Screenshot every UI view in both sizes, languages and themes: target/gallery/index.html
	tests/setup.sh test
	npm --prefix tests/e2e run --silent gallery

test: ## Run the checks and all tests except the long ones, as CI does
	tests/setup.sh practice
	# The module comes first, because the app's build script builds the UI again whenever it changes. It builds while apt runs.
	$(BUILD_WASM) &
	tests/setup.sh test
	wait $$!
	$(MAKE) --no-print-directory practice
	$(call CHECK_WITH,$(BUILD_TESTED))
	# Every suite runs. The end of a failed one's output is repeated last, where it is not buried under the later suites.
	log=$(BUILT)/suite.log failures=''
	run_suite() {
		echo "== $$1"
		$(RUN_TESTS) "$${@:2}" 2>&1 | tee "$$log" || failures+="== Failed: $$1"$$'\n'"$$(tail -n 50 "$$log")"$$'\n'
	}
	run_suite 'UI: unit tests' npm --prefix ui run --silent test
	run_suite 'UI: browser tests against the real backend' npm --prefix tests/e2e run --silent test
	run_suite 'Rust: unit and integration tests, and drift checks of generated files' $(NEXTEST) $(TESTED)
	printf %s "$$failures"
	[ -z "$$failures" ]

test-long: practice ## Run the tests that `make test` omits (hours): most tests with guests, large matrices, the optimal solver and the lab
	tests/setup.sh test-long
	CARGO='$(CARGO)' tests/build-released-agent.sh $(BUILT)/debug/released-agent
	$(CHECK_PROVIDER)
	export RUSTC_WORKSPACE_WRAPPER='$(CURDIR)/tests/rustc-wrapper-long'
	$(CARGO) build --locked --workspace --all-targets
	status=0
	$(RUN_TESTS) npm --prefix tests/e2e run --silent test-long || status=1
	$(RUN_TESTS) $(NEXTEST) --locked --workspace --profile long
	exit $$status

test-install: ## Install the committed programs with `cargo install --git` into a temporary folder, and run them
	tests/setup.sh package
	root=$$(mktemp -d)
	trap 'rm -rf "$$root"' EXIT
	$(CARGO) install --locked --debug --git "file://$$PWD" --rev "$$(git rev-parse HEAD)" --root "$$root" \
		--target-dir $(BUILT)/install host-runner microvm millpond-init millpond
	for program in host-runner microvm millpond-init millpond-web millpond; do "$$root/bin/$$program" --version; done

test-arm-host: package ## Add an emulated ARM host to a pool as a witness, fail over, and boot a guest on it
	tests/setup.sh test-long
	$(BUILD_TESTED)
	PROGRAMS=$$(realpath $(BUILT))/packages/programs $(RUN_IGNORED) arm::

test-real-hosts: package ## Take a pool of emulated hosts through an update, power cuts and a total loss (hours): make test-real-hosts [STEPS=ups,restore] [HOLD=1]
	tests/setup.sh test-long
	PATH="$$(realpath $(BUILT))/zig/bin:$$PATH" CARGO='$(CARGO)' tests/build-released-package.sh $(BUILT)/released
	$(BUILD_TESTED)
	export PACKAGE=$$(realpath $(BUILT))/packages/millpond-agent_$(VERSION)_amd64.deb RELEASED_PACKAGE=$$(realpath $(BUILT))/released/millpond-agent.deb
	$(RUN_IGNORED) real_hosts::

soak: practice ## Run a pool through a simulated year, and fail if anything keeps growing or expires: make soak [DAYS=365]
	tests/setup.sh test
	tests/setup.sh package
	$(PROGRAMS_OF_AGENT)
	$(BUILD_TESTED)
	AGENT=$$(realpath $(BUILT))/packages/programs/host-runner $(RUN_IGNORED) soak::

release-check: practice ## Run all tests and builds on the current commit (hours), resuming an earlier run: target/release-check/COMMIT/summary.txt
	commit=$$(git rev-parse HEAD)
	require_commit() {
		[ -z "$$(git status --porcelain)" ] && [ "$$(git rev-parse HEAD)" = "$$commit" ] && return
		echo "The files differ from commit $$commit, for which the results are recorded. Commit or stash the changes." >&2
		exit 1
	}
	require_commit
	tests/setup.sh test-long
	($(BUILD_TESTED))
	results=$$(realpath $(BUILT))/release-check/$$commit
	mkdir -p "$$results"
	export MILLPOND_TEST_JOURNAL=$$results/journal.tsv
	trap 'exit 130' INT
	for goal in $(GATE); do
		# The summary reports a failure, and the later goals still run.
		$(RUN_TESTS) $(MAKE) $$goal 2>&1 | tee --ignore-interrupts --append "$$results/$$goal.log" || true
		require_commit
	done
	{ echo "commit  $$commit"; $(RUN_TESTS) --summary; } | tee "$$results/summary.txt"

test-opentofu: ## Run only the tests of the OpenTofu provider, which are part of `make test-long`
	tests/setup.sh test-long
	$(CHECK_PROVIDER)
	$(BUILD_TESTED)
	$(RUN_TESTS) $(NEXTEST) $(TESTED) --profile long -E 'test(/^opentofu::/)'

check: ## Check formatting, lints and types without running tests
	$(call CHECK_WITH,$(CARGO) clippy $(TESTED) --all-targets -- -D warnings)

format: ## Format the Rust and TypeScript code
	$(CARGO) fmt --all
	$(CARGO) fmt --manifest-path $(PROVIDER_DIR)/Cargo.toml
	npm --prefix ui run --silent format

chaos: ## Fail the hosts of a real pool in turn and check that an instance never runs twice or loses a write: make chaos [SEEDS=10] [FROM=1] [JOBS=3]
	tests/setup.sh test-long
	$(BUILD_TESTED)
	SEEDS='$(or $(SEEDS),10)' FROM='$(or $(FROM),1)' $(CARGO) test $(TESTED) -p tests --test integration -- --exact --nocapture \
		chaos::protected_instance_never_runs_twice_and_always_recovers
	SEEDS='$(or $(SEEDS),10)' FROM='$(or $(FROM),1)' $(CARGO) test $(TESTED) -p tests --test integration -- --nocapture --test-threads 1 \
		chaos::writes::long::

sequences: ## Run random sequences of migrations, failures and restores on real agents, checked against a model: make sequences [SEEDS=200] [FROM=1] [STEPS=12] [JOBS=N]
	tests/setup.sh test
	$(BUILD_TESTED)
	SEEDS='$(or $(SEEDS),200)' FROM='$(or $(FROM),1)' STEPS='$(or $(STEPS),12)' JOBS=$(or $(JOBS),$$((4 * $$(nproc)))) $(CARGO) test $(TESTED) --test integration -- --exact --nocapture \
		data_safety::sequences::random_sequences_preserve_the_invariants

lab: ## Run a command on the lab host, which emulates hardware virtualization: make lab CMD='…'
	tests/setup.sh test
	$(CARGO) build --locked -p host-runner -p microvm -p millpond-init --bins
	exec tests/lab/run-in-lab -- $(CMD)

bench: ## Run the benchmarks; each result is a line `bench NAME VALUE UNIT`: make bench [SUITE=app|backup|containers|density|ha|images|import|moves|net|pool|practice|machines|microvm|qemu|services]
	tests/setup.sh bench
	case '$(SUITE)' in
		all) suites=(app backup containers density ha images import moves net pool practice machines microvm qemu services) ;;
		app|backup|containers|density|ha|images|import|moves|net|pool|practice|machines|microvm|qemu|services) suites=('$(SUITE)') ;;
		vmm) suites=(microvm) ;; # former name of the suite
		*) echo 'make bench: unknown suite $(SUITE); expected one of: app, backup, containers, density, ha, images, import, moves, net, pool, practice, machines, microvm, qemu, services, all' >&2; exit 2 ;;
	esac
	[[ '$(SUITE)' == @(density|practice) ]] || $(CARGO) build --locked --release -p host-runner -p microvm -p millpond-init -p millpond -p tests --bins --examples
	for suite in "$${suites[@]}"; do
		if [ $$suite = practice ]; then
			$(MAKE) --no-print-directory practice
			node tests/e2e/bench/practice.mjs
			continue
		fi
		case $$suite in
			backup) for run in '800 backup_io_per_changed_byte_at_a_tenth' '8192 backup_io_per_changed_byte'; do
				tests/bench/backup-io $(abspath $(BUILT)/release/host-runner $(BUILT)/bench-containers) $$run
			done ;;
			containers) tests/containers/bench $(BUILT)/release/host-runner $(BUILT)/bench-containers ;;
			density) (tests/setup.sh test-long && $(BUILD_TESTED) && $(CARGO) test $(TESTED) --test integration -- --nocapture elastic::long::debian_guests | grep '^bench ') ;;
			net)
				# The lab's kernel has WireGuard, but no network from which to build Tiny Linux.
				$(BUILT)/release/host-runner image build-tiny --state-dir $(BUILT)/tests/tiny-image
				tests/lab/run-in-lab -t 1200 -o $(BUILT)/bench-net -- sh -c '$(BUILT)/release/bench-net > $$OUT/results' >&2
				cat $(BUILT)/bench-net/results ;;
			*) $(BUILT)/release/bench-$$suite ;;
		esac
		case $$suite in app) (cd tests/e2e && node bench/run.mjs) ;; esac
	done

fuzz: ## Fuzz the VMM and the readers of VM imports: make fuzz [TARGET=NAME] [SECONDS=60]
	CARGO='$(CARGO)' exec tests/fuzz.sh '$(TARGET)' '$(SECONDS)'

clean: ## Remove build output
	$(CARGO) clean
	rm -rf ui/dist ui/node_modules tests/e2e/node_modules
