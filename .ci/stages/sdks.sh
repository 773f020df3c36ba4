# What the stages of both SDKs share, and the stages that test them together.

copy=$scratch/source

# commit DIR FLAG...
commit() { git -C "$1" -c user.name=check -c user.email=check@localhost -c commit.gpgsign=false commit --quiet --no-verify "${@:2}"; }

# The SDKs are built in a copy of the working tree, since Go tests walk the checkout. The copy is a
# repository with one commit, for installs from a git URL.
stage-copy() {
	git init --quiet "$copy"
	git --git-dir "$copy/.git" --work-tree . add --all
	commit "$copy" --message 'Working tree'
	git -C "$copy" checkout-index --all
	mkdir "$scratch/tmp"
}

set_sdk_environment() {
	local variable
	# Keep the caller's own cluster and credentials out of the tests.
	for variable in "${!HOLDFAST_@}"; do
		[ "$variable" = HOLDFAST_TEST_STRICT ] || unset "$variable"
	done
	# Tests start hundreds of Python workers, each of which would compile its libraries again.
	unset PYTHONDONTWRITEBYTECODE
	export HOLDFAST_BIN=$scratch/bin/holdfast PYTHON=${PYTHON:-python3} PATH=$scratch/uv/bin:$PATH
	export PIP_ROOT_USER_ACTION=ignore UV_PYTHON_DOWNLOADS=never UV_LINK_MODE=copy
	export npm_config_audit=false npm_config_fund=false npm_config_loglevel=error npm_config_prefer_offline=true npm_config_update_notifier=false
}

enter_copy() {
	set_sdk_environment
	export TMPDIR=$scratch/tmp
	cd "$copy"
}

# use_sdks lets Go programs in the checkout run the SDKs of the copy.
use_sdks() {
	set_sdk_environment
	export SCENARIO_PYTHON=$scratch/venv/bin/python SCENARIO_TYPESCRIPT=$copy/sdk/typescript
}

use_sdk_workers() {
	use_sdks
	without_certificates
}

# Compares the SDKs' exported names and signatures with the lists in api/.
stage-api() { NODE_PATH=$copy/sdk/typescript/node_modules go test -count=1 -timeout=50m -tags slow ./internal/tools/apilist -run TestTheListsAreUpToDate -sdk; }

# Builds the manual's site.
stage-site() {
	enter_copy
	make --silent site PYTHON="$PYTHON"
}

# Runs the Python and TypeScript code that the guides show, and the support agent. `go test` runs their Go code.
stage-guides() {
	enter_copy
	"$scratch/venv/bin/pytest" -q -rfEs -p no:cacheprovider examples/guides/python
	"$scratch/venv/bin/pytest" -q -rfEs -p no:cacheprovider --timeout 120 examples/python/support_agent
	cd sdk/typescript
	npm run --silent guides
}

long_scenarios='^(TestAgents|TestBreak|TestDeployCheck|TestLockedCounter|TestReplay)'

stage-scenarios() { scenario_tests -skip "$long_scenarios|^TestPreviousRelease"; }

stage-scenarios-long() { scenario_tests -run "$long_scenarios" -replay.handlers 60; }

# These two install packages, so they keep the certificates.
stage-previous-guides() { scenario_tests_with_certificates -run '^TestPreviousRelease_Guides'; }

stage-rolling-upgrade() { scenario_tests_with_certificates -run '^TestPreviousRelease_Roll'; }

scenario_tests() {
	without_certificates
	scenario_tests_with_certificates "$@"
}

scenario_tests_with_certificates() {
	use_sdks
	TMPDIR=$scratch/tmp go test -count=1 -timeout=50m -tags slow ./sdk/scenarios "$@"
}
