//go:build linux && slow

package ci

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
)

// publisher stands for each program that publishes, and prints its command line. npm has the package
// PUBLISHED. buildah and helm first report on the files that they get.
const publisher = `#!/usr/bin/env bash
case "${0##*/} $1" in
"buildah build") find "${!#}" -type f -perm 755 -printf 'executable %f\n' | sort ;;
"buildah manifest") [[ $* != *--digestfile* ]] || printf %s "${DIGEST-sha256:abc}" >"${@: -3:1}" ;;
"helm package") grep ^image: "$2/values.yaml" ;;
esac
[ "$1" = view ] || exec echo "${0##*/} $*"
[ "$2" = "$PUBLISHED" ] && echo "${2#*@}"
`

// writeDist stands for "make release". Its launcher has the package.json MANIFEST.
const writeDist = `
mkdir dist package
echo "$MANIFEST" >package/package.json
tar -czf dist/holdfast_server.tgz package
cd dist
touch holdfast-linux-amd64 holdfast_sdk.tgz holdfast_server_linux_x64.tgz holdfast_sdk-1.whl holdfast_server-1.whl
touch holdfast-linux-arm64 holdfast_linux_amd64.licenses.txt holdfast_linux_arm64.licenses.txt
sha256sum holdfast-* >SHA256SUMS
sha256sum holdfast_* >SHA256SUMS.packages
[ -z "$DAMAGED" ] || echo >>"$DAMAGED"
cd ..
`

func TestPublish(t *testing.T) {
	prerelease := []string{"RELEASE_TAG=v1.2.3-rc.1", `MANIFEST={"version": "1.2.3-rc.1", "optionalDependencies": {}}`}
	for name, test := range map[string]struct {
		target string
		env    []string
		fails  bool
		prints string
	}{
		"GitHub": {
			target: "github",
			prints: "gh release create v1.2.3 --verify-tag --generate-notes --title Holdfast 1.2.3 ./SHA256SUMS ./SHA256SUMS.packages ./holdfast-linux-amd64 ./holdfast-linux-arm64 ./holdfast_linux_amd64.licenses.txt",
		},
		"npm, dependencies first": {
			target: "npm",
			prints: "npm publish ./holdfast_sdk.tgz --tag latest\nnpm publish ./holdfast_server_linux_x64.tgz --tag latest\nnpm publish ./holdfast_server.tgz --tag latest\n",
		},
		"npm, a second time": {
			target: "npm",
			env:    []string{"PUBLISHED=holdfast-server-linux-x64@1.2.3"},
			prints: "holdfast-server-linux-x64@1.2.3 is already published\nnpm publish ./holdfast_server.tgz",
		},
		"PyPI":                  {target: "pypi", prints: "uv publish ./holdfast_sdk-1.whl ./holdfast_server-1.whl\n"},
		"image can be executed": {target: "image", prints: "executable holdfast-linux-amd64\nexecutable holdfast-linux-arm64\nbuildah build --format docker --platform linux/arm64"},
		"image has a digest":    {target: "image", prints: " docker://example.com/owner/holdfast:1.2.3\nname=example.com/owner/holdfast\ndigest=sha256:abc\n"},
		"push fails silently":   {target: "image", env: []string{"DIGEST="}, fails: true, prints: "holdfast:1.2.3 has failed"},
		"chart names the image": {target: "chart", prints: "image: example.com/owner/holdfast:1.2.3\nhelm package"},
		"chart":                 {target: "chart", prints: "/holdfast-1.2.3.tgz oci://example.com/owner/charts\n"},
		"no namespace":          {target: "image", env: []string{"OCI_NAMESPACE="}, fails: true, prints: "set OCI_NAMESPACE"},
		"prerelease on GitHub":  {target: "github", env: prerelease, prints: " --prerelease "},
		"prerelease on npm":     {target: "npm", env: prerelease, prints: "./holdfast_sdk.tgz --tag next"},
		"launcher has no links": {target: "npm", env: []string{`MANIFEST={"version": "1.2.3"}`}, fails: true, prints: "NPM_NAMES_HELD=true"},
		"another version":       {target: "pypi", env: []string{"RELEASE_TAG=v1.2.4"}, fails: true, prints: "another version"},
		"no tag":                {target: "pypi", env: []string{"RELEASE_TAG="}, fails: true, prints: "usage:"},
		"damaged file":          {target: "github", env: []string{"DAMAGED=holdfast_sdk.tgz"}, fails: true, prints: "holdfast_sdk.tgz: FAILED"},
	} {
		t.Run(name, func(t *testing.T) {
			prereqtest.Binary(t, "make")
			prereqtest.Binary(t, "sha256sum")
			dir := t.TempDir()
			for _, program := range []string{"gh", "uv", "npm", "buildah", "helm"} {
				write(t, filepath.Join(dir, "bin", program), publisher)
			}
			copyFromCheckout(t, dir, "Makefile", ".ci/publish", "deploy/helm/holdfast/values.yaml")
			command := exec.Command("sh", "-ec", writeDist+"make --silent publish-"+test.target)
			command.Dir = dir
			command.Env = append([]string{
				"PATH=" + dir + "/bin:" + os.Getenv("PATH"),
				"RELEASE_TAG=v1.2.3",
				"OCI_NAMESPACE=example.com/Owner",
				`MANIFEST={"version": "1.2.3", "optionalDependencies": {}}`,
			}, test.env...)
			output, err := command.CombinedOutput()
			if (err != nil) != test.fails || !strings.Contains(string(output), test.prints) {
				t.Errorf("got the error %v, want a failure: %t, and %q in:\n%s", err, test.fails, test.prints, output)
			}
		})
	}
}
