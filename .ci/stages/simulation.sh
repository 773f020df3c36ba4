# The deterministic simulation. See docs/design/simulated-time.md.

# supports_overlay fails on a Go release to which the runtime overlay has not been ported. That must not
# block an upgrade of Go, so the run's results only mention it. Any other problem fails the stage.
supports_overlay() {
	local status=0 log=$scratch/$name.probe
	"$scratch/jepsen" simulate --time 1m >"$log" 2>&1 || status=$?
	cat "$log"
	if [ "$status" = 2 ] && grep -q 'a repeatable run does not support go' "$log"; then
		echo "UNREPEATABLE: port the runtime overlay to $(go env GOVERSION)" >>"$CI_REPEATS"
		return 1
	fi
	[ "$status" = 0 ] || exit "$status"
}

# simulated_hash MODE SEED [PREFIX]... prints the hash of a run, which must pass. The mode is one flag, and the
# prefix a command such as taskset.
simulated_hash() {
	local log=$scratch/$name.hash status=0
	"${@:3}" "$scratch/jepsen" simulate "$1" --seed "$2" >"$log" || status=$?
	cat "$log" >&2
	[ "$status" = 0 ] && grep -oE 'hash [0-9a-f]{16}$' "$log"
}

# check_hashes MODE requires one hash from one seed, also on a core that it shares with a busy process, and two
# hashes from two seeds.
check_hashes() {
	local seed=$SRANDOM core busy first again other
	first=$(simulated_hash "$1" "$seed")
	other=$(simulated_hash "$1" $((seed + 1)))
	core=$(grep -oP '^Cpus_allowed_list:\s*\K\d+' /proc/self/status)
	taskset --cpu-list "$core" yes >/dev/null &
	busy=$!
	again=$(simulated_hash "$1" "$seed" taskset --cpu-list "$core")
	kill "$busy"
	echo "seed $seed gave $first and $again, which must agree; the next seed gave $other, which must differ"
	[ "$again" = "$first" ]
	[ "$other" != "$first" ]
}

# check_catch requires that random faults catch a mutant, and that the printed command repeats the failure.
check_catch() {
	local log=$scratch/$name.catch first again flags
	"$scratch/jepsen" simulate --consensus --mutant unsynced-leader --cpu-time 10m --parallel 1 --dir "$scratch/$name.first" >"$log" || true
	cat "$log"
	grep -q '^unsynced-leader was caught' "$log"
	first=$(grep -m1 ': FAILED' "$log")
	read -ra flags < <(grep -m1 -oP 'repeat: go run ./jepsen \K.*' "$log")
	"$scratch/jepsen" "${flags[@]}" --dir "$scratch/$name.again" >"$log" || true
	cat "$log"
	again=$(grep -m1 ': FAILED' "$log")
	[ "$again" = "$first" ]
}

stage-simulation() {
	supports_overlay || return 0
	check_hashes --time=10m
	check_hashes --consensus
	check_catch
}

# The first seed is random, so every night has new ones.
stage-simulation-campaign() {
	local flags=(--runs 40 --time 1h --require 'fenced-write,deposed-read,snapshot-sent,torn-append,clock-alarm,state-full,job-expired,job-deleted-early,log-expired,workflow-repaired,workflow-resumed,approval-race,budget-exhausted')
	supports_overlay || flags+=(--unrepeatable)
	"$scratch/jepsen" simulate "${flags[@]}"
}

# This mode cannot run without the overlay.
stage-consensus-campaign() {
	supports_overlay || return 0
	"$scratch/jepsen" simulate --consensus --cpu-time 1h --require 'deposed-read,snapshot-sent,torn-append,lock,lock-slot,lock-mixed,lock-canceled,lock-deleted,lock-observed,crash-in-write,stall-in-write,delayed-message,duplicate-message,member-replaced'
}
