# shellcheck shell=bash
# The stages of tests/release-check, in order: the name, the command, and the paths whose change makes it due.

readonly CRATES=host-runner/crates CLUSTER=host-runner/crates/agent/host-runner-cluster/src
# With the settings of .ci/run, a stage reuses its build.
readonly MAKE_AS_CI='host-runner/tools/setup.sh check && make LINT_WHILE_BUILDING=yes CARGO_INCREMENTAL=0 CARGO_PROFILE_WASM_LTO=off'

stage ci .ci/run
stage long "$MAKE_AS_CI test-long GROUP=main"
stage pools "$MAKE_AS_CI test-long GROUP=pools"
stage released "$MAKE_AS_CI test-long GROUP=released"
stage lab "$MAKE_AS_CI test-long GROUP=lab"
stage hosts "$MAKE_AS_CI test-real-hosts STEPS=update,failover,restore && $MAKE_AS_CI soak DAYS=28"

stage ui "$MAKE_AS_CI test-long GROUP=ui" ui/src tests/e2e
stage pools-rest "$MAKE_AS_CI test-long GROUP=pools-rest" $CRATES/agent/host-runner-features/src/self_test $CLUSTER/services \
  $CRATES/{clients/agent-install,agent/container-image,agent/host-runner-base/src/network,clients/host-runner-cli,shared/packages}
stage solver "$MAKE_AS_CI test-long GROUP=solver" $CRATES/shared/planner
stage provider "$MAKE_AS_CI test-long GROUP=provider && make opentofu-provider" host-runner/integrations/opentofu $CRATES/{shared/api,shared/api-types,shared/pool-ops}
stage packages 'make package-local' Cargo.lock src-tauri/{Cargo.toml,build.rs} $CRATES/shared/packages
stage install 'make test-install' Cargo.toml Cargo.lock src-tauri/build.rs
stage windows 'make package-windows' src-tauri $CRATES/{shared/api,shared/ssh-client,shared/packages}
stage arm 'make test-arm-host' $CRATES/{shared/packages,guest/millpond-init,agent/host-runner-compute/src/hypervisor/qemu}
stage stacks "$MAKE_AS_CI test-long GROUP=stacks" $CRATES/shared/catalogue $CLUSTER/services
stage debian "$MAKE_AS_CI test-long GROUP=debian" $CRATES/agent/host-runner-features/src/apps $CRATES/{shared/compose,shared/vm-formats,agent/host-runner-compute}
stage stick "$MAKE_AS_CI test-long GROUP=stick" $CRATES/agent/{millpond-stick,pairing} ui/src/features/onboarding
stage lab-rest "$MAKE_AS_CI test-long GROUP=lab-rest" tests/lab $CRATES/{agent/microvm,agent/microvm-api,agent/host-runner-compute/src/hypervisor}
stage hosts-rest "$MAKE_AS_CI test-real-hosts STEPS=snapshot,migration,backup,ups,replacement" \
  $CRATES/agent/host-runner-features/src/replacement $CLUSTER/{replication,ups} $CRATES/{agent/host-runner-backup,agent/host-runner-base/src/storage}
stage soak "$MAKE_AS_CI soak" $CRATES/{agent/host-runner-backup,agent/host-runner-base/src/state} $CLUSTER/cluster
