# The stages that build a release, and install it as users do.

dist=$scratch/release/dist
git_url=git+file://$scratch/source

stage-debian-package() {
	need_programs debootstrap:debootstrap rpm:rpm lintian:lintian
	retry go mod download -modfile=tools/nfpm.mod
	deploy/check-packages
}

# Releases a copy for this platform, as the release workflow does.
stage-artifacts() {
	enter_copy
	local version=0.999.0
	git clone --quiet . "$scratch/release"
	cd "$scratch/release"
	sed -i.old -E "s/^(  \"version\": \"|version = \"|version: )[^\"]*/\1$version/" \
		package.json sdk/typescript/package.json sdk/python/pyproject.toml deploy/helm/holdfast/Chart.yaml
	git clean --quiet --force
	commit . --all --message "Release $version"
	git tag --no-sign "v$version"
	# The binary takes its version from the tag, which the machine's own flags may turn off.
	GOFLAGS="$(go env GOFLAGS) -buildvcs=auto"
	export GOFLAGS
	retry make --silent release RELEASE_TAG="v$version" PLATFORMS="$(go env GOHOSTOS)/$(go env GOHOSTARCH)" RELEASE_ENV= PYTHON="$PYTHON" >/dev/null
}

# without_go gives the stage the PATH of a user who has neither Go nor holdfast.
without_go() {
	local programs directories directory
	programs=$(mktemp -d)
	IFS=: read -ra directories <<<"$PATH"
	for directory in "${directories[@]}"; do
		ln -s "$directory"/* "$programs" 2>/dev/null || true # the first of a name stays
	done
	rm -f "$programs"/{go,holdfast}
	PATH=$programs
	unset HOLDFAST_BIN
}

# starts_a_cluster COMMAND... fails unless the command, with the argument dev, gets ready.
starts_a_cluster() {
	local port=$((12000 + RANDOM % 2900)) output status=0 # the other tests use other ports
	exec {output}< <(exec timeout 200 "$@" dev --nodes=1 --base-port="$port" --http-port=$((port + 1)))
	grep --max-count=1 '^ready: ' <&"$output" || status=$?
	kill $! 2>/dev/null || true
	cat <&"$output" >/dev/null # until all of its processes have exited
	return "$status"
}

stage-python-install() {
	enter_copy
	local venv=$scratch/python-git wheels=$scratch/python-wheels uvx=(uvx --offline --no-cache --python "$PYTHON")
	without_go
	retry starts_a_cluster "${uvx[@]}" --from "$dist"/holdfast_server-*.whl holdfast
	retry starts_a_cluster "${uvx[@]}" --no-index --find-links "$dist" --from holdfast-server holdfast
	# Installers differ in how they treat a wheel's tags and file modes. The tutorial gets pip's binary.
	"$PYTHON" -m venv "$wheels"
	retry "$wheels/bin/pip" install --quiet --no-compile "$dist"/holdfast_sdk-*.whl pytest
	"$wheels/bin/pip" install --quiet --no-index --find-links "$dist" holdfast-server
	first_python_program "$wheels"
	PATH=$PATH:$wheels/bin "$PYTHON" examples/tutorial/follow.py python .
	# The install page's command, with a local URL. Old versions of pip accept fewer forms than uv.
	local requirement
	requirement=$(sed -nE "s|.*pip install \"([^\"]*)git\+https[^#]*([^\"]*)\".*|\1$git_url\2|p" docs/operations/install.md)
	retry "$wheels/bin/pip" install --quiet --dry-run --no-deps "$requirement"
	new_venv "$venv"
	retry uv pip install --quiet --python "$venv" "$git_url#subdirectory=sdk/python" "$dist"/holdfast_server-*.whl pytest
	first_python_program "$venv"
}

# first_python_program VENV
first_python_program() (
	mkdir "$1/project"
	cp examples/python/order.py sdk/server/test_install.py "$1/project"
	cd "$1/project"
	PATH=$1/bin "$1/bin/pytest" -q -rfEs
)

stage-typescript-tutorial() {
	enter_copy
	local directory server=$scratch/typescript-server binary=("$dist"/holdfast_server_*.tgz)
	without_go
	npm_install "$server" --offline "$dist/holdfast_server.tgz" "${binary[0]}"
	# The install page puts this directory on PATH.
	directory=$(cd "$server" && node -p 'path.dirname(require("holdfast-server").binary())')
	PATH=$PATH:$directory "$PYTHON" examples/tutorial/follow.py typescript .
}

stage-typescript-install() {
	enter_copy
	local tools=$PWD/sdk/typescript/node_modules tarball=$scratch/typescript-tarball git=$scratch/typescript-git
	local launcher=$dist/holdfast_server.tgz binary=("$dist"/holdfast_server_*.tgz)
	# With an empty cache, these flags fail an installation that needs anything from the registry.
	local offline=(--offline --cache="$scratch/empty-npm-cache")
	without_go
	retry starts_a_cluster npx "${offline[@]}" --yes --package="$launcher" --package="${binary[0]}" holdfast
	npm_install "$tarball" "${offline[@]}" "$dist/holdfast_sdk.tgz" "$launcher" "${binary[0]}"
	cp examples/typescript/order.ts "$tarball"
	echo 'import { binary } from "holdfast-server"; binary() satisfies string;' >"$tarball/server.ts"
	# This also checks the types that the packages ship.
	(cd "$tarball" && "$tools/.bin/tsc" --strict --module nodenext --target es2022 --lib es2023 --typeRoots "$tools/@types" --types node order.ts server.ts)
	first_typescript_program "$tarball"
	npm_install "$git" "$git_url" "$launcher" "${binary[0]}"
	cp "$tarball/order.js" "$git"
	first_typescript_program "$git"
}

# npm_install DIR ARGUMENT...
npm_install() (
	mkdir "$1"
	cd "$1"
	echo '{"type": "module"}' >package.json
	retry npm install "${@:2}" >/dev/null
)

first_typescript_program() (
	cp sdk/server/npm/install.test.mjs "$1"
	cd "$1"
	node --test-reporter=spec install.test.mjs
)
