# The stages of the TypeScript SDK.

bun=bun@1.5.0
deno=deno@2.9.11

# With this variable, every start of Node.js parses all root certificates, which takes three times
# as long as the start itself. Only downloads need them.
without_certificates() { unset NODE_EXTRA_CA_CERTS; }

speed_up_node() {
	export NODE_COMPILE_CACHE=$scratch/node-cache
	without_certificates
}

# This leaves node_modules, the built package and the built tests in sdk/typescript.
stage-npm() {
	enter_copy
	cd sdk/typescript
	retry npm ci --ignore-scripts >/dev/null
	npm run --silent build
}

stage-typescript-lint() {
	enter_copy
	retry npm ci --prefix bench/peers --ignore-scripts --omit=dev --omit=optional >/dev/null # for their types
	speed_up_node
	cd sdk/typescript
	npm run --silent typecheck
	npm run --silent lint
	cd ../..
	PATH=$PWD/sdk/typescript/node_modules/.bin:$PATH
	prettier --check --config sdk/typescript/.prettierrc.json bench/sdks jepsen/sdkload/programs '!**/*.md'
	npm run --prefix bench/peers --silent lint
	tsc -p sdk/server/npm
	prettier --check --config sdk/typescript/.prettierrc.json sdk/server/npm
	eslint --config sdk/typescript/eslint.config.js sdk/server/npm
	tsc -p internal/tools/apilist
	prettier --check --config sdk/typescript/.prettierrc.json internal/tools/apilist
	for pages in internal/app/console examples/agent; do
		(cd "$pages" && tsc -p . && eslint .)
	done
}

stage-typescript() {
	case $1 in
	workflows) typescript_tests -name 'workflow-*' ;;
	*) typescript_tests ! -name 'workflow-*' ;;
	esac
}

# typescript_tests CONDITION... runs the files that meet these conditions of find.
typescript_tests() {
	local files
	enter_copy
	speed_up_node
	node --version
	cd sdk/typescript
	mapfile -t files < <(find build/test -name '*.test.js' "$@")
	# The timeout only detects a hang.
	node --import=./build/test/watchdog.js --test --test-reporter=spec --test-concurrency=3 --test-timeout=600000 "${files[@]}"
}

stage-typescript-simulation() {
	enter_copy
	speed_up_node
	cd sdk/typescript/build/test
	HOLDFAST_TEST_CASE_SEEDS=1 node --test-reporter=dot workflow-cases.test.js
	node workflow-simulation/generated.js 20 150
}

stage-runtimes() {
	enter_copy
	cd sdk/typescript
	install_runtimes "$bun" "$deno"
	node build/test/smoke.js "$runtimes/$bun/node_modules/.bin/bun"
	# Deno's script in .bin would not pass SIGTERM on.
	node build/test/smoke.js "$runtimes/$deno/node_modules/deno/deno" run -A
	exchange_journals
}

# install_runtimes PACKAGE... installs each into a subdirectory of $runtimes.
install_runtimes() {
	local package
	runtimes=$(mktemp -d)
	for package; do retry npm install --prefix "$runtimes/$package" "$package" >/dev/null; done
	without_certificates
}

# exchange_journals records workflows on Node.js, Bun and Deno, and replays them on all.
exchange_journals() {
	local corpus=build/test/workflow-simulation/corpus.js journals runtime
	set -- node "$runtimes/$bun/node_modules/.bin/bun" "$runtimes/$deno/node_modules/deno/deno run -A"
	journals=$(mktemp -d)
	for runtime; do $runtime "$corpus" record "$(mktemp -p "$journals")" 60; done
	for runtime; do $runtime "$corpus" replay "$journals"/*; done
}

# Installs the chat example as its users do. That rebuilds the SDK, so it needs a clone of its own.
stage-chat() {
	enter_copy
	local example=examples/typescript/chat
	git clone --quiet . "$scratch/chat"
	cd "$scratch/chat"
	retry npm run --prefix "$example" prestart >/dev/null
	speed_up_node
	npm run --prefix "$example" --silent typecheck
	sdk/typescript/node_modules/.bin/prettier --check --config sdk/typescript/.prettierrc.json "$example"
	sdk/typescript/node_modules/.bin/eslint --config sdk/typescript/eslint.config.js "$example"
	npm test --prefix "$example" --silent
}
