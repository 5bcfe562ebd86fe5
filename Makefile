# The project's commands. `make up` and `make test` work on a fresh Debian-like machine and a fresh clone.

SHELL := /bin/bash
# Where tools/bootstrap puts Node.js and cargo, also when they were installed a moment ago.
export PATH := $(CURDIR)/target/tools/node/bin:$(HOME)/.cargo/bin:$(PATH)
# The tools and the manual name files in target/. Settings for other projects would make them use stale ones.
override export CARGO_TARGET_DIR := $(CURDIR)/target
unexport CARGO_BUILD_TARGET
# A binary, tarball or .deb of this version to use instead of compiling: make up KONTIKI=FILE
KONTIKI :=
# Building needs no root; network namespaces do.
SUDO := $(shell [ "$$(id -u)" = 0 ] || echo sudo --preserve-env=KONTIKI_BENCH_ETCD)
ifneq ($(SUDO),)
export CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER := tools/as-root
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER := tools/as-root
endif
# Asks for sudo's password at the start, and not again while make runs.
KEEP_SUDO := tools/install/keep-sudo $$PPID
# The benchmarks run kubectl, and sudo resets the PATH.
BENCH := $(SUDO) env "PATH=$(CURDIR)/target/tools/bin:$(PATH):/usr/sbin:/sbin"
# The stages that `make test-slow` runs; by default, all.
STAGES :=
# The build that `make bench` measures: release, as `make build` makes it, or dist.
BUILD := release
# The parts that it runs; by default, all.
PARTS :=
# A plain `cargo build` leaves the dashboard out if it cannot be built. Here that is an error.
export KONTIKI_REQUIRE_UI := 1
TOOLS := $(filter-out %.md %.mk $(patsubst %/,%,$(wildcard tools/*/)),$(wildcard tools/* tools/*/*))
PYTHON_TOOLS := $(addprefix tools/,docs list-interface record-demo test/affected test/cpu-time test/gate-report test/stage-digest)
# These two are older than the checks of Python.
UNCHECKED_TOOLS := tools/record-scheduler tools/volume-scenarios
SCRIPTS := $(filter-out $(PYTHON_TOOLS) $(UNCHECKED_TOOLS),$(TOOLS)) \
	$(wildcard chaos-tests/tests/guides/*.sh chaos-tests/tests/node/*.sh chaos-tests/tests/node/world/*.sh) $(addprefix packaging/,container/entrypoint container/kubeconfig container/test debian/postinst debian/postrm debian/prerm test/arm64 test/run) \
	$(wildcard chaos-tests/tests/vm/* chaos-tests/tests/volumes/*.sh)
PYTHON_SCRIPTS := bench/instructions.py $(wildcard bench/*/*.py) $(PYTHON_TOOLS) chaos-tests/tests/guides/transcript.py testing/fixtures/device-plugin

.PHONY: up down status check list-check test test-slow list-slow lint lint-rust lint-format lint-ui lint-scripts lint-licences \
	bench build dist profile release docs chaos differential fuzz advisories soak evidence annotations descriptions grpc

up: ## Start three masters and two workers on this machine, from a quick build unless the optimised one is up to date.
	@tools/build/cluster up "$(KONTIKI)"

down: ## End them; nothing is left behind.
	@tools/build/cluster down "$(KONTIKI)"

status: ## Masters, nodes and pods in one table.
	@tools/build/cluster status "$(KONTIKI)"

build: ## Build the optimised target/release/kontiki.
	@tools/build/cluster build "$(KONTIKI)"

dist: ## Build the static, fully optimised program, its tarball and its .deb in target/dist.
	@tools/bootstrap build
	@tools/build/dist

profile: ## The same, guided by a profile of the benchmarks; compiles twice, which takes about an hour.
	@tools/bootstrap bench
	@tools/build/dist profile

# The stages of test-slow that a release may lack.
UNTESTED :=
release: ## Build the programs, packages and image for x86-64 and arm64 in target/assets, once test-slow has passed; compiles three times.
	@tools/test/test-slow --require-all-but $(UNTESTED)
	@tools/bootstrap release
	@tools/release

docs: ## Build the manual as a site, and check its links.
	@tools/bootstrap docs
	@tools/docs

# One commit has one verdict: properties are tried on the same cases each time, as the simulation is. `make chaos` draws fresh ones.
check test: export PROPTEST_RNG_SEED ?= 1
check: ## Lint and test what a change affects, and a smoke set with real clusters: make check SINCE=HEAD CLUSTERS=no
	@$(KEEP_SUDO)
	@tools/test/check

list-check: ## What `make check` would run, and what it leaves to `make test`.
	@tools/test/check --list

test: ## Lint and tests, with the time of each stage; asks for root where hosts are network namespaces. A third: make test PARTITION=2/3
	@$(KEEP_SUDO)
	@tools/gate

test-slow: ## The tests that need a VM, Kubernetes' own kubelet or minutes of waiting; resumes: make test-slow STAGES='faults vm' AGAIN=1
	@tools/test/test-slow $(if $(AGAIN),--again) $(STAGES)

list-slow: ## The stages of test-slow, and when each last passed.
	@tools/test/test-slow --list $(STAGES)

lint: ## Format, clippy, shellcheck, actionlint, ruff, mypy, ESLint, tsc, licences; the tidy tests are among the tests.
	@tools/bootstrap lint
	@tools/build/compile --workspace --lib --bins --tests --profile test
	@$(MAKE) --no-print-directory --jobs=2 --keep-going --output-sync lint-rust lint-format lint-ui lint-scripts lint-licences

lint-rust:
	tools/build/no-warnings --workspace --lib --bins --tests

lint-format:
	cargo fmt --all --check
	cargo fmt --manifest-path apiserver/descriptions/Cargo.toml --check
	rustfmt --edition 2024 --check testing/fuzz/libfuzzer/main.rs

lint-ui:
	tools/ui lint

lint-scripts:
	shellcheck --shell=bash $(SCRIPTS)
	shellcheck --shell=sh controllers/src/helm/run.sh kontiki/chaos/src/installed/fault.sh packaging/action.sh packaging/install.sh
	target/tools/bin/actionlint .github/workflows/*.yml
	target/tools/python-lint/bin/ruff format --no-cache --line-length 120 --target-version py315 --check $(PYTHON_SCRIPTS)
	target/tools/python-lint/bin/ruff check --no-cache --line-length 120 --target-version py315 $(PYTHON_SCRIPTS)
	target/tools/python-lint/bin/mypy --strict --python-version 3.15 --scripts-are-modules --cache-dir target/mypy $(PYTHON_SCRIPTS)

lint-licences:
	target/tools/bin/cargo-deny --workspace check licenses bans sources

HOURS := 1
chaos: ## The store, and the control plane on it, under faults, seed after seed from a fresh one on: make chaos HOURS=8
	@$(KEEP_SUDO)
	@tools/bootstrap lint
	PROPTEST_CASES=10000 cargo test --profile sim --locked -p api -p store --lib
	KONTIKI_HOURS=$(HOURS) cargo test --profile sim --workspace --locked --test simulation every_seed -- --nocapture

RUN := compare
differential: ## Generated requests or histories beside Kubernetes: make differential RUN='histories compare --seed 7' KONTIKI=FILE
	@$(KEEP_SUDO)
	@tools/bootstrap compiler protoc control-plane
	@tools/build/compile -p differential $(if $(KONTIKI),,-p kontiki) -p all-features --bins --examples --profile test
	@tools/as-root tools/test/isolate-test target/debug/kontiki-differential "$(or $(KONTIKI),target/debug/kontiki)" $(RUN)

TARGETS :=
fuzz: MINUTES := 10
fuzz: ## Our own parsers under libFuzzer, with a cap on memory; the minutes are for each target: make fuzz MINUTES=60 TARGETS='layers proxy'
	@$(KEEP_SUDO)
	@tools/bootstrap fuzz
	@tools/test/fuzz $(MINUTES) $(TARGETS)

advisories: ## Look up the Rust dependencies in the RustSec database, which is fetched from GitHub.
	@tools/bootstrap advisories
	target/tools/bin/cargo-deny --workspace check advisories

MINUTES := 120
soak: ## Create and delete namespaces, pods, claims and CRDs; fails if a master or an agent keeps growing: make soak MINUTES=480
	@$(KEEP_SUDO)
	@tools/bootstrap bench
	tools/build/compile --release -p kontiki -p bench --bins
	@$(BENCH) target/release/kontiki-bench-soak --kontiki target/release/kontiki --minutes $(MINUTES)

evidence: ## Regenerate the figures of docs/explanation/evidence.md: 1,000 seeds, every fault, a hundred leader kills.
	@$(KEEP_SUDO)
	@tools/bootstrap test
	@tools/test/evidence

annotations: ## Regenerate the tables of docs/reference/annotations.md.
	UPDATE_EXPECT=1 cargo test --locked -p api -p all-features --lib the_reference_page

descriptions: ## Regenerate the descriptions of the OpenAPI documents from k8s-openapi.
	cargo run --manifest-path apiserver/descriptions/Cargo.toml --target-dir target/descriptions

grpc: ## Regenerate proto/src/generated from the .proto files.
	UPDATE_EXPECT=1 cargo test --locked -p proto -p all-features --test generated

bench: ## Measure, and rewrite docs/explanation/performance.md; resumes: make bench BUILD=dist PARTS='store api' AGAIN=1 SMOKE=1 KONTIKI_BENCH_ETCD=FILE
	@$(KEEP_SUDO)
	@tools/bootstrap bench
ifeq ($(BUILD),dist)
	@tools/build/dist benchmarks
else
	tools/build/compile --release -p kontiki -p bench --bins
endif
	@bench/report/run.py --build target/$(BUILD) $(if $(AGAIN),--again) $(if $(SMOKE),--smoke) $(PARTS)
