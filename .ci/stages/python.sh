# The stages of the Python SDK.

uv_version=0.14.1

stage-uv() {
	enter_copy
	retry "$PYTHON" -m pip install --quiet --no-compile --target "$scratch/uv" "uv==$uv_version"
}

# new_venv DIR
new_venv() { uv venv --quiet --no-project --python "$PYTHON" "$1"; }

stage-venv() {
	enter_copy
	new_venv "$scratch/venv"
	retry uv pip install --quiet --python "$scratch/venv" --editable './sdk/python[dev]' --requirement sdk/openapi/requirements.txt --requirement bench/sdks/requirements.txt
	"$scratch/venv/bin/python" -c 'import agents, pydantic_ai' # or their tests would be skipped
}

stage-python-lint() {
	enter_copy
	PATH=$scratch/venv/bin:$PATH
	cd sdk/python
	git ls-files -z ':/*.py' ':/!*/testdata/*' | xargs -0 ruff check --config pyproject.toml
	git ls-files -z ':/*.py' ':/!*/testdata/*' | xargs -0 ruff format --check --config pyproject.toml
	lint-imports --no-cache --no-logo
	mypy --strict
	mypy --strict ../../.ci/stall.py ../server/holdfast_server ../../bench/sdks ../../internal/tools/apilist ../../internal/tools/site ../../jepsen/sdkload/programs
	mypy --strict ../../examples/guides/python ../../examples/tutorial
}

# The numbered stages share the files that no other stage names.
stage-python() {
	local -A patterns=(
		[agents]='test_agent_*.py test_openai_agents.py test_pydantic_ai.py'
		[replay]='test_replay*.py'
		[sql]='test_sql*.py'
		[workflows]='test_workflow*.py'
	)
	local named
	if [ -n "${patterns[$1]:-}" ]; then
		python_tests --override-ini "python_files=${patterns[$1]}"
	else
		read -ra named <<<"${patterns[*]}"
		python_shard "$1" "${named[@]/#/--ignore-glob=*/}"
	fi
}

# Runs more generated workflows than the gate, and the written ones with every fault.
stage-python-simulation() {
	enter_copy
	HOLDFAST_TEST_CASE_SEEDS=1 python_tests tests/test_workflow_cases.py
	cd sdk/python/tests
	"$scratch/venv/bin/python" -m workflow_simulation.generated 20 150
	"$scratch/venv/bin/python" -m workflow_simulation.generated 40 60 --rerun --stride 7
}

stage-openapi() {
	enter_copy
	cd sdk/openapi
	"$scratch/venv/bin/pytest" -q -rfEs
}

# python_tests ARGUMENT...
python_tests() (
	enter_copy
	cd sdk/python
	"$scratch/venv/bin/pytest" -q -rfEs -p no:cacheprovider --durations=10 "$@"
)

# python_shard 1|2 ARGUMENT... leaves every second file to the other shard.
python_shard() {
	local files=("$copy"/sdk/python/tests/test_*.py) others=() i
	for ((i = $1 % 2; i < ${#files[@]}; i += 2)); do
		others+=("--ignore=tests/${files[i]##*/}")
	done
	python_tests "${@:2}" "${others[@]}"
}
