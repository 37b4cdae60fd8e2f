# blockrepl: build, try, test. A fresh Debian 12 with Go, make and git is enough, and gcc for `make race`;
# `make deps` (root) installs the NBD clients that the tests talk to.

VERSION ?= 0.8.0-dev
COMMIT  := $(shell git rev-parse --short=12 HEAD 2>/dev/null)
DATE    := $(shell git log -1 --format=%cs 2>/dev/null)
LDFLAGS := -s -w -X main.version=$(VERSION) -X main.commit=$(COMMIT) -X main.date=$(DATE)

STATICCHECK := honnef.co/go/tools/cmd/staticcheck@v0.8.2
APIDIFF     := golang.org/x/exp/cmd/apidiff@v0.0.0-20261211212107-2c960c75c82f
S3SERVER    := github.com/versity/versitygw/cmd/versitygw@v1.12.0
# Debian's packages for `make test`, for `make test-all`, and for all other tests.
CLIENTS     := nbdkit qemu-utils libnbd-bin python3-libnbd nbd-client fio fuse3 e2fsprogs xfsprogs gnutls-bin mount systemd apparmor
TOOLS       := $(CLIENTS) perl kmod iproute2 iptables xz-utils
PACKAGES    := $(TOOLS) qemu-system-x86 chromium
FUZZTIME    ?= 20s
SIMTIME     ?= 2m
SEARCHTIME  ?= 1h
BUBBLETIME  ?= 1m
KERNEL      ?= new
TESTFLAGS   ?=
TESTPACKAGES ?= 2
# One test binary may take this long. The simulators run at the lowest priority, so they last as long as all other tests.
TESTTIME    ?= 45m

# Tests run the code that is shipped, and need no C compiler for it.
export CGO_ENABLED := 0

# The flag is part of the build cache key. Setting it everywhere compiles the dependencies only once.
export GOFLAGS := $(filter-out -trimpath,$(shell go env GOFLAGS)) -trimpath

# The property tests would otherwise draw a new seed in each run.
export RAPID_SEED ?= 1

# Tests need the server that `make s3` builds, and programs in sbin even without root.
export PATH := $(CURDIR)/bin/s3:$(PATH):/usr/sbin:/sbin

# Where `make install` puts things; packagers can prepend DESTDIR.
PREFIX      ?= /usr/local
DESTDIR     ?=

.PHONY: all install packages build run test test-all ci campaign deps fmt vet lint api cross race e2e kernel vm bench fuzz mutants mutants-fleet schedules units alerts s3 uml clean

all: build

## build: the program, static, in bin/
build:
	@mkdir -p bin
	go build -ldflags '$(LDFLAGS)' -o bin/blockrepl ./cmd/blockrepl

## csi: the CSI driver and the agent, which are a Go module of their own, in bin/
.PHONY: csi image chart
csi:
	go build -C deploy/csi -ldflags '$(LDFLAGS)' -o $(CURDIR)/bin/blockrepl-csi .
	go build -C deploy/csi -ldflags '$(LDFLAGS)' -o $(CURDIR)/bin/blockrepl-agent ./agent

## image: the image of the Helm chart, with server and driver: make image IMAGE=REGISTRY/blockrepl-csi:TAG
IMAGE   ?= blockrepl-csi:$(VERSION)
BUILDER ?= $(firstword $(foreach name,podman buildah docker,$(shell command -v $(name))))
image:
	@[ -n '$(BUILDER)' ] || { echo 'image: install podman, buildah or docker' >&2; exit 1; }
	$(BUILDER) build $(BUILDFLAGS) --build-arg VERSION=$(VERSION) -f deploy/csi/Containerfile -t '$(IMAGE)' .
	@echo 'next: $(notdir $(firstword $(BUILDER))) push $(IMAGE)'
	@echo '      helm install blockrepl-csi deploy/csi/chart --namespace kube-system --set image=$(IMAGE)'

## chart: a Kubernetes API server validates the driver's Helm chart and all manifests; .ci/chart says what that needs.
## After a change to the chart: make chart WRITE=write
chart:
	.ci/chart bin/kubernetes $(WRITE)

