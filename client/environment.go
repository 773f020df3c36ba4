package client

import (
	"os"
	"slices"
)

// logEnvironment names the environment variables that affect the client although the application
// did not ask for them. It omits the values, because a proxy's URL may contain a password.
func (o *options) logEnvironment() {
	names := slices.DeleteFunc([]string{"HOLDFAST_MACHINE", "HTTPS_PROXY", "https_proxy"}, func(name string) bool { return os.Getenv(name) == "" })
	if len(names) > 0 {
		o.logger.Info("environment variables affect this client; see the documentation of package client", "variables", names)
	}
}
