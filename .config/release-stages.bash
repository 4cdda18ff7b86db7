# shellcheck shell=bash
# The stages of tests/release-check, in order: the name, the command, and the paths whose change makes it due.

readonly CRATES=host-runner/crates CLUSTER=host-runner/crates/host-runner-cluster/src

stage ci .ci/run
stage packages 'make package-local'
stage long 'make test-long GROUP=main'
stage pools 'make test-long GROUP=pools'
stage released 'make test-long GROUP=released'
stage lab 'make test-long GROUP=lab'
stage hosts 'make test-real-hosts STEPS=update,failover,restore && make soak DAYS=28'

stage solver 'make test-long GROUP=solver' $CRATES/planner
stage provider 'make test-long GROUP=provider && make opentofu-provider' host-runner/integrations/opentofu $CRATES/{api,api-types,pool-ops}
stage install 'make test-install' Cargo.toml Cargo.lock src-tauri/build.rs
stage windows 'make package-windows' src-tauri $CRATES/{api,packages}
stage arm 'make test-arm-host' $CRATES/{packages,millpond-init,host-runner-compute/src/hypervisor/qemu}
stage stacks 'make test-long GROUP=stacks' $CRATES/catalogue $CLUSTER/services
stage debian 'make test-long GROUP=debian' host-runner/src/apps $CRATES/{compose,vm-formats,host-runner-compute}
stage lab-rest 'make test-long GROUP=lab-rest' host-runner/microvm tests/lab $CRATES/{microvm-api,host-runner-compute/src/hypervisor}
stage hosts-rest 'make test-real-hosts STEPS=snapshot,migration,backup,ups,replacement' \
  host-runner/src/replacement $CLUSTER/{replication,ups} $CRATES/{host-runner-backup,host-runner-base/src/storage}
stage soak 'make soak' $CRATES/{host-runner-backup,host-runner-base/src/state} $CLUSTER/cluster
