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

# simulated_hash SEED [PREFIX]... prints the hash of a run, which must pass. The prefix is a command such as taskset.
simulated_hash() {
	local log=$scratch/$name.hash status=0
	"${@:2}" "$scratch/jepsen" simulate --seed "$1" --time 10m >"$log" || status=$?
	cat "$log" >&2
	[ "$status" = 0 ] && grep -oE 'hash [0-9a-f]{16}$' "$log"
}

# One seed must give one hash, also on a core that it shares with a busy process, and two seeds two.
stage-simulation() {
	local seed=$SRANDOM core busy first again other
	supports_overlay || return 0
	first=$(simulated_hash "$seed")
	other=$(simulated_hash $((seed + 1)))
	core=$(grep -oP '^Cpus_allowed_list:\s*\K\d+' /proc/self/status)
	taskset --cpu-list "$core" yes >/dev/null &
	busy=$!
	again=$(simulated_hash "$seed" taskset --cpu-list "$core")
	kill "$busy"
	echo "seed $seed gave $first and $again, which must agree; the next seed gave $other, which must differ"
	[ "$again" = "$first" ]
	[ "$other" != "$first" ]
}

# The first seed is random, so every night has new ones.
stage-simulation-campaign() {
	local flags=(--runs 40 --time 1h --require 'fenced-write,deposed-read,snapshot-sent,torn-append,clock-alarm,state-full,job-expired,job-deleted-early,log-expired,workflow-repaired,workflow-resumed,approval-race,budget-exhausted')
	supports_overlay || flags+=(--unrepeatable)
	"$scratch/jepsen" simulate "${flags[@]}"
}
