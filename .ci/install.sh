# Functions that install the programs which the checks need. .ci/run sources this file.

# missing_packages prints the Debian packages that are not installed. The console is tested in a
# browser, the SDKs in their languages, the archive in PostgreSQL, and the alerts by Prometheus.
missing_packages() {
	command -v postgres >/dev/null || compgen -G '/usr/lib/postgresql/*/bin/postgres' >/dev/null || echo postgresql
	command -v pgbouncer >/dev/null || [ -x /usr/sbin/pgbouncer ] || echo pgbouncer
	if [ "$mode" = quick ]; then return; fi
	missing_programs python3:python3 node:nodejs npm:npm make:make
	python3 -m pip --version >/dev/null 2>&1 || echo python3-pip
	python3 -m ensurepip --version >/dev/null 2>&1 || echo python3-venv
	if [ "$mode" = gate ]; then return; fi
	missing_programs chromium:chromium promtool:prometheus prometheus:prometheus ip:iproute2 systemd-analyze:systemd
}

# missing_programs PROGRAM:PACKAGE... prints the packages of the programs that are not in PATH.
missing_programs() {
	local program
	for program; do
		command -v "${program%:*}" >/dev/null || echo "${program#*:}"
	done
}

# cannot_install PACKAGE... fails now, instead of in a test much later.
cannot_install() {
	echo "missing: $*. Install that, or skip its tests with HOLDFAST_TEST_STRICT= .ci/run" >&2
	[ -z "$HOLDFAST_TEST_STRICT" ]
}

install_packages() {
	local missing
	mapfile -t missing < <(missing_packages | sort -u)
	if [ ${#missing[@]} = 0 ]; then return; fi
	step "packages: ${missing[*]}"
	if command -v apt-get >/dev/null && [ "$(id -u)" = 0 ]; then
		retry apt-get update -qq
		retry apt-get install -qq -y --no-install-recommends "${missing[@]}" >/dev/null
	else
		cannot_install "${missing[@]}"
	fi
}

# from_conda_forge VARIABLE PROGRAM PACKAGE installs a program that Debian does not package, and exports
# its path in the variable, unless that is set.
from_conda_forge() {
	local variable=$1 program=$2 package=$3
	if [ -n "${!variable:-}" ]; then return; fi
	step "packages: $package"
	if command -v micromamba >/dev/null; then
		retry micromamba create --quiet --yes --prefix "$fresh/$variable" --override-channels --channel conda-forge "$package"
		export "$variable=$fresh/$variable/bin/$program"
	else
		cannot_install "micromamba, or $package with its path in $variable"
	fi
}

install_from_conda_forge() {
	# Large values are tested against a real S3 server.
	command -v weed >/dev/null || from_conda_forge HOLDFAST_TEST_WEED weed seaweedfs
	# sdk/check tests the SDKs on the oldest and the newest versions that they support.
	from_conda_forge OLDEST_PYTHON python python=3.10
	from_conda_forge OLDEST_NODE node nodejs=20
	install_newest_runtimes
	# deploy/check and the tests of the chart render it.
	from_conda_forge HELM helm kubernetes-helm=4.2
}

install_newest_runtimes() {
	from_conda_forge NEWEST_PYTHON python python=3.14
	from_conda_forge NEWEST_NODE node nodejs=24
}

install_actionlint() { from_conda_forge ACTIONLINT actionlint actionlint=1.7.12; }

# Compiling buf takes minutes, so this installs its makers' build of the version in tools/go.mod.
install_buf() {
	local version
	if [ -n "${BUF:-}" ] || ! command -v npm >/dev/null; then return; fi
	step "packages: buf"
	version=$(go list -modfile=tools/go.mod -m -f '{{.Version}}' github.com/bufbuild/buf)
	retry npm install --prefix "$fresh/buf" --ignore-scripts --no-audit --no-fund --loglevel=error "@bufbuild/buf@${version#v}"
	export BUF=$fresh/buf/node_modules/.bin/buf
}

# The console's tests run axe-core in the browser. It is installed outside the checkout, which other tests walk.
install_axe() {
	if [ -n "${HOLDFAST_TEST_AXE:-}" ]; then return; fi
	step "packages: axe-core"
	if command -v npm >/dev/null; then
		mkdir "$fresh/axe"
		cp internal/app/console/package{,-lock}.json "$fresh/axe"
		(cd "$fresh/axe" && retry npm ci --ignore-scripts --no-audit --no-fund --loglevel=error)
		export HOLDFAST_TEST_AXE=$fresh/axe/node_modules/axe-core/axe.min.js
	else
		cannot_install "npm, or axe-core with the path of axe.min.js in HOLDFAST_TEST_AXE"
	fi
}
