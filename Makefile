# Entry points for developers and CI. `make` without a target lists them.

SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.ONESHELL:
.SILENT:
.DEFAULT_GOAL := help

CARGO ?= cargo
BUILT := $(or $(CARGO_TARGET_DIR),target)
VERSION = $(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)

# What setup installs precedes the distribution's older versions. Debian's daemons are not on every user's PATH.
export PATH := $(abspath $(BUILT))/tools/node/bin:$(or $(CARGO_HOME),$(HOME)/.cargo)/bin:$(PATH):/usr/sbin:/sbin
# Lets rustc's allocator use huge pages, which spares it most page faults.
export MALLOC_CONF ?= thp:always,metadata_thp:always

# CI sets this, so that its one build is also the run of clippy. Elsewhere no lint fails a build.
LINT_WHILE_BUILDING ?=
# What only the checks need: the benchmarks, and the generator of the UI's types.
CHECKED_FEATURES := --features tests/bench,millpond/typescript,practice/typescript
# All debug builds select the same packages and features, so that each crate is compiled once. They omit the optimal
# solver, which alone takes 15 minutes.
DEBUG = --locked --workspace --no-default-features $(SYSTEM_TEST_PROFILE) \
	--features millpond/window,millpond/web-console,millpond/dev-server$(if $(LINT_WHILE_BUILDING), $(CHECKED_FEATURES))
# A newcomer's targets do without it, except in CI, which builds only once.
SYSTEM_TEST_PROFILE = --config host-runner/tools/system-tests.toml
ifeq ($(LINT_WHILE_BUILDING),)
run dev demo test: SYSTEM_TEST_PROFILE =
endif
DEBUG_CARGO = env RUSTC_WORKSPACE_WRAPPER='$(CURDIR)/host-runner/tools/$(if $(LINT_WHILE_BUILDING),clippy,rustc)-wrapper' $(CARGO)
# The example gives the dependencies the features that the tests need.
BUILD_APP = $(DEBUG_CARGO) build $(DEBUG) --example test-features --bin host-runner --bin microvm --bin millpond-init --bin millpond
# The tests that need root and daemons. Cargo builds them only when they are named.
SYSTEM_TESTS := --test agent --test integration
BUILD_SYSTEM_TESTS = $(DEBUG_CARGO) build $(DEBUG) --bins $(SYSTEM_TESTS)

# Target of the agent's binaries: glibc 2.28 and newer.
OLDEST := x86_64-unknown-linux-gnu.2.28
PROGRAMS := $(BUILT)/packages/programs
# Adds the agent's programs for ARM hosts to those for x86-64.
BUILD_ARM := host-runner/crates/shared/packages/build-for-arm.sh $(PROGRAMS)/arm64
WITNESS_IMAGE_SCRIPT := host-runner/crates/shared/packages/build-witness-image.sh
STICK_SCRIPTS := host-runner/crates/agent/millpond-stick/image
# The OpenTofu provider is a workspace of its own.
PROVIDER_DIR := host-runner/integrations/opentofu
PROVIDER := --locked --manifest-path $(PROVIDER_DIR)/Cargo.toml --target-dir $(BUILT)/opentofu

