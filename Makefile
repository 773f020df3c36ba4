# The targets are thin wrappers around go commands. Run `make` to list them.

GO    ?= go
TOOLS := $(GO) tool -modfile=tools/go.mod
# The concurrent packages, which the race target tests.
RACE   = $(shell .ci/race-packages)
# How long fuzz-short spends on each fuzz test.
FUZZTIME ?= 10s
# How long jepsen-short injects faults.
JEPSEN_TIME ?= 30s
# The benchmark pattern, packages, rounds and duration for bench and bench-compare.
BENCH          ?= .
BENCH_PACKAGES ?= ./registry ./fsm ./cluster ./cluster/internal/watchhub
BENCH_COUNT    ?= 6
BENCH_TIME     ?= 0.5s
DOCKER    ?= docker
PYTHON    ?= python3
NPM       ?= npm
ACTIONLINT ?= actionlint
GOVULNCHECK ?= $(GO) run golang.org/x/vuln/cmd/govulncheck@v1.11.0
# Where sdk-python and sdk-typescript put their packages.
SDK_DIST  ?= dist
# The target platforms of a release.
PLATFORMS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64 windows/arm64
# The git tag of a release. If it is set, every artifact must have its version.
RELEASE_TAG ?=
# "true" once the project holds its names on npm. Until then, no package may depend on them.
NPM_NAMES_HELD ?=
# GOFLAGS must be non-empty to override a value set with "go env -w". .ci/run clears these
# settings, with which it would compile all packages again.
RELEASE_ENV ?= CGO_ENABLED=0 GOFLAGS=-buildvcs=auto

.DEFAULT_GOAL := help
.PHONY: help build test race vet staticcheck lint generate manifest check-generated check-workflows fuzz-short jepsen-short bench bench-compare programs release publish-github publish-pypi publish-npm publish-image publish-chart audit audit-go audit-python audit-npm sdk-python sdk-typescript site check-sdks image ci clean

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## /{printf "  %-16s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

build: ## build all packages, and the binaries in cmd/ into bin/
	$(GO) build ./...
	$(if $(wildcard cmd),$(GO) build -o bin/ ./cmd/...)

test: ## run all tests, including the slow ones
	$(GO) test -tags slow ./...

race: ## test the concurrent packages with the race detector
	$(GO) test -race -tags slow -timeout 30m $(RACE)

vet: ## check for suspicious Go code
	$(GO) vet -tags slow ./...

staticcheck: ## run staticcheck
	$(TOOLS) staticcheck -tags slow ./...

lint: vet staticcheck ## run gofmt, go vet, staticcheck and buf lint
	@unformatted=$$(gofmt -l $$(git ls-files '*.go')); test -z "$$unformatted" || { echo "not gofmt-ed:"; echo "$$unformatted"; exit 1; }
	$(TOOLS) buf format --diff --exit-code transport/pb
	$(TOOLS) buf lint

generate: ## regenerate the protobuf code, JSON encodings, conversions, RPC methods, job codes, evidence page and OpenAPI document
	$(TOOLS) buf generate
	$(GO) run ./internal/tools/generate
	$(GO) run ./internal/tools/jobcodes
	$(GO) run ./jepsen/internal/evidence
	$(TOOLS) buf build --as-file-descriptor-set --output - | $(GO) run ./internal/tools/openapi transport/httpapi/openapi.json

manifest: ## regenerate deploy/kubernetes.yaml from the Helm chart with HELM (helm)
	manifest=$$(deploy/helm/render) && printf '%s\n' "$$manifest" > deploy/kubernetes.yaml

check-generated: ## fail if the generated protobuf code or the OpenAPI document is out of date
	@fresh=$$(mktemp -d) && trap 'rm -rf "$$fresh"' EXIT && \
	$(TOOLS) buf generate --output "$$fresh" && \
	diff -r --exclude='holdfast' transport/pb "$$fresh/transport/pb" || \
	{ echo "transport/pb is out of date: run 'make generate' and commit"; exit 1; }
	$(GO) test -tags slow -run UpToDate ./internal/tools/openapi

