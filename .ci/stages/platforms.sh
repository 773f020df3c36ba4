# The other platforms that we ship. See docs/design/adr/0061-emulated-platforms.md.

# for_platform OS/ARCH COMMAND... runs a go command for a platform, without cgo as in a release.
for_platform() { CGO_ENABLED=0 GOOS=${1%/*} GOARCH=${1#*/} "${@:2}"; }

stage-go-vet-platforms() {
	local platforms platform
	read -ra platforms < <(sed -n 's/^PLATFORMS ?= //p' Makefile)
	for platform in "${platforms[@]}"; do
		if [ "$platform" = "$(go env GOHOSTOS)/$(go env GOHOSTARCH)" ]; then continue; fi # go-vet has it
		echo "$platform"
		for_platform "$platform" analyze go vet ./...
	done
}

# free_ports prints the first of six unused ports. They lie below the range of outgoing connections.
free_ports() {
	local port sockets
	while true; do
		port=$((12000 + RANDOM % 2900))
		sockets=$(ss --no-header --tcp --all "sport >= :$port and sport <= :$((port + 5))") || return
		[ -n "$sockets" ] || break
	done
	echo "$port"
}

# await_ready LOG PID waits until a development cluster is ready, and fails if it has exited.
await_ready() {
	until grep -q '^ready: ' "$1"; do
		kill -0 "$2" || { cat "$1"; return 1; }
		sleep 0.2
	done
}

# try_dev runs a job and a lock on `dev`, restarts it on its data, and finds both again. The caller sets
# three commands as arrays: holdfast; supervisor, which is the binary for the job's worker and the lock's
# holder; and print_token, which prints the variable HOLDFAST_FENCING_TOKEN.
try_dev() {
	local port start dev worker tokens=()
	port=$(free_ports)
	local flags=(--base-port "$port" --http-port $((port + 3)))
	local -x HOLDFAST_ADDRS=127.0.0.1:$port HOLDFAST_TIMEOUT=2m
	for start in first second; do
		env --default-signal=INT "${holdfast[@]}" dev "${flags[@]}" --data-dir data >"$start.log" 2>&1 &
		dev=$!
		await_ready "$start.log" "$dev"
		env --default-signal=INT "${supervisor[@]}" worker run token -- "${print_token[@]}" &
		worker=$!
		"${holdfast[@]}" job submit token --id "$start" --max-failures 1 --wait | grep '[1-9]'
		tokens+=("$("${supervisor[@]}" lease hold locks/check --register -- "${print_token[@]}" | tr -d '\r')")
		"${holdfast[@]}" job await first --timeout 2m
		"${holdfast[@]}" cluster status --verify
		{ "${holdfast[@]}" dev "${flags[@]}" 2>&1 || true; } | grep "port $port is in use"
		kill -INT "$worker"
		wait "$worker"
		kill -INT "$dev"
		wait "$dev"
	done
	echo "fencing tokens before and after the restart: ${tokens[*]}"
	[ "${tokens[1]}" -gt "${tokens[0]}" ]
}

# each_process 'COMMAND' PID... is needed because kill and wait, given several, report on only one.
each_process() {
	local pid
	for pid in "${@:2}"; do $1 "$pid"; done
}

# try_mixed_cluster ARM64... lets each architecture lead under load, and compares the state hashes.
try_mixed_cluster() {
	local amd64=$scratch/bin/holdfast port leader nodes=()
	port=$(free_ports)
	local -x HOLDFAST_ADDRS=127.0.0.1:$port HOLDFAST_TIMEOUT=2m
	local -x HOLDFAST_PEERS=n1=127.0.0.1:$port,n2=127.0.0.1:$((port + 1)),n3=127.0.0.1:$((port + 2))
	local -x HOLDFAST_HEARTBEAT_TIMEOUT=3s HOLDFAST_ELECTION_TIMEOUT=3s HOLDFAST_LEADER_LEASE_TIMEOUT=2s
	"$amd64" serve --id n1 --data-dir n1 --addr "127.0.0.1:$port" &
	nodes+=($!)
	"$amd64" serve --id n2 --data-dir n2 --addr "127.0.0.1:$((port + 1))" &
	nodes+=($!)
	"$@" serve --id n3 --data-dir n3 --addr "127.0.0.1:$((port + 2))" &
	nodes+=($!)
	until "$amd64" cluster status --verify; do
		each_process 'kill -0' "${nodes[@]}"
		sleep 1
	done
	for leader in n1 n3; do
		until "$amd64" cluster status --output json | grep "\"leader\": *\"$leader\""; do
			each_process 'kill -0' "${nodes[@]}"
			"$amd64" cluster transfer-leadership --to "$leader" || sleep 1
		done
		"$amd64" bench --workload lifecycle --callers 8 --warm-up 0s --time 5s
		"$amd64" job submit report '{"ratio": 0.1, "name": "Zoë"}' --id "$leader" --after 1h --label "leader=$leader"
		"$amd64" schedule set "$leader" --cron 'TZ=Europe/Berlin 30 2 * * *' --kind report
		"$amd64" lease hold "locks/$leader" --register -- true
		"$amd64" cluster status --verify
	done
	kill "${nodes[@]}"
	each_process wait "${nodes[@]}"
}

