# Everything here works from a fresh clone, as root on Debian 12 or newer; see `make help`.
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
TOOLS := $(or $(KOPSRUN_LAB_DIR),/var/cache/kopsrun-lab)/tools/bin
export PATH := $(TOOLS):$(PATH):/usr/sbin:/sbin:$(HOME)/.cargo/bin
# What one clone has built, others take, where the tools for tests are installed.
export RUSTC_WRAPPER ?= $(shell ls $(TOOLS)/sccache 2>/dev/null)
STATIC := $(shell uname -m)-unknown-linux-musl
# Labs of tests carry the inode of this directory in their names, so that two clones on one machine don't meet.
TEST_LABS := test-$(shell stat -c %i .)

.DEFAULT_GOAL := help
.PHONY: help setup builders build programs release static deb book lab test test-long hostile demo cast runbook lint bench clean-lab

help:  ## this list
	@sed -n 's/^\([a-z-]*\):.*  ## /\1|/p' Makefile | while IFS='|' read -r name text; do printf '  make %-10s %s\n' "$$name" "$$text"; done

setup:  ## install what building and testing needs (as root; does nothing when all is there)
	@./lab/setup tests

builders:
	@./lab/setup

# With crates/workspace-hack among the packages, all libraries get what tests want of them, and none has to be built twice.
build: builders  ## kopsrun for trying and testing: target/debug/kopsrun, with its agent beside it
	@cargo build --quiet --package xtask
	@target/debug/xtask agent & agent=$$!; cargo build --workspace && wait $$agent

# The crate and its unit tests are each one long compilation: asked for together, they use two processors.
programs: setup
	@cargo build --quiet --package xtask
	@target/debug/xtask agent & agent=$$!; cargo test --workspace --no-run && wait $$agent

release: builders  ## kopsrun for use: target/release/kopsrun, with its agent inside
	cargo build --release

# The same wherever and whenever it is built: a library in C notes the date, names of symbols depend on the directory.
static: builders  ## the same without any library, for containers and other distributions: target/*-linux-musl/release/kopsrun
	@command -v musl-gcc >/dev/null || { echo 'make static needs musl-gcc: apt-get install musl-tools'; exit 1; }
	rustup target add $(STATIC)
	mkdir -p target && cc -shared -fPIC -o target/steady.so packaging/steady.c
	SOURCE_DATE_EPOCH=$$(git log -1 --format=%ct 2>/dev/null || echo 0) CARGO_PROFILE_RELEASE_STRIP=symbols \
	RUSTC_WRAPPER=$(CURDIR)/packaging/rustc cargo build --release --locked --target $(STATIC)

deb: release  ## a Debian package of the release, with manual pages and completions
	@packaging/deb

book: setup build  ## docs/ as a book, its reference made anew: target/book/index.html
	@mkdir -p docs/reference && target/debug/kopsrun man --markdown --to docs/reference
	@mdbook build docs

lab: setup  ## what the machines of tests are made of: an image, etcd, Kubernetes (once)
	@./lab/lab image; for version in 34 35 3.5.37 36 37; do ./lab/lab fetch-etcd $$version; done >/dev/null; ./lab/lab fetch-kubernetes >/dev/null && ./lab/lab fetch-kubernetes v1.35.11 >/dev/null

# Real machines wait for each other more than they compute: two tests more than there are processors.
test: programs lab  ## the tests; those on real machines make labs of their own (as root)
	@[ "$$(id -u)" = 0 ] || { echo 'make test needs root: its tests make real machines'; exit 1; }
	@unset MAKEFLAGS MAKELEVEL MFLAGS; \
	trap './lab/lab down --like $(TEST_LABS)' EXIT; ./lab/lab down --like $(TEST_LABS); ./lab/lab tidy; \
	export KOPSRUN_ETCD=$$(./lab/lab fetch-etcd 34)/etcd; \
	cargo test --workspace --doc --quiet; cargo nextest run --workspace --test-threads $$(($$(nproc) + 2)) $(MORE)

test-long: export KOPSRUN_EVERY_STEP = 1
test-long: export KOPSRUN_ANSIBLE = ask
test-long: MORE = --run-ignored all --profile long
test-long: test  ## the same and more: operations are killed at every boundary between two steps, in both layouts (hours)

hostile: programs  ## parsers and what reads from hosts get hostile input, a minute each; KOPSRUN_HOSTILE=SECONDS:SEED for more
	KOPSRUN_HOSTILE=$${KOPSRUN_HOSTILE:-60:$$RANDOM} cargo nextest run --workspace --lib --no-fail-fast --success-output immediate hostile

demo: build  ## a cluster of real machines loses a member and gets it back (as root, a minute or two once built)
	./lab/demo

cast: build  ## docs/demo.cast anew: the demo as a recording for asciinema (as root)
	@command -v asciinema >/dev/null || apt-get install -qq -y asciinema >/dev/null
	asciinema rec --quiet --overwrite --title 'kopsrun replaces a dead member of etcd' --cols 110 --rows 34 --command ./lab/demo docs/demo.cast

runbook: build  ## docs/disaster-recovery.md anew: two of three real machines are destroyed and restored (as root, some minutes)
	./lab/disaster >docs/disaster-recovery.md.new
	mv docs/disaster-recovery.md.new docs/disaster-recovery.md

lint: setup  ## formatting, clippy, licences
	cargo fmt --all --check
	cargo clippy --workspace --all-targets --quiet -- -D warnings
	./.ci/deny

bench: release  ## a play of ten tasks on 20 hosts against plain ssh (as root)
	./benches/rig

clean-lab:  ## remove all labs, and what the lab keeps
	./lab/lab down --all
	rm -rf --one-file-system "$${KOPSRUN_LAB_DIR:-/var/cache/kopsrun-lab}"
