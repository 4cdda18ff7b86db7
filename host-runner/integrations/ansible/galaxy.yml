namespace: millpond
name: pool
version: 0.4.0
description: Dynamic inventory and instance module for a Millpond pool of KVM hosts
readme: README.md
authors: [The Millpond authors]
license: [Apache-2.0]
tags: [cloud, kvm]
build_ignore: [tests]
