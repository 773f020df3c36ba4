# The linters of Go, protobuf and the CI itself, and the checks of generated files.

stage-gofmt() {
	local unformatted
	unformatted=$(git ls-files -z '*.go' | xargs -0 "$(go env GOROOT)/bin/gofmt" -l)
	if [ -n "$unformatted" ]; then
		printf 'run gofmt -w on these files:\n%s\n' "$unformatted" >&2
		return 1
	fi
}

# Compares the API lists, the OpenAPI document, generated code and the manual with their sources,
# and checks the rules of the architecture.
stage-generated() {
	.ci/test -tags=slow '-run=TestTheListsAreUpToDate|TestTheDocumentIsUpToDate' ./internal/tools/{apilist,openapi}
	# go-clockless runs the skipped tests, which take long or need Helm.
	.ci/test -tags=slow '-skip=TestChart|AlertsOfEachOutage|DashboardIsGreen|ForEverySystem' \
		./internal/tools/{architecture,errordoc,excerpts,generate,jobcodes,tzdata} ./jepsen/internal/evidence
}

# go tool would ignore the compiler flags in GOFLAGS.
buf() {
	if [ -n "${BUF:-}" ]; then "$BUF" "$@"; else go run -modfile=tools/go.mod github.com/bufbuild/buf/cmd/buf "$@"; fi
}

stage-protos() {
	local previous
	buf lint
	buf generate --output "$scratch/protos"
	diff -r --exclude=holdfast transport/pb "$scratch/protos/transport/pb" || {
		echo "transport/pb is out of date: run 'make generate' and commit" >&2
		return 1
	}
	previous=$(grep -m1 -oP '^## [\d.]+ \(\K\w+' CHANGELOG.md)
	buf breaking --against ".git#ref=$(git rev-parse "$previous")" || {
		echo "the change in transport/pb breaks released clients: docs/design/api-changes.md explains how to make it compatible" >&2
		return 1
	}
}

# Commands that analyze the same dependencies take turns, so that the second finds them in the cache.
analyze() { flock "$scratch/analysis.lock" "$@"; }

stage-go-vet() { analyze go vet -tags slow ./...; }

# Vets the benchmarks, and the packages that have other files without the tag slow.
stage-go-vet-rest() {
	local differing files='{{.ImportPath}} {{.GoFiles}} {{.TestGoFiles}} {{.XTestGoFiles}}'
	go list -tags=slow -f "$files" ./... >"$scratch/slow-files"
	go list -f "$files" ./... | grep -vxFf "$scratch/slow-files" | awk '{ print $1 }' >"$scratch/differing"
	mapfile -t differing <"$scratch/differing"
	analyze go vet "${differing[@]}"
	# The other programs in bench/compare need modules that nothing else needs.
	go vet ./bench/compare/holdfast/main.go
	# bench is a separate module, because it depends on the systems that it compares.
	retry go list -C bench -deps -test . >/dev/null # downloads only the modules that it needs
	# Only in a workspace does it share our packages' builds, whose cache keys include the module's version.
	mkdir "$scratch/workspace"
	export GOWORK=$scratch/workspace/go.work
	go work init "$PWD" "$PWD/bench"
	go vet -C bench .
}

# staticcheck also compiles the tests, which go-slow then finds in the cache.
stage-staticcheck() {
	retry go build -modfile=tools/go.mod -o "$scratch/staticcheck" honnef.co/go/tools/cmd/staticcheck
	GOGC=400 GOMEMLIMIT=4GiB analyze "$scratch/staticcheck" -tags slow ./...
	cd tools/workflowvet
	"$scratch/staticcheck" .
}

# The tool's test and the examples share most of their dependencies, whose results go vet caches.
stage-workflowvet() {
	retry go mod download -C tools/workflowvet
	go vet -C tools/workflowvet .
	go test -C tools/workflowvet -count=1 -timeout=30m .
	go build -C tools/workflowvet -o "$scratch/workflowvet" .
	go vet -vettool="$scratch/workflowvet" ./examples/agent ./examples/guides ./examples/order-worker ./examples/tutorial/go
}

# Without strictness, the programs of these two stages may be missing.
stage-actionlint() {
	from_conda_forge ACTIONLINT actionlint actionlint=1.7.12
	if [ -n "${ACTIONLINT:-}" ]; then make --silent check-workflows; fi
}

stage-shellcheck() {
	need_programs shellcheck:shellcheck
	if command -v shellcheck; then
		shellcheck .ci/{publish,run,stage,test} .ci/stages/*.sh sdk/check deploy/check-systemd deploy/testdata/{follow,on-systemd}
	fi
}

stage-manifests() { deploy/check; }