## kube: the chart on a real Kubernetes, with nodes of User-mode Linux (root, Debian 12 on amd64, micromamba).
## SCENARIOS='example move' selects some; see deploy/kubelab/README.md
.PHONY: kube
kube:
	@.ci/deps install buildah mmdebstrap e2fsprogs iproute2 nftables jq openssl openssh-client xz-utils
	deploy/kubelab/build.sh
	$(if $(filter e2e,$(SCENARIOS)),deploy/kubelab/build.sh e2e)
	deploy/kubelab/run.sh $(SCENARIOS)

## run: three servers with a volume on this host, and what to do with them
run: build
	bin/blockrepl dev

## test: the quick tests: the packages of the data path with few random rounds, and a failover with real processes.
## Tests that lack root or a client are skipped and listed at the end; with CI=true they fail
test:
	@.ci/deps install $(CLIENTS)
	@.ci/test quick -short -p 3 -timeout $(TESTTIME) $(TESTFLAGS); status=$$?; \
	echo 'These were the quick tests. All packages: make test-all. All rounds, kernels and plugins: make gate'; \
	.ci/deps list $(CLIENTS) && exit $$status

## test-all: the tests of all packages with few random rounds. The gate has all rounds, the end-to-end tests and the kernels
test-all:
	@.ci/deps install $(TOOLS)
	@.ci/test all -short -p $(TESTPACKAGES) -timeout $(TESTTIME) $(TESTFLAGS); status=$$?; \
	.ci/deps list $(TOOLS) && exit $$status

## ci: the checks that every change must pass. They share one compilation; what needs another belongs to the gate
ci: export CI := true
ci: export GOGC := 400
ci:
	@.ci/deps install $(TOOLS)
	$(MAKE) fmt build vet lint
	.ci/try
	$(MAKE) test
	$(MAKE) test-all

## gate: all fixed work that `make ci` leaves out. It must pass before a release, and after a change to elections, durability
## or the wire (root, Debian 12 on amd64, gcc, micromamba).
## It repeats only the steps whose inputs have changed. PARTS='plans upgrade' runs only some
.PHONY: gate search campaign-runner campaign-deps campaign-kube
gate: campaign-deps
	bin/campaign/run gate $(PARTS)

## search: fresh seeds, fuzzing, mutants, a large fleet, repeated and long tests, for SEARCHTIME. The next call continues where
## this one ends, and each failure is saved for the gate. SEARCHTIME=0 plays one whole round; PARTS=fleet runs only that part
search: campaign-deps
	bin/campaign/run search -for $(SEARCHTIME) $(PARTS)

## campaign: the gate, and then one whole round of the search, which takes some hours
campaign:
	$(MAKE) gate PARTS=
	$(MAKE) search PARTS= SEARCHTIME=0

# The tests of upgrades build the previous release. With an empty build cache that takes all processors for minutes, and a
# simulator that runs meanwhile would count as stuck.
.PHONY: released
released: deps
	go test -count=1 -timeout $(TESTTIME) ./cmd/blockrepl/e2e -run '^TestCommitIsThePreviousRelease$$'

# `go run` would not pass a SIGTERM on.
campaign-runner:
	go build -o bin/campaign/run ./.ci/campaign

# The gate and the search install the same packages, because a new package discards the gate's results.
campaign-deps: campaign-runner deps s3 released
	@.ci/deps install btrfs-progs postgresql ansible-core cryptsetup-bin $(if $(shell command -v npm),,npm)
	.ci/kernel bin/kernel new old tools shares suites qemu

## campaign-kube: a gate for Kubernetes: the chart, its scenarios with both kinds of servers, and Kubernetes' own tests.
## It takes over two hours, and resumes after an interruption; PARTS=kube-hosts runs only one
campaign-kube: campaign-runner
	bin/campaign/run kube $(PARTS)

## mutants: every rule of the product broken, one by one, which a schedule or a test must find;
## some of them: make mutants RULE='ack before sync', or RULE=journal for what that package keeps
mutants:
	go test -count=1 -v -timeout $(TESTTIME) ./blockrepl/sim/mutants -run "TestMutants/$(RULE)" -play

## mutants-fleet: the faults that 0.3.0 had between its features, which the fleet must find within ten minutes each;
## some of them: make mutants-fleet RULE=held
mutants-fleet:
	go test -count=1 -v -timeout 0 ./blockrepl/sim/mutants -run "TestFleetFindsFormerFaults/$(RULE)" -fleet 10m

