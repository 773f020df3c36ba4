# The steps of `.ci/run`, which must take at most 25 minutes on two cores with empty caches. Most of
# that is compiling, so the compilers and linters use the time in which the SDKs' tests wait.

# The packages with the most goroutines and locks. The full run has all of .ci/race-packages.
concurrent=(./work ./work/internal/workflow ./client ./cluster ./transport/pipeline)

# Only the full run has staticcheck, which would analyze all dependencies again.
lint() {
	step "go vet"
	go vet -tags slow ./...
	check_workflowvet
	check_protos
}

retry go mod download -modfile=tools/go.mod

# Most later steps need these packages, and concurrent go commands would each compile them.
go build -o /dev/null ./cmd/holdfast >"$fresh/build.log" 2>&1 &
build=$!

install_packages
install_newest_runtimes # which are also the fastest
install_actionlint
install_buf

check_format
check_workflows

step "build"
collect "$build" "$fresh/build.log"

in_idle_time lint >"$fresh/lint.log" 2>&1 &
lint=$!

step "SDKs"
sdk/check python:{1..2} typescript python-lint python-agents python-replay python-workflows typescript-workflows typescript-lint api scenarios

step "generated code, API lists and stored data"
# These tests build no release. The last step checks the generated Go code and the released logs,
# but skips the comparisons with the git history.
lists='TestWhatIsReleasedStays|TestTheDocumentIsUpToDate'
stored='TestReleased(Outbox|JobsResume|Archives|Folders|Migrations)|TestAReleasedBackup|Frozen|TestEachRelease'
.ci/test -tags=slow "-run=$lists|$stored" ./internal/e2e ./internal/tools/{apilist,openapi}
.ci/test "-run=$stored" ./fsm ./internal/testkit/release # without the tag, as the last step compiles them

step "the most concurrent packages under the race detector"
# These tests are about sizes, generated programs and the rules of single calls, and take the longest here.
longest='TestProperty|TestFanOut|Unstorable|EngineError|LargeValues|Continue|Schedule|TestDeadline|TestSubmit|TestConformance'
.ci/test -race "-skip=$longest" "${concurrent[@]}"

step "fault injection"
go build -o "$fresh/jepsen" ./jepsen
inject --workload jobs --time 15s --nemesis kill,pause,partition

step "linters, which ran in the idle time"
collect "$lint" "$fresh/lint.log"

# This is the README's command, on a machine that has only Go.
step "go test ./..., without the optional programs"
.ci/hide all .ci/test ./... | tee "$fresh/last.log"
