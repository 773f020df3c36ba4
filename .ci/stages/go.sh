# The Go tests.

# By default, each test binary with the race detector would sleep for a second as it exits.
export GORACE=atexit_sleep_ms=100

# The tests of these packages use no real clock.
clockless=(./fsm/... ./jepsen/{simtest,internal/simulate,mutants,check} ./internal/core/cron ./internal/testkit/workflowtest ./internal/tools/{apilist,architecture,openapi})

# The slow tests of these take several minutes each.
long=(./internal/app/{cli,console} ./internal/tools/ci)

# This is the README's command, on a machine that has only Go.
stage-go-test() { .ci/hide all .ci/test ./...; }

# Opens what each release has stored. These tests build no release.
stage-stored-data() { .ci/test -tags=slow '-run=^TestStoredData' ./internal/e2e ./fsm ./internal/testkit/release; }

# The gate has these slow tests too, since no quick test would notice a wrong role or a repeated commit.
stage-go-roles() { .ci/test -tags=slow -run=TestEveryRoleOnEveryCall ./internal/app/node; }

stage-go-sql() { .ci/hide all .ci/test -tags=slow ./work/worksql/integration; }

stage-go-clockless() { GOGC=400 .ci/test -tags=slow -timeout=4h "${clockless[@]}"; }

stage-go-slow() {
	local all elsewhere packages
	# The longest packages are first, so that none runs alone at the end.
	all=$(go list -tags=slow ./internal/e2e ./work ./work/internal/workflow ./internal/app/node ./...)
	elsewhere=$(go list -tags=slow "${clockless[@]}" "${long[@]}" ./sdk/scenarios)
	mapfile -t packages < <(grep -vxF "$elsewhere" <<<"$all")
	# The skipped tests have stages of their own.
	.ci/test -tags=slow '-skip=^TestStoredData|^TestEveryRoleOnEveryCall$' "${packages[@]}"
}

stage-go-long() { .ci/test -tags=slow "${long[@]}"; }

# Tests the packages with the most goroutines and locks.
stage-race-short() {
	# These tests are about sizes, generated programs and the rules of single calls, and take the longest here.
	local longest='TestProperty|TestFanOut|Unstorable|EngineError|LargeValues|Continue|Schedule|TestDeadline|TestSubmit|TestConformance'
	.ci/test -race "-skip=$longest" ./work ./work/internal/workflow ./client ./cluster ./transport/pipeline
}

stage-race() {
	local concurrent packages
	concurrent=$(.ci/race-packages)
	mapfile -t packages < <(grep -vE '/(fsm|cli)$' <<<"$concurrent")
	# The property tests run at their quick size here, and the months of schedules not at all. They would
	# add ten minutes, and go-slow runs them in full.
	.ci/test -race -tags=slow -short '-skip=TestSchedule_AcrossDeploysAndOutages|TestAClusterSurvivesNewAddresses' ./work "${packages[@]}"
}

# The CLI's other slow tests spend minutes in separate processes, which the race detector does not see.
stage-race-cli() {
	local slow='Help_EveryCommandHasIt|ExitCode_UsageError|Commands_OnRealCluster|JobValue_LargeValues|JobSubmit_InvalidLine|Serve_Panic|Debug_Bundle|WorkerRun'
	.ci/test -race ./internal/app/cli
	.ci/test -race -tags=slow "-run=$slow" ./internal/app/cli
}

# The comparisons with the model make one call at a time, on states that are too small for a
# concurrent restore. They run at ten times the size without the race detector.
stage-race-fsm() {
	export GOGC=400
	.ci/test -race -timeout=4h '-skip=Agrees?With(The)?Model' ./fsm/...
	.ci/test -race -timeout=4h -tags=slow '-run=TestStoredData_LogsReplay|TestAPrefixOverManyLines|TestCrashIsolationEnds' ./fsm
}

# When a member's address changes, hashicorp/raft rewrites its ID with an equal one while
# updateLastAppended reads that without a lock. So this test is repeated while that is its only race.
stage-race-new-addresses() {
	local tries_left known log=$scratch/addresses.log
	for tries_left in {7..0}; do
		# shellcheck disable=SC2266 # .ci/test is not the builtin
		if .ci/test -race -tags=slow -short -run=TestAClusterSurvivesNewAddresses ./internal/app/node | tee "$log"; then return; fi
		known=$(grep -c 'raft.updateLastAppended()' "$log")
		[ "$known" = "$(grep -c 'DATA RACE' "$log")" ]
		[ "$tries_left" -gt 0 ]
		echo "RACE IN RAFT: TestAClusterSurvivesNewAddresses" >>"$CI_REPEATS"
	done
}
