//go:build slow

package console_test

import (
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

func TestSuggestedCommandsAreSafeToCopy(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	b := openBrowser(t, "http://"+s.Nodes[0].HTTPAddr())
	b.open("")
	b.await("the modules are loading", `Promise.all([import('./text.js'), import('./nodes.js')]).then((all) => { window.ui = { ...all[0], ...all[1] } }), true`)
	for _, text := range []string{"customer/müller-1", "x;touch $(y)", "--force", `-O'Brien\`, "a   b", "a\n\u202e\u00a0\u3164"} {
		want := rules.ShellOperand(text)
		b.await(fmt.Sprintf("%q is quoted as %s", text, want), fmt.Sprintf(`ui.shellOperand(%q) === %q`, text, want))
	}
	b.await("a command has no final period", `ui.findings([{ text: 'paused', advice: 'to resume: holdfast limit resume k' }])
		.querySelector('.detail').innerHTML === 'To resume: <code>holdfast limit resume k</code>'`)
}
