# Everything here works from a fresh clone, as root on Debian 12 or newer; see `make help`.
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
IS_ROOT := $(filter 0,$(shell id -u))
export KOPSRUN_LAB_DIR := $(or $(KOPSRUN_LAB_DIR),$(if $(IS_ROOT),/var/cache,$(or $(XDG_CACHE_HOME),$(HOME)/.cache))/kopsrun-lab)
TOOLS := $(KOPSRUN_LAB_DIR)/tools/bin
TARGET := $(abspath $(or $(CARGO_TARGET_DIR),target))
# Absolute, because scripts and tests start cargo in other directories. Not set unasked: sccache would share nothing between clones.
ifdef CARGO_TARGET_DIR
override export CARGO_TARGET_DIR := $(TARGET)
endif
export PATH := $(TOOLS):$(PATH):/usr/sbin:/sbin:$(HOME)/.cargo/bin
# What one clone has built, others take, where the tools for tests are installed.
export RUSTC_WRAPPER ?= $(shell ls $(TOOLS)/sccache 2>/dev/null)
STATIC := $(shell uname -m)-unknown-linux-musl
# Labs of tests carry the inode of this directory in their names, so that two clones on one machine don't meet.
TEST_LABS := test-$(shell stat -c %i .)

.DEFAULT_GOAL := help
.PHONY: help setup builders build programs release agents static dist book lab lab-built test test-full test-long chaos kubespray hostile root demo-build demo cast lint bench clean-lab

help:  ## this list
	@sed -n 's/^\([a-z-]*\):.*  ## /\1|/p' Makefile | while IFS='|' read -r name text; do printf '  make %-10s %s\n' "$$name" "$$text"; done

setup:  ## install what building and testing needs (as root; does nothing when all is there)
	@./lab/setup tests

builders:
	@./lab/setup

# With crates/workspace-hack among the packages, all libraries get what tests want of them, and none has to be built twice.
# The feature does the same for our own crates.
build: builders  ## kopsrun for trying and testing: target/debug/kopsrun, with its agent beside it
	@cargo build --quiet --package xtask
	@$(TARGET)/debug/xtask agent & agent=$$!; cargo build --workspace --features kopsrun-steps/test-support && wait $$agent