## schedules: fresh random schedules against the state machines alone (SIMTIME) and against whole servers (BUBBLETIME)
schedules:
	GOGC=400 go test -count=1 -timeout 0 ./blockrepl/sim -run '^TestSchedules$$' -fresh -length $(SIMTIME)
	GOGC=400 go run ./blockrepl/sim/replay -count=1 -timeout 0 -run '^TestFleet$$/^(writers|all)$$' -fresh -length $(BUBBLETIME)

## e2e: only the tests with real processes and real clients
e2e: deps
	go test -v -count=1 -timeout $(TESTTIME) ./cmd/blockrepl/e2e

## units: the systemd units under a manager of the test's own, which makes control groups
## on this host (root, systemd installed)
units:
	BLOCKREPL_SYSTEMD=1 go test -v -count=1 ./cmd/blockrepl/commands -run TestUnits

## kernel: ext4 and xfs on the kernel's own NBD client, as in the gate, and what docs/platforms/recipes.md has: LUKS, LVM,
## OCFS2, GFS2 and Ansible (root, Debian on amd64)
kernel vm: PACKAGES += ansible-core cryptsetup-bin
kernel vm: deps
	.ci/kernel bin/kernel $(KERNEL) old tools
	CI=true BLOCKREPL_CAMPAIGN=1 BLOCKREPL_KERNEL=$(KERNEL) go test -v -count=1 -timeout $(TESTTIME) ./cmd/blockrepl/e2e -run 'TestKernel|TestRecipe' -skip TestKernelDeviceAtADoor
	CI=true BLOCKREPL_CAMPAIGN=1 BLOCKREPL_KERNEL=$(KERNEL) go test -v -count=1 -timeout $(TESTTIME) ./cmd/blockrepl/e2e -run TestKernelDeviceAtADoor
	CI=true BLOCKREPL_CAMPAIGN=1 BLOCKREPL_KERNEL=$(KERNEL) go test -C deploy/csi -count=1 -timeout $(TESTTIME) .

## shares: NFS, iSCSI and NVMe/TCP on real kernels, also the tests that take too long for the gate (root, Debian on amd64)
.PHONY: shares
shares: deps uml
	.ci/kernel bin/kernel qemu suites
	CI=true BLOCKREPL_CAMPAIGN=1 BLOCKREPL_KERNEL=$(KERNEL) go test -v -count=1 -p 1 -timeout $(TESTTIME) ./blockrepl/share/linuxhost/... ./blockrepl/sim/guesttest -run TestKernel
	CI=true BLOCKREPL_CAMPAIGN=1 BLOCKREPL_KERNEL=$(KERNEL) go test -v -count=1 -timeout $(TESTTIME) ./cmd/blockrepl/e2e -run TestShare -skip 'EveryChange|NVMe|Unit|Suites|Handover'
	CI=true BLOCKREPL_CAMPAIGN=1 BLOCKREPL_KERNEL=$(KERNEL) go test -v -count=1 -timeout $(TESTTIME) ./cmd/blockrepl/e2e -run 'TestShare.*(Suites|Handover)'
	CI=true BLOCKREPL_CAMPAIGN=1 BLOCKREPL_KERNEL=$(KERNEL) go test -v -count=1 -timeout $(TESTTIME) ./cmd/blockrepl/e2e -run 'TestShare.*(NVMe|Unit)' -skip EveryChange
	CI=true BLOCKREPL_CAMPAIGN=1 BLOCKREPL_KERNEL=$(KERNEL) go test -v -count=1 -timeout $(TESTTIME) ./cmd/blockrepl/e2e -run 'TestShare.*EveryChange'

## libvirt: a guest on two libvirt hosts, through migrations, second starts, a dead host and a rollback (root, Debian 12 on amd64)
.PHONY: libvirt
libvirt: build
	@.ci/deps install libvirt-daemon libvirt-daemon-driver-qemu libvirt-clients qemu-system-x86 qemu-utils systemd iproute2 e2fsprogs jq xz-utils
	deploy/libvirt/lab-build.sh bin/libvirt
	deploy/libvirt/lab.sh bin/blockrepl bin/libvirt