# The scripts that ShellCheck checks. Add each new one.
CHECKED_SCRIPTS := .ci/run host-runner/tools/setup.sh host-runner/tools/setup/apt-install tests/release-check tests/boot-guest host-runner/tools/*-wrapper tests/build-released-*.sh \
	host-runner/crates/agent/host-runner-features/src/apps/guest/boot.sh host-runner/crates/agent/host-runner-features/src/labs/interface.sh host-runner/crates/agent/host-runner-base/src/images/tiny/root/lab* \
	$(WITNESS_IMAGE_SCRIPT) tests/write-release-fixture.sh host-runner/crates/agent/host-runner-backup/src/browse/file_restore/restore.sh $(STICK_SCRIPTS)/*.sh
# The parts of one script, which are checked together.
APP_JOB_SCRIPT := $(addprefix host-runner/crates/agent/host-runner-features/src/apps/guest/,base.sh setup.sh project.sh)

# The groups of `make test-long`, as filters of nextest. `main` and `pools` have what no other has, so no test is left out.
GROUP ?= main
LONG_lab := test(/^lab::(kvm_guest_|watchdog::|interrupted_launch::|saved_state::|network::microvm_live_|hypervisors::instance_operations_)/) \
	| test(/^lab::guests::(debian_boots_|devices_work_|guests_resume_|vcpus_disks_)/)
LONG_lab-rest := (package(tests) & test(/^lab::/)) - ($(LONG_lab))
LONG_stacks := test(/^(stack_guests|stack_scripts)::long::/)
LONG_debian := test(/^(apps|arm|foreign_vms)::long::|^(class_labs|elastic)::long::debian_/)
LONG_stick := test(/^stick::long::/)
LONG_provider := test(/^opentofu::long::/)
LONG_solver := (package(planner) & test(/^plans::/)) | (package(host-runner) & test(/^plan_solver::/))
LONG_released := test(/^mixed_versions::long::|^updates::long::released_agent_/)
LONG_UNGROUPED := test(/(^|::)long::/) - ($(LONG_released)) - ($(LONG_lab-rest)) - ($(LONG_stacks)) - ($(LONG_debian)) - ($(LONG_stick)) - ($(LONG_provider)) - ($(LONG_solver))
LONG_pools-rest := ($(LONG_UNGROUPED)) & package(tests) \
	& test(/^(agent_install|automation_clients|cli_guides|cli_verbs|containers|firewall_rules|firewalls|ingress|pool_network|self_test|services)::/)
LONG_pools := (($(LONG_UNGROUPED)) & package(tests)) - ($(LONG_pools-rest))
LONG_main := ($(LONG_UNGROUPED)) - package(tests)
# For the test targets: only the Rust tests whose names match this regular expression.
FILTER ?= .
# For `make release-check`: the stages to run, by default those that are due.
STAGES ?=
# For `make dev`: a simulated pool to show instead of this host.
SCENE ?=
# For `make bench`: one suite, or all.
SUITE ?= all
# For `make bench SUITE=everyday`: some of its rows, or all if empty.
ROWS ?=
# For `make chaos` and `make sequences`: the number of seeds and the first seed.
SEEDS ?=
FROM ?=
# For `make fuzz`: one target (default: all) and the duration.
TARGET ?=
SECONDS ?= 60
# For `make lab`: the command to run on the lab host.
CMD ?= $(BUILT)/debug/host-runner --state-dir /run/state --runtime-dir /run/agent doctor

.PHONY: help setup run practice manual package-local stick package package-windows opentofu-provider dev demo gallery test test-system test-long test-opentofu test-install test-arm-host test-real-hosts soak release-check check format generate chaos sequences lab bench fuzz clean

# Runs tests, reports skipped ones, and fails on leaked processes. Most tests spend half their time waiting for guests and timeouts.
RUN_TESTS = $(BUILT)/debug/run-tests
RUN_IGNORED = $(RUN_TESTS) $(DEBUG_CARGO) test $(DEBUG) --test integration -- --ignored --nocapture
NEXTEST = $(DEBUG_CARGO) nextest run --test-threads $$((2 * $$(nproc))) $(DEBUG)

# Defines `run_suite NAME COMMAND...`. Every suite runs, and `report_suites` repeats the end of a failed one's output last,
# where it is not buried under the later suites.
define SUITES
log=$(BUILT)/suite.log failures=''
run_suite() {
	echo "== $$1"
	$(RUN_TESTS) "$${@:2}" 2>&1 | tee "$$log" || failures+="== Failed: $$1"$$'\n'"$$(tail -n 50 "$$log")"$$'\n'
}
report_suites() {
	printf %s "$$failures"
	[ -z "$$failures" ]
}
endef

# Builds the optional parts that the app embeds.
EMBEDDED_PARTS = $(MAKE) --no-print-directory practice manual

# Collects the agent's programs from the directory $(1), with their licences and manuals.
define COLLECT_AGENT
rm -rf $(PROGRAMS)
mkdir -p $(PROGRAMS)
for program in host-runner microvm millpond-init millpond-web; do
	strip -o "$(PROGRAMS)/$$program" "$(1)/$$program"
done
node host-runner/crates/shared/packages/notices.mjs $(PROGRAMS)/third-party.txt
$(PROGRAMS)/host-runner man $(PROGRAMS)/man
cp -r target/manual/html $(PROGRAMS)/manual
endef

# The published agent must also run on older hosts, so it links against an old glibc.
define BUILD_PORTABLE_AGENT
PATH="$$(realpath $(BUILT))/zig/bin:$$PATH" $(CARGO) zigbuild --locked --release --target $(OLDEST) -p host-runner -p microvm -p millpond-init -p millpond --bins \
	--no-default-features --features millpond/web-console
$(call COLLECT_AGENT,$(BUILT)/x86_64-unknown-linux-gnu/release)
endef

# The release builds for this computer. They differ only in the features of the small crate `millpond`.
RELEASE := --locked --release --workspace --no-default-features --features millpond/web-console

# Without the window, because the hosts that run `millpond-web` have no WebKit.
define BUILD_LOCAL_AGENT
$(CARGO) build $(RELEASE) --bin host-runner --bin microvm --bin millpond-init --bin millpond-web
$(call COLLECT_AGENT,$(BUILT)/release)
endef

define BUILD_PACKAGES
$(CARGO) build $(RELEASE) --features millpond/window --bin millpond --bin make-packages
strip -o $(PROGRAMS)/millpond $(BUILT)/release/millpond
cp target/practice/millpond-practice.html $(PROGRAMS)
$(BUILT)/release/make-packages --agent $(PROGRAMS) --app $(PROGRAMS) --out $(BUILT)/packages
endef

help: ## List the targets
	grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:[^#]*## /\t/' | expand -t 19

setup: ## Install what `make run`, `make test`, `make check` and a plain `cargo build` need, without building
	host-runner/tools/setup.sh test check

run: ## Start the desktop app; without a display, play a demo of it and save screenshots
	if [ -z "$${DISPLAY:-}$${WAYLAND_DISPLAY:-}" ]; then
		echo 'No display found (neither DISPLAY nor WAYLAND_DISPLAY is set): playing a demo on a virtual one instead.'
		host-runner/tools/setup.sh run-headless
		$(BUILD_APP) --bin demo
		exec $(BUILT)/debug/demo --this-computer
	fi
	host-runner/tools/setup.sh run
	[ -s target/practice/practice.wasm ] || echo 'Building without the practice pool; `make practice` adds it.'
	$(BUILD_APP)
	ln -sfn host-runner $(BUILT)/debug/millpondctl
	# Setup has said that there is no Tiny Linux without apt.
	! command -v apt-get >/dev/null || $(BUILT)/debug/host-runner image build-tiny
	exec $(BUILT)/debug/millpond

practice: ## Build the practice pool as one file: target/practice/millpond-practice.html
	host-runner/tools/setup.sh practice
	CARGO='$(CARGO)' host-runner/crates/clients/practice/build-wasm.sh
	npm --prefix ui run --silent build:practice -- --logLevel warn
	echo 'Open target/practice/millpond-practice.html in a browser.'

manual: ## Build the manual as searchable HTML: target/manual/html/index.html
	host-runner/tools/setup.sh manual
	npm --prefix ui/manual run --silent build

dev: ## Serve the UI in a browser with hot reload; with a simulated pool: make dev SCENE=seven
	host-runner/tools/setup.sh run
	[ -n '$(SCENE)' ] || $(BUILD_APP) --bin millpond-dev-server
	exec node ui/dev.js $(SCENE)

package-local: ## Build the Debian packages for this computer, and for hosts with the same or a newer system, in target/packages
	host-runner/tools/setup.sh package-local
	$(EMBEDDED_PARTS)
	$(BUILD_LOCAL_AGENT)
	$(BUILD_PACKAGES)

stick: ## Build the image of the USB stick that turns a PC into a host, in target/packages
	host-runner/tools/setup.sh stick
	$(EMBEDDED_PARTS)
	$(BUILD_LOCAL_AGENT)
	$(CARGO) build $(RELEASE) --bin millpond-stick --bin make-packages
	$(BUILT)/release/make-packages --agent $(PROGRAMS) --out $(BUILT)/packages
	npm --prefix ui run --silent build:stick -- --logLevel warn
	$(STICK_SCRIPTS)/build-system.sh $(BUILT)/packages/millpond-agent_$(VERSION)_amd64.deb $(BUILT)/stick/files
	$(STICK_SCRIPTS)/build-stick.sh $(BUILT)/stick/files $(BUILT)/release/millpond-stick target/stick/index.html \
		$(BUILT)/packages/millpond_$(VERSION)_amd64.iso

package: ## Build the published Debian packages, whose agent also runs on older systems and on ARM, and the witness's images, in target/packages
	host-runner/tools/setup.sh package
	$(EMBEDDED_PARTS)
	$(BUILD_PORTABLE_AGENT)
	$(BUILD_ARM)
	$(BUILD_PACKAGES)
	$(WITNESS_IMAGE_SCRIPT) $(PROGRAMS)/host-runner amd64 $(VERSION) $(BUILT)/packages/millpond-witness_$(VERSION)_amd64.tar
	$(WITNESS_IMAGE_SCRIPT) $(PROGRAMS)/arm64/host-runner arm64 $(VERSION) $(BUILT)/packages/millpond-witness_$(VERSION)_arm64.tar

package-windows: ## Cross-build the Windows installer in target/packages
	host-runner/tools/setup.sh package-windows
	$(EMBEDDED_PARTS)
	$(BUILD_PORTABLE_AGENT)
	$(BUILD_ARM)
	host-runner/crates/shared/packages/build-for-windows.sh
	programs=$$(realpath $(BUILT))/packages/windows
	mkdir -p "$$programs/agent"
	cp -r $(PROGRAMS)/{host-runner,microvm,millpond-init,millpond-web,arm64,man,manual,third-party.txt} "$$programs/agent"
	cp LICENSE "$$programs/LICENSE.txt"
	cp target/practice/millpond-practice.html "$$programs"
	release=$(BUILT)/x86_64-pc-windows-gnu/release
	[ -d "$$release" ] || release=$(BUILT)/windows/x86_64-pc-windows-gnu/release
	x86_64-w64-mingw32-strip -o "$$programs/millpond.exe" "$$release/millpond.exe"
	cp "$$release/WebView2Loader.dll" "$$programs"
	makensis -V2 -DVERSION=$(VERSION) -DPROGRAMS="$$programs" -DICON="$$PWD/icons/icon.ico" \
		-DOUT="$$(realpath $(BUILT))/packages/millpond_$(VERSION)_x64-setup.exe" host-runner/crates/shared/packages/windows.nsi
	ls -l $(BUILT)/packages/*-setup.exe

opentofu-provider: ## Build the OpenTofu provider into a filesystem mirror: target/packages/opentofu
	$(CARGO) build $(PROVIDER) --release
	$(PROVIDER_DIR)/add-to-mirror.sh $(BUILT)/opentofu/release/terraform-provider-millpond $(BUILT)/packages/opentofu

demo: ## Run the main workflow in the desktop app, headless and over SSH; screenshots go to target/demo
	host-runner/tools/setup.sh demo
	$(BUILD_APP) --bin demo
	exec $(BUILT)/debug/demo

gallery: ## Screenshot every UI view in both sizes, languages and themes: target/gallery/index.html
	host-runner/tools/setup.sh test-system
	npm --prefix tests/e2e run --silent gallery

test: ## Run the unit tests, and the main job with a real guest; needs no root: make test [FILTER=REGEX]
	host-runner/tools/setup.sh test
	$(DEBUG_CARGO) build $(DEBUG) --bins --tests
	$(SUITES)
	[ '$(FILTER)' != . ] || run_suite 'UI: unit tests' npm --prefix ui run --silent test
	run_suite 'Rust: unit and crate tests, generated files, and the main job' $(NEXTEST) --tests -E 'test(/$(FILTER)/)'
	report_suites

test-system: ## Run the tests with agents, daemons and browsers; most need root: make test-system [FILTER=REGEX]
	host-runner/tools/setup.sh test-system
	$(EMBEDDED_PARTS)
	$(BUILD_SYSTEM_TESTS)
	$(SUITES)
	if [ '$(FILTER)' = . ]; then
		run_suite 'UI: the whole app against a scripted pool' npm --prefix ui run --silent test-app
		run_suite 'UI: browser tests against the real backend' npm --prefix tests/e2e run --silent test
	fi
	run_suite 'Rust: agents, hosts and guests' $(NEXTEST) $(SYSTEM_TESTS) -E 'test(/$(FILTER)/)'
	report_suites

test-long: ## Run a group of the long tests, as root: make test-long [GROUP=main|pools|pools-rest|ui|released|lab|lab-rest|stacks|debian|stick|provider|solver] [FILTER=REGEX]
	[ -n '$(LONG_$(GROUP))' ] || [ '$(GROUP)' = ui ] || { echo 'make test-long: unknown group $(GROUP); `make help` lists them' >&2; exit 2; }
	host-runner/tools/setup.sh test-long
	$(EMBEDDED_PARTS)
	features=()
	case $(GROUP) in
		released) CARGO='$(CARGO)' tests/build-released-agent.sh $(BUILT)/debug/released-agent ;;
		solver) features=(--features host-runner/optimal) ;;
		provider)
			$(CARGO) clippy $(PROVIDER) --all-targets -- -D warnings
			$(CARGO) test $(PROVIDER)
			$(CARGO) build $(PROVIDER) ;;
	esac
	$(BUILD_SYSTEM_TESTS) "$${features[@]}"
	$(SUITES)
	if [ $(GROUP) = ui ]; then
		run_suite 'UI: long browser tests' npm --prefix tests/e2e run --silent test-long
	else
		run_suite 'Rust: long tests' $(NEXTEST) "$${features[@]}" --lib --test '*' --profile long --run-ignored all -E '($(LONG_$(GROUP))) & test(/$(FILTER)/)'
	fi
	report_suites

test-opentofu: ## The same as `make test-long GROUP=provider`
	$(MAKE) --no-print-directory test-long GROUP=provider

test-install: ## Install the committed programs with `cargo install --git` into a temporary folder, and boot a guest with them
	host-runner/tools/setup.sh test
	root=$$(mktemp -d)
	trap 'rm -rf "$$root"' EXIT
	$(CARGO) install --locked --debug --git "file://$$PWD" --rev "$$(git rev-parse HEAD)" --root "$$root" \
		--target-dir $(BUILT)/install host-runner microvm millpond-init millpond
	for program in microvm millpond-init millpond-web millpond; do "$$root/bin/$$program" --version; done
	tests/boot-guest "$$root/bin/host-runner"

test-arm-host: package ## Add an emulated ARM host to a pool as a witness, fail over, and boot a guest on it
	host-runner/tools/setup.sh test-long
	$(BUILD_SYSTEM_TESTS)
	PROGRAMS=$$(realpath $(PROGRAMS)) $(RUN_IGNORED) arm::emulated_host::

test-real-hosts: ## Take a pool of emulated hosts through an update, power cuts and a total loss (hours): make test-real-hosts [STEPS=ups,restore] [HOLD=1]
	host-runner/tools/setup.sh test-long package
	$(EMBEDDED_PARTS)
	$(BUILD_SYSTEM_TESTS)
	# Only the published agent for x86-64: the app and the ARM agent would each take as long again.
	$(BUILD_PORTABLE_AGENT)
	$(BUILT)/debug/make-packages --agent $(PROGRAMS) --out $(BUILT)/packages
	PATH="$$(realpath $(BUILT))/zig/bin:$$PATH" CARGO='$(CARGO)' tests/build-released-package.sh $(BUILT)/released
	export PACKAGE=$$(realpath $(BUILT))/packages/millpond-agent_$(VERSION)_amd64.deb RELEASED_PACKAGE=$$(realpath $(BUILT))/released/millpond-agent.deb
	$(RUN_IGNORED) real_hosts::

soak: ## Run a pool through a simulated year, and fail if anything keeps growing or expires: make soak [DAYS=365]
	host-runner/tools/setup.sh test-system package
	$(EMBEDDED_PARTS)
	$(BUILD_PORTABLE_AGENT)
	$(BUILD_SYSTEM_TESTS)
	AGENT=$$(realpath $(PROGRAMS))/host-runner $(RUN_IGNORED) soak::

release-check: ## Run the stages of the release gate that are due and have not passed: make release-check [STAGES='ci lab']
	exec tests/release-check $(STAGES)

check: ## Check formatting, lints and types without running tests
	host-runner/tools/setup.sh check
	echo '== formatting'
	$(CARGO) fmt --all --check
	$(CARGO) fmt --manifest-path $(PROVIDER_DIR)/Cargo.toml --check
	npm --prefix ui run --silent format -- --check
	echo '== lints, and types of the UI'
	# The workspace's crates mostly compile one after the other, which leaves a core. The low priority defers these until then.
	{
		nice -n 19 shellcheck --external-sources --check-sourced $(CHECKED_SCRIPTS)
		cat $(APP_JOB_SCRIPT) | nice -n 19 shellcheck -
		nice -n 19 npm --prefix ui run --silent typecheck
		nice -n 19 npm --prefix ui run --silent lint
		nice -n 19 npm --prefix ui/manual run --silent check
		nice -n 19 npm --prefix tests/e2e run --silent typecheck
	} &
	status=0
	for targets in --all-targets '$(SYSTEM_TESTS)'; do
		$(if $(LINT_WHILE_BUILDING),$(DEBUG_CARGO) build $(DEBUG) $$targets,$(CARGO) clippy $(DEBUG) $(CHECKED_FEATURES) $$targets -- -D warnings) || status=$$?
	done
	wait $$!
	[ $$status = 0 ]

format: ## Format the Rust and TypeScript code
	$(CARGO) fmt --all
	$(CARGO) fmt --manifest-path $(PROVIDER_DIR)/Cargo.toml
	npm --prefix ui run --silent format

generate: ## Write the generated files anew: the UI's types, the API's schemas and the command reference
	host-runner/tools/setup.sh test
	$(DEBUG_CARGO) build $(DEBUG) $(CHECKED_FEATURES) --bin host-runner --example test-features
	$(BUILT)/debug/host-runner openapi >host-runner/docs/openapi.json
	$(BUILT)/debug/host-runner pool schema >host-runner/docs/inventory.schema.json
	UPDATE_GENERATED=1 $(NEXTEST) $(CHECKED_FEATURES) --tests -E 'test(committed_typescript_) | test(cli_reference_)'

chaos: ## Fail the hosts of a real pool in turn and check that an instance never runs twice or loses a write: make chaos [SEEDS=10] [FROM=1] [JOBS=3]
	host-runner/tools/setup.sh test-long
	$(BUILD_SYSTEM_TESTS)
	SEEDS='$(or $(SEEDS),10)' FROM='$(or $(FROM),1)' $(DEBUG_CARGO) test $(DEBUG) --test integration -- --exact --nocapture \
		chaos::protected_instance_never_runs_twice_and_always_recovers
	SEEDS='$(or $(SEEDS),10)' FROM='$(or $(FROM),1)' $(DEBUG_CARGO) test $(DEBUG) --test integration -- --nocapture --test-threads 1 \
		chaos::writes::long::

sequences: ## Run random sequences of edits, migrations, failures and restores on real agents, checked against a model: make sequences [SEEDS=200] [FROM=1] [STEPS=12] [JOBS=N]
	host-runner/tools/setup.sh test-system
	$(BUILD_SYSTEM_TESTS)
	SEEDS='$(or $(SEEDS),200)' FROM='$(or $(FROM),1)' STEPS='$(or $(STEPS),12)' JOBS=$(or $(JOBS),$$((4 * $$(nproc)))) $(DEBUG_CARGO) test $(DEBUG) --test integration -- --exact --nocapture \
		data_safety::sequences::random_sequences_preserve_the_invariants confirmed_changes::every_confirmed_change_holds_or_is_reported --test-threads 1

lab: ## Run a command on the lab host, which emulates hardware virtualization: make lab CMD='…'
	host-runner/tools/setup.sh test-system
	$(BUILD_APP)
	exec tests/lab/run-in-lab -- $(CMD)

bench: ## Run the benchmarks; each result is a line `bench NAME VALUE UNIT`: make bench [SUITE=app|backup|containers|density|everyday|ha|images|import|moves|net|pool|practice|machines|microvm|qemu|restore|scale|services]
	host-runner/tools/setup.sh bench
	case '$(SUITE)' in
		all) suites=(app backup containers density everyday ha images import moves net pool practice machines microvm qemu restore scale services) ;;
		app|backup|containers|density|everyday|ha|images|import|moves|net|pool|practice|machines|microvm|qemu|restore|scale|services) suites=('$(SUITE)') ;;
		*) echo 'make bench: unknown suite $(SUITE); expected one of: app, backup, containers, density, everyday, ha, images, import, moves, net, pool, practice, machines, microvm, qemu, restore, scale, services, all' >&2; exit 2 ;;
	esac
	[[ '$(SUITE)' == @(density|practice) ]] || $(CARGO) build --locked --release -p host-runner -p microvm -p millpond-init -p millpond -p tests --features tests/bench --bins --examples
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
			density) (host-runner/tools/setup.sh test-long && $(BUILD_SYSTEM_TESTS) && $(DEBUG_CARGO) test $(DEBUG) --test integration -- --nocapture elastic::long::debian_guests | grep '^bench ') ;;
			everyday) $(BUILT)/release/bench-everyday $(ROWS) ;;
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
	rm -rf ui/dist ui/node_modules ui/manual/node_modules tests/e2e/node_modules