check-workflows: ## check the GitHub workflows with ACTIONLINT (actionlint)
	$(ACTIONLINT)

# Without -fuzzminimizetime, minimizing takes a minute per input.
fuzz-short: ## run every fuzz test for FUZZTIME (10s)
	@for package in $$($(GO) list -tags slow ./...); do \
		for fuzz in $$($(GO) test -tags slow -list '^Fuzz' $$package | grep '^Fuzz'); do \
			echo "== $$package $$fuzz"; \
			$(GO) test -tags slow -run '^$$' -fuzz "^$$fuzz$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 10x $$package || exit 1; \
		done; \
	done

jepsen-short: ## inject faults for JEPSEN_TIME (30s)
	$(GO) run ./jepsen run --time $(JEPSEN_TIME)

bench: ## run the Go benchmarks BENCH of BENCH_PACKAGES
	$(GO) test -run '^$$' -bench '$(BENCH)' -benchtime $(BENCH_TIME) $(BENCH_PACKAGES)

# The two sides alternate on the same machine, so that background noise affects both.
# A package that does not exist at BASE is skipped there.
bench-compare: ## compare the benchmarks with those of the commit BASE (BASE=<commit>)
	@test -n "$(BASE)" || { echo "say which commit to compare with: make bench-compare BASE=<commit>"; exit 2; }
	@dir=$$(mktemp -d) && trap 'git worktree remove --force "$$dir/base" 2>/dev/null; rm -rf "$$dir"' EXIT && \
	git worktree add --quiet --detach "$$dir/base" "$(BASE)" && \
	for i in $$(seq $(BENCH_COUNT)); do \
		echo "== round $$i of $(BENCH_COUNT)"; \
		for side in base now; do \
			tree=$$(test $$side = base && echo "$$dir/base" || pwd); \
			for package in $(BENCH_PACKAGES); do \
				test -d "$$tree/$$package" || continue; \
				(cd "$$tree" && $(GO) test -run '^$$' -bench '$(BENCH)' -benchtime $(BENCH_TIME) $$package) >> "$$dir/$$side.txt" || \
				{ tail -20 "$$dir/$$side.txt"; exit 1; }; \
			done; \
		done; \
	done && \
	$(TOOLS) benchstat base="$$dir/base.txt" now="$$dir/now.txt"

# Builds are reproducible: the same commit and toolchains give the same bytes on any machine.
release: programs ## build all artifacts for PLATFORMS into dist/, with checksums and SBOMs
	$(MAKE) sdk-python sdk-typescript SDK_DIST=dist
	@dir=$$(mktemp -d) && trap 'rm -rf "$$dir"' EXIT && \
	$(GO) build -modfile=tools/nfpm.mod -o "$$dir/nfpm" github.com/goreleaser/nfpm/v2/cmd/nfpm && \
	$(GO) run ./internal/tools/pack -nfpm "$$dir/nfpm" -languages -tag "$$RELEASE_TAG" \
		$(if $(filter true,$(NPM_NAMES_HELD)),-npm-names-held) dist $(PLATFORMS)

publish-github: ## publish dist/ as the GitHub release of RELEASE_TAG
	.ci/publish github

publish-pypi: ## publish the wheels of RELEASE_TAG from dist/
	.ci/publish pypi

publish-npm: ## publish the npm packages of RELEASE_TAG from dist/
	.ci/publish npm

publish-image: ## publish the container image of RELEASE_TAG from dist/ to OCI_NAMESPACE
	.ci/publish image

publish-chart: ## publish the Helm chart of RELEASE_TAG to OCI_NAMESPACE
	.ci/publish chart