## alerts: Prometheus' own tool reads the alerts and the dashboard's queries (needs apt)
alerts:
	.ci/promtool bin/promtool
	BLOCKREPL_PROMTOOL=$(CURDIR)/bin/promtool/promtool go test -v -count=1 ./cmd/blockrepl/commands -run TestPromtool

## s3: an S3 server, in bin/s3; the archive's tests talk to it if it is there
s3:
	GOBIN=$(CURDIR)/bin/s3 go install $(S3SERVER)

## uml: a Linux kernel that runs as a program (amd64, from Debian's packages), in bin/kernel; tests mount file systems
## there if it is there. KERNEL=old: that of this host's release, if the newest fails; BLOCKREPL_NO_KERNEL=1: none
uml:
	.ci/kernel bin/kernel $(KERNEL) shares

## deps: the programs that tests talk to (apt, when root) and the Go modules;
## BLOCKREPL_NO_CLIENTS=1 skips the programs
deps:
	@.ci/deps install $(PACKAGES)
	go mod download

## fmt: refuses files that gofmt would change
fmt:
	@out=$$(git ls-files '*.go' | xargs -r gofmt -l); if [ -n "$$out" ]; then echo "gofmt these:"; echo "$$out"; exit 1; fi

vet:
	go vet ./... ./.ci/campaign
	go vet -C deploy/csi ./...
	go vet -C deploy/terraform ./...

## lint: staticcheck with staticcheck.conf
lint:
	go run $(STATICCHECK) ./... ./.ci/campaign
	go run -C deploy/csi $(STATICCHECK) ./...
	go run -C deploy/terraform $(STATICCHECK) ./...

## api: programs written against the last release still compile
api:
	GOBIN=$(CURDIR)/bin/apidiff go install $(APIDIFF)
	.ci/api bin/apidiff/apidiff

## cross: static binaries for both architectures that are supported
cross:
	@mkdir -p bin
	GOARCH=amd64 go build -ldflags '$(LDFLAGS)' -o bin/blockrepl-linux-amd64 ./cmd/blockrepl
	GOARCH=arm64 go build -ldflags '$(LDFLAGS)' -o bin/blockrepl-linux-arm64 ./cmd/blockrepl
	GOARCH=arm64 go build -C deploy/csi -ldflags '$(LDFLAGS)' -o $(CURDIR)/bin/blockrepl-csi-linux-arm64 .
	GOARCH=arm64 go build -C deploy/csi -ldflags '$(LDFLAGS)' -o $(CURDIR)/bin/blockrepl-agent-linux-arm64 ./agent

## install: the program, units, manual pages, completion and examples below PREFIX; starts nothing
install: build
	deploy/packages/install.sh bin/blockrepl '$(PREFIX)' '$(DESTDIR)'

## install-terraform: the provider for Terraform and OpenTofu, in the directory PLUGINS, where both look for it
.PHONY: install-terraform
PLUGINS ?= $(HOME)/.terraform.d/plugins
# The version loses its suffix, because a prerelease is installed only if the configuration names it.
PROVIDER_DIR = terraform.local/blockrepl/blockrepl/$(firstword $(subst -, ,$(VERSION)))/$(shell go env GOOS)_$(shell go env GOARCH)
install-terraform:
	go build -C deploy/terraform -ldflags '-s -w' -o '$(abspath $(PLUGINS))/$(PROVIDER_DIR)/terraform-provider-blockrepl' .

## packages: .deb and .rpm for both architectures, in bin/packages
packages: build cross
	deploy/packages/build.sh bin bin/packages $(VERSION) deb amd64 arm64
	deploy/packages/build.sh bin bin/packages $(VERSION) rpm amd64 arm64

## release: the packages, the Helm chart and their checksums, in bin/release. A commit always gives the same bytes
.PHONY: release
release: build cross
	deploy/packages/release.sh bin bin/release $(VERSION)

## race: the tests in real time under the race detector. Those in virtual time take far longer: make search PARTS=race
race: campaign-runner deps s3
	bin/campaign/run gate race

## bench: measures the figures of docs/planning/performance.md and writes them there; PARTS=paths,disk selects some
bench: deps build s3
	@.ci/deps install postgresql
	go run ./bench -binary bin/blockrepl -publish -parts '$(PARTS)'

## fuzz: every fuzz target for FUZZTIME each
fuzz:
	.ci/fuzz $(FUZZTIME)

clean:
	rm -rf bin
