# The fault-injection runs. With the nightly ones, they require every situation but tree-expired, for which they
# are too short.

# inject runs a fault-injection test, and repeats it once if it exits with 2, which is no verdict:
# the run could not be completed or checked, for example on a stalled machine, or it missed a
# situation of --require.
inject() {
	local status=0
	"$scratch/jepsen" run "$@" || status=$?
	[ "$status" = 2 ] || return "$status"
	echo "== once more"
	if "$scratch/jepsen" run "$@"; then
		echo "FLAKY: jepsen run $*" >>"$CI_REPEATS"
	else
		echo "FAILED AGAIN: jepsen run $*" >>"$CI_REPEATS"
		return 1
	fi
}

stage-faults() {
	case $1 in
	short) inject --workload jobs --time 15s --nemesis kill,pause,partition ;;
	votes) inject --workload log --time 25s --nemesis late,half-vote,crash ;;
	five-nodes) inject --nodes 5 --workload mixed --time 35s --nemesis kill,pause,partition ;;
	distance) inject --workload mixed --time 25s --nemesis kill,partition --round-trip 160ms --far-node n3 ;;
	rollback) inject --workload log --time 25s --nemesis old-folder,kill ;;
	intruder) inject --workload mixed --time 25s --nemesis intruder,kill,partition --tls ;;
	upgrade) inject --workload mixed --time 40s --nemesis upgrade ;;
	jobs)
		inject --workload jobs --time 25s --nemesis kill,pause,partition,clock \
			--require lease-renewed,lease-paused,wide-cancel,cleanup-child,stale-spawn,tree-continued,rate-full,reservation,serial-kept,unique-running,merged-repeat,step-waited,step-cut-off,budget-exhausted,budget-raised,once-unknown
		;;
	locks)
		inject --workload locks --time 30s --nemesis kill,pause,partition \
			--require lease-shared,release-repeated,waiter-paused,wait-canceled,lock-deleted,poller-turn
		;;
	moved-nodes) inject --workload locks --time 25s --nemesis move,replace ;;
	conversations)
		inject --workload conversations --time 15s --continues 50 --nemesis kill,pause,partition --require continued-as-new,successor,late-repeat
		;;
	failure-handlers)
		inject --workload failures --time 20s --nemesis kill,pause,partition,fill \
			--require handler-ends,handler-retains,handler-rejects,handler-again,handler-delayed,handler-canceled
		;;
	full-state)
		# The run with clock faults cannot require tree-pruned: a clock that has jumped ahead suspends pruning.
		inject --workload jobs --time 30s --nemesis fill,kill,partition --require headroom-used,result-waited,tree-pruned
		;;
	large-state)
		inject --workload heavy --time 20s --nemesis deaf,kill --require leader-fell,large-snapshot,full-log,calls-at-once
		;;
	deposed-leader)
		# Only about one fault in three deposes a leader with a write that no session repeats, so this needs many.
		inject --workload heavy --time 30s --nemesis deaf --require leader-deposed
		;;
	*)
		echo "no fault-injection run is named $1" >&2
		return 1
		;;
	esac
}

stage-sdk-faults() {
	use_sdk_workers
	inject --workload sdk --time 40s --nemesis kill,pause,partition --require sdk-handover,sdk-late-write,sdk-reset,sdk-large
	inject --workload bank --time 15s --nemesis kill,pause
	inject --workload workflows --time 20s --nemesis kill,pause,partition
}

# A planted leak must fail the soak test, in each measure that it affects and without a violation.
stage-soak-leak() {
	local status=0 log=$scratch/soak-leak.log measure
	use_sdk_workers
	"$scratch/jepsen" soak --continuous --plant-leak --time 100s --warm-up 10s --rate 6 \
		--dir "$(mktemp -d "$scratch/soak-leak.XXXXXX")" >"$log" || status=$?
	cat "$log"
	if [ "$status" != 1 ] || grep -q '^violation:' "$log"; then
		echo "the soak test must exit with 1, and only because of growth; it exited with $status" >&2
		return 1
	fi
	for measure in 'n1 '{'live heap',goroutines,descriptors,'data directory'} {go,python,typescript}'-worker1 live heap'; do
		if ! grep -q "^growth: $measure:" "$log"; then
			echo "the soak test has missed the planted leak in: $measure" >&2
			return 1
		fi
	done
}

# The harness tries one seed after another until it catches a mutant.
stage-mutants() {
	"$scratch/jepsen" mutants --quick | tee "$scratch/mutants.log"
	awk '/, run [0-9]+,/ && !/, run 1,/ { print "SEVERAL SEEDS: jepsen mutants: " $0 }' "$scratch/mutants.log" >>"$CI_REPEATS"
}
