package cli

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/internal/core/userinput"
)

// checkDirectories keeps a command from creating a directory with a name such as ${STATE} or ~. It
// recognizes directory flags by the placeholder in their usage.
//
// If such a directory exists, it is used. A node may have its data there, and expanding or trimming
// the name would start that node empty somewhere else.
func (a *app) checkDirectories(cmd *cobra.Command) (failure error) {
	cmd.Flags().VisitAll(func(flag *pflag.Flag) {
		if kind, _ := pflag.UnquoteUsage(flag); kind != "directory" {
			return
		}
		name, path := "--"+flag.Name, flag.Value.String()
		typo, end := userinput.Typo(path)
		if typo == "" {
			return
		}
		rest, _, _ := strings.Cut(filepath.ToSlash(path[end:]), "/")
		if _, err := os.Lstat(path[:end] + rest); errors.Is(err, fs.ErrNotExist) {
			failure = a.blame(wrongUsage(name, "%s %q: %s; use the full path, or create the directory first if you mean this name literally", name, path, typo))
		} else if flag.Name == "data-dir" {
			full, _ := filepath.Abs(path)
			a.warnOfSetting(cmd, wrongUsage(name, "%s %q: %s, so the data is in %q; stop the node and move that directory before you correct the setting", name, path, typo, full).err)
		}
	})
	return failure
}
