// Package owndns registers a resolver for the scheme "dns" during its initialization, as an
// application's library may.
package owndns

import (
	"os"

	_ "google.golang.org/grpc" // registers the resolver that this one replaces
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
)

// Variable names the environment variable with the address to which every name resolves. Without it,
// nothing is registered.
const Variable = "HOLDFAST_TEST_OWN_DNS"

func init() {
	if addr := os.Getenv(Variable); addr != "" {
		own := manual.NewBuilderWithScheme("dns")
		own.InitialState(resolver.State{Addresses: []resolver.Address{{Addr: addr}}})
		resolver.Register(own)
	}
}