# The build backend is pinned, because the wheel records its version.
sdk-python: ## build the wheel of the Python SDK into SDK_DIST (dist)
	@dir=$$(mktemp -d) && trap 'rm -rf "$$dir"' EXIT && \
	$(PYTHON) -m pip install --quiet --no-compile --target "$$dir" hatchling==1.33.0 && \
	cd sdk/python && PYTHONPATH="$$dir" $(PYTHON) -m hatchling build --target wheel --directory "$(abspath $(SDK_DIST))"

# npm records file modes, which must not depend on the umask.
# The tarball is renamed, because names that start with "holdfast-" are those of the bare binaries.
sdk-typescript: ## build the npm tarball of the TypeScript SDK into SDK_DIST (dist)
	mkdir -p "$(SDK_DIST)"
	cd sdk/typescript && umask 022 && chmod 644 LICENSE README.md package.json && \
	$(NPM) ci --ignore-scripts && $(NPM) pack --loglevel warn --pack-destination "$(abspath $(SDK_DIST))"
	cd "$(SDK_DIST)" && mv holdfast-sdk-*.tgz holdfast_sdk.tgz

programs: ## build only the release binaries
	rm -rf dist
	@for platform in $(PLATFORMS); do \
		os=$${platform%/*}; arch=$${platform#*/}; file=dist/holdfast-$$os-$$arch; \
		test $$os != windows || file=$$file.exe; \
		echo "$$file"; \
		$(RELEASE_ENV) GOOS=$$os GOARCH=$$arch $(GO) build -trimpath -ldflags '-s -w' -o $$file ./cmd/holdfast || exit 1; \
	done
	cd dist && if command -v sha256sum >/dev/null; then sha256sum holdfast-*; else shasum -a 256 holdfast-*; fi > SHA256SUMS

image: PLATFORMS = linux/$(shell $(GO) env GOARCH)
image: programs ## build the holdfast container image with DOCKER (docker)
	$(GO) run ./internal/tools/pack dist $(PLATFORMS)
	mkdir dist/data
	$(DOCKER) build --build-arg TARGETARCH=$(shell $(GO) env GOARCH) --tag holdfast --file deploy/Dockerfile dist

site: ## build the manual as a searchable site into site/, and fail on a broken link
	@dir=$$(mktemp -d) && trap 'rm -rf "$$dir"' EXIT && \
	$(PYTHON) -m pip install --quiet --no-compile --target "$$dir" --requirement internal/tools/site/requirements.txt && \
	PYTHONPATH="$$dir" $(PYTHON) internal/tools/site/build.py

check-sdks: ## lint and test the SDKs, their packages and the OpenAPI document
	sdk/check

audit: audit-go audit-python audit-npm ## scan the dependencies for known vulnerabilities

# govulncheck fails only for vulnerable functions that the code can reach, including Go's own.
audit-go:
	$(GOVULNCHECK) ./...
	$(GOVULNCHECK) -C tools/workflowvet ./...

# The SDK pins no dependency, so this scans the versions that a user would get today. Without --strict,
# a package that cannot be looked up would pass. The SDK itself is removed, since PyPI may lack it.
audit-python:
	@dir=$$(mktemp -d) && trap 'rm -rf "$$dir"' EXIT && \
	$(PYTHON) -m pip install --quiet --no-compile --target "$$dir/tool" pip-audit==2.10.1 && \
	$(PYTHON) -m pip install --quiet --no-compile --target "$$dir/sdk" './sdk/python[django,openai-agents,opentelemetry,pydantic-ai,sqlalchemy]' && \
	rm -r "$$dir"/sdk/holdfast_sdk* && \
	PYTHONPATH="$$dir/tool" $(PYTHON) -m pip_audit --strict --progress-spinner off --path "$$dir/sdk"

# The SDK depends on nothing at run time, but its tools build the package, and users copy the example.
audit-npm:
	$(NPM) audit --package-lock-only --prefix sdk/typescript
	$(NPM) audit --package-lock-only --prefix examples/typescript/chat

ci: ## run the gate that every change must pass
	.ci/run

clean: ## remove build output
	rm -rf bin dist site