# The crate and its unit tests are each one long compilation: asked for together, they use two processors.
programs: setup
	@cargo build --quiet --package xtask
	@$(TARGET)/debug/xtask agent & agent=$$!; cargo test --workspace --no-run && wait $$agent
	@# Tests build an agent that is older than any source again, and under nextest cargo then builds much else again too.
	@touch -c $(TARGET)/debug/kopsrun-agent $(TARGET)/agent/*.packed

release: builders  ## kopsrun for use: target/release/kopsrun, with its agent inside
	cargo build --release

agents: builders  ## the agents for x86_64 and ARM hosts, on an x86_64 machine: target/agent/*.packed
	@command -v aarch64-linux-gnu-gcc >/dev/null || { echo 'make agents needs a linker for ARM: apt-get install gcc-aarch64-linux-gnu'; exit 1; }
	rustup target add aarch64-unknown-linux-musl
	cargo xtask agent
	CARGO_TARGET_AARCH64_UNKNOWN_LINUX_MUSL_LINKER=aarch64-linux-gnu-gcc cargo xtask agent --target aarch64-unknown-linux-musl

# The same wherever and whenever it is built: a library in C notes the date, and file names depend on the directory.
static: builders  ## the same without any library, for containers and other distributions: target/*-linux-musl/release/kopsrun
	@command -v musl-gcc >/dev/null || { echo 'make static needs musl-gcc: apt-get install musl-tools'; exit 1; }
	rustup target add $(STATIC)
	SOURCE_DATE_EPOCH=$$(git log -1 --format=%ct 2>/dev/null || echo 0) CARGO_PROFILE_RELEASE_LTO=fat \
	RUSTC_WRAPPER=$(CURDIR)/packaging/rustc cargo build --release --locked --target $(STATIC)

dist: export KOPSRUN_AGENT_X86_64 = $(TARGET)/agent/kopsrun-agent-x86_64.packed
dist: export KOPSRUN_AGENT_AARCH64 = $(TARGET)/agent/kopsrun-agent-aarch64.packed
dist: export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_MUSL_LINKER = aarch64-linux-gnu-gcc
dist:  ## the Linux files of a release, for x86_64 and ARM: target/dist
	@hash musl-gcc aarch64-linux-musl-gcc aarch64-linux-gnu-gcc rpmbuild || { echo 'make dist needs: dpkg --add-architecture arm64 && apt-get update && apt-get install musl-tools musl-dev:arm64 gcc-aarch64-linux-gnu rpm'; exit 1; }
	rm -rf $(TARGET)/dist
	$(MAKE) agents
	for cpu in x86_64 aarch64; do $(MAKE) static STATIC=$$cpu-unknown-linux-musl; done
	packaging/dist $(TARGET)/dist $(TARGET)/{x86_64,aarch64}-unknown-linux-musl/release/kopsrun
	packaging/bill $(TARGET)/dist
	cd $(TARGET)/dist && sha256sum -- * >SHA256SUMS

book: setup build  ## docs/ as a book, with a generated reference: target/book/index.html
	@mkdir -p docs/reference && $(TARGET)/debug/kopsrun util man --markdown --output-dir docs/reference
	@mdbook build docs --dest-dir $(TARGET)/book

lab: setup  ## what the machines of make test are made of: images, etcd, Kubernetes, containerd, packages (once)
	@./lab/lab fetch-etcd 34 >/dev/null
	@[ -z "$(IS_ROOT)" ] || { LAB_SYSTEM=debian13 ./lab/lab image; ./lab/lab fetch-kubernetes >/dev/null; ./lab/lab empty-vars >/dev/null; }

# Ahead of the tests, whose time limits have no room for it.
lab-built: root lab
	@for version in 3.5.37 36 37; do ./lab/lab fetch-etcd $$version; done >/dev/null

test: programs lab  ## for every change: all that needs no machine and, as root, each operation once on real machines
test-full: root programs lab-built  ## the same, all journeys, and the scenarios on etcd and plain hosts (as root); AGAIN=1: only what has not passed with this code
test-long: root programs lab  ## the check of a release: other layouts, systems and versions, kills at each step (as root, hours); SHARD=3/12: the third of twelve parts
test test-full test-long:
	@unset MAKEFLAGS MAKELEVEL MFLAGS; \
	if [ "$(IS_ROOT)" ]; then trap './lab/lab down --like $(TEST_LABS)' EXIT; ./lab/lab down --like $(TEST_LABS); ./lab/lab tidy; fi; \
	KOPSRUN_ETCD=$$(./lab/lab fetch-etcd 34)/etcd ./.ci/test $@

chaos: root programs lab  ## a random history of operations and faults on real machines (as root); SEED=7: that one; MINUTES=60: more, and shrink a failure; HISTORY='…': these events
	KOPSRUN_CHAOS_HISTORY="$$HISTORY" KOPSRUN_CHAOS=$${SEED:-$$RANDOM}:$${MINUTES:-0} cargo nextest run --workspace --profile chaos --run-ignored only --no-capture -E 'binary(lab) & test(/^chaos::/)'

kubespray: export KOPSRUN_KUBESPRAY = $(abspath $(FROM))
kubespray: export KOPSRUN_KUBESPRAY_NEXT = $(abspath $(TO))
kubespray: root programs lab  ## replace nodes and upgrade with the real kubespray (as root); FROM, TO: checkouts of 2.29 and 2.30; OTHERS='…': plan with these too
	@[ -n "$(FROM)" ] && [ -n "$(TO)" ] || { echo 'usage: make kubespray FROM=CHECKOUT TO=CHECKOUT'; exit 1; }
	KOPSRUN_KUBESPRAY_OTHERS=$$(tr ' ' : <<<'$(abspath $(OTHERS))') cargo nextest run --workspace --run-ignored only --no-capture -E 'binary(lab) & test(/^real_kubespray::/)'

hostile: programs  ## parsers and what reads from hosts get hostile input, a minute each; KOPSRUN_HOSTILE=SECONDS:SEED for more
	KOPSRUN_HOSTILE=$${KOPSRUN_HOSTILE:-60:$$RANDOM} cargo nextest run --workspace --lib --no-fail-fast --success-output immediate hostile

# The lab's machines run the controller's Debian release, so they need no static agent: this one shares all libraries with the program.
# The pipe carries nothing. It runs both sides at once, waits for both, and Ctrl-C ends both.
demo-build: builders
	@echo 'Building kopsrun (once, a few minutes). Meanwhile the lab gets its image: $(TARGET)/demo-lab.log'
	@mkdir -p $(TARGET)
	@{ ./lab/lab image && ./lab/lab fetch-etcd $${ETCD:-35} || { tail -5 $(TARGET)/demo-lab.log >&3; exit 1; }; } 3>&2 >$(TARGET)/demo-lab.log 2>&1 | \
	MALLOC_CONF=thp:always,metadata_thp:always cargo build --profile demo --package kopsrun --package kopsrun-agent --bins
	@strip -o $(TARGET)/demo/kopsrun-agent-$$(uname -m) $(TARGET)/demo/kopsrun-agent

# A clone that already has the libraries for tests doesn't build a second set.
DEMO := $(if $(wildcard $(TARGET)/debug/kopsrun),debug,demo)
DEMO_BUILD := $(if $(filter debug,$(DEMO)),build,demo-build)
demo cast: export KOPSRUN_PROGRAM = $(TARGET)/$(DEMO)/kopsrun

root:
	@[ "$(IS_ROOT)" ] || { echo 'make $(MAKECMDGOALS) needs root: it creates real machines'; exit 1; }

demo: root $(DEMO_BUILD)  ## a cluster of real machines loses an etcd member and gets it back (as root)
	@./lab/demo

cast: root $(DEMO_BUILD)  ## record the demo: docs/demo.cast for asciinema, docs/demo.svg for the README (as root)
	@command -v asciinema >/dev/null && command -v termtosvg >/dev/null || apt-get install -qq -y --no-install-recommends asciinema termtosvg >/dev/null
	rm -f $(TARGET)/demo.ok
	PAUSE=3 asciinema rec --quiet --overwrite --title 'kopsrun replaces a dead etcd member' --cols 100 --rows 34 \
	  --command './lab/demo && touch $(TARGET)/demo.ok' $(TARGET)/demo.cast
	@[ -e $(TARGET)/demo.ok ] || { echo 'the demo failed: docs/ keeps the old recording'; exit 1; }
	cp $(TARGET)/demo.cast docs/demo.cast
	termtosvg render docs/demo.cast docs/demo.svg --template window_frame --min-frame-duration 200 --max-frame-duration 3000 --loop-delay 6000

lint: setup  ## formatting, clippy, links in doc comments, new Python and Go, licences, workflows
	cargo fmt --all --check
	cargo clippy --workspace --all-targets --quiet -- -D warnings
	cargo clippy --no-default-features --package kopsrun --package kopsrun-workspace-hack --quiet -- -D warnings
	RUSTDOCFLAGS='-D warnings' cargo doc --workspace --lib --no-deps --document-private-items --quiet
	./.ci/lint-scripts
	./.ci/deny
	actionlint

bench: release  ## a play of ten tasks on 20 hosts against plain ssh (as root)
	./benches/rig

clean-lab:  ## remove all labs, and what the lab keeps
	./lab/lab down --all
	rm -rf --one-file-system "$(KOPSRUN_LAB_DIR)"