# try_liveness HOLDER... checks that the lock and the job of an emulated process can be reclaimed after
# its death, and not before.
try_liveness() {
	local amd64=$scratch/bin/holdfast port dev holder id code
	port=$(free_ports)
	local -x HOLDFAST_ADDRS=127.0.0.1:$port HOLDFAST_TIMEOUT=2m
	"$amd64" dev --base-port "$port" --http-port $((port + 3)) >liveness.log 2>&1 &
	dev=$!
	await_ready liveness.log "$dev"
	# QEMU reports its own start as that of the process. The delay makes the two differ.
	(sleep 0.1 && exec "$@") >holder.log 2>&1 &
	holder=$!
	await_ready holder.log "$holder"
	for id in locks/emulated emulated; do
		code=0
		"$amd64" lease reclaim "$id" --owner rival --ttl 1m --pid $$ || code=$?
		if [ "$code" != 3 ]; then
			echo "reclaiming $id from its live holder exited with $code, and not with 3"
			return 1
		fi
	done
	kill -KILL "$holder"
	wait "$holder" || true
	for id in locks/emulated emulated; do
		"$amd64" lease reclaim "$id" --owner rival --ttl 1m --pid $$
	done
	kill "$dev"
	wait "$dev"
}

stage-arm64() {
	need_programs qemu-aarch64:qemu-user ss:iproute2
	mkdir "$scratch/arm64"
	for_platform linux/arm64 go build -o "$scratch/arm64/" ./cmd/holdfast ./.ci/testdata/holder
	cd "$scratch/arm64"
	local holdfast=(qemu-aarch64 ./holdfast) print_token=(printenv HOLDFAST_FENCING_TOKEN)
	# A supervisor starts its own binary again, which the kernel cannot do for another architecture.
	local supervisor=("$scratch/bin/holdfast")
	try_dev
	try_liveness qemu-aarch64 ./holder
	try_mixed_cluster "${holdfast[@]}"
}

# wine_overlay prints an overlay that takes the tests around two calls that Wine 8 lacks: deleting a
# file with POSIX semantics, and an option that Go sets on every UDP socket.
wine_overlay() {
	local dir=$scratch/wine-overlay ports=internal/app/localcluster/ports.go
	mkdir "$dir"
	printf 'package testing\nimport "internal/syscall/windows"\nfunc init() { windows.TestDeleteatFallback = true }\n' >"$dir/delete.go"
	sed -e 's/net.ListenPacket("udp", loopback(port))/net.Listen("tcp", "127.0.0.2:"+strconv.Itoa(port))/' -e 's/net.PacketConn/net.Listener/' "$ports" >"$dir/ports.go"
	printf '{"Replace": {"%s": "%s", "%s": "%s"}}' "$(go env GOROOT)/src/testing/wine.go" "$dir/delete.go" "$PWD/$ports" "$dir/ports.go"
}

stage-windows() {
	need_programs wine:wine /usr/lib/wine/wine64:wine64 x86_64-w64-mingw32-gcc:gcc-mingw-w64-x86-64-win32 ss:iproute2
	# Without the overrides, Wine would try to download Mono and Gecko.
	export WINEPREFIX=$scratch/wine WINEDEBUG=-all WINEDLLOVERRIDES='mscoree,mshtml='
	mkdir "$WINEPREFIX"
	# Wine's own processes leave the stage's process group, and would keep the output of a test open.
	trap 'wineserver --kill' EXIT
	wineserver --persistent
	wineboot --init >/dev/null 2>&1
	x86_64-w64-mingw32-gcc -Wall -Wextra -Werror -shared -o "$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll" .ci/testdata/bcryptprimitives.c

	for_platform windows/amd64 go build -o "$WINEPREFIX/drive_c/holdfast.exe" ./cmd/holdfast
	local holdfast=(wine holdfast.exe) supervisor=(wine holdfast.exe) print_token=(cmd /c echo %HOLDFAST_FENCING_TOKEN%)
	(
		cd "$WINEPREFIX/drive_c"
		try_dev
	)

	wine_overlay >"$scratch/wine-overlay.json"
	for_platform windows/amd64 .ci/test -exec=wine "-overlay=$scratch/wine-overlay.json" \
		./cluster/... ./embedded/... ./internal/app/{cli,cli/ui,node,valuestore} ./internal/core/{certs,oserror}
}

stage-systemd() {
	local workload
	need_programs debootstrap:debootstrap qemu-system-x86_64:qemu-system-x86 debugfs:e2fsprogs ip:iproute2 systemctl:systemd
	retry go mod download -modfile=tools/nfpm.mod
	deploy/check-systemd "$scratch/image"
	export -f inject
	for workload in mixed locks; do
		# In its own network namespace, the run has no other hosts to reach.
		unshare --net bash -ec 'ip link set lo up; inject "$@"' inject \
			--net netns --vm "$scratch/image" --workload "$workload" --nemesis vm-pause,vm-reset,vm-clock --time 5m | tee "$scratch/machine.log"
		# The first three faults differ. If a fourth has begun, all of them were under load.
		if ! grep -q ' fault 4: ' "$scratch/machine.log"; then
			echo "the workload $workload ended before the fourth fault"
			return 1
		fi
	done
}
