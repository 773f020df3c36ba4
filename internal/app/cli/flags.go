package cli

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/config"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/internal/core/userinput"
	"github.com/holdfast-registry/holdfast/registry"
)

// defaultAddrs are the default addresses of "holdfast dev".
var defaultAddrs = strings.Split(client.DefaultAddrs, ",")

// usageError reports an invalid command line. No change was sent to the cluster.
type usageError struct {
	err *registry.Error
	// passing marks a transient failure: see [config.Error].
	passing bool
}

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

func wrongUsage(field, format string, args ...any) *usageError {
	return &usageError{err: registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: field}, format, args...)}
}

// badFlag returns a [usageError] for an invalid flag value.
func badFlag(flag string, err error) *usageError {
	var refusal *registry.Error
	if !errors.As(err, &refusal) {
		return wrongUsage(flag, "%s: %v", flag, err)
	}
	renamed := *refusal
	if !strings.HasPrefix(renamed.Message, flag) {
		renamed.Message = flag + ": " + refusal.Message
	}
	if renamed.Fields.Field == "" {
		renamed.Fields.Field = flag
	}
	return &usageError{err: &renamed}
}

func (a *app) bindGlobalFlags(flags *pflag.FlagSet) {
	bindList(flags, &a.addrs, "addrs", defaultAddrs, "comma-separated `addresses` of cluster nodes")
	flags.StringVar(&a.cluster, "cluster", "", "expected cluster `id`; any other cluster rejects the command")
	flags.StringVar(&a.tls.CA, "tls-ca", "", "CA certificate `file`, if the nodes use TLS")
	flags.StringVar(&a.tls.Cert, "tls-cert", "", "certificate `file` of the client, or of the node for serve")
	flags.StringVar(&a.tls.Key, "tls-key", "", "private key `file` for --tls-cert")
	flags.StringVar(&a.tokenFile, "token-file", "", "`file` with an access token, instead of --tls-cert; $HOLDFAST_TOKEN takes the token itself")
	flags.DurationVar(&a.timeout, "timeout", 10*time.Second, "timeout for commands that call the cluster")
	flags.StringVar(&a.output, "output", outputText, "output `format`: text or json; some lists also take jsonl or csv")
	flags.StringVar(&a.logLevel, "log-level", "", "minimum log `level` of dev, serve, worker run and archive run: debug, info, warn or error (default info; warn for dev)")
	flags.StringVar(&a.logFormat, "log-format", logText, "log `format` of dev, serve, worker run and archive run: text or json")
	config.FromEnv(flags, "addrs", "cluster", "tls-ca", "tls-cert", "tls-key", "token-file", "timeout", "output", "log-level", "log-format")
	config.FromFile(flags, "tls-ca", "tls-cert", "tls-key", "log-level", "log-format")
}

func (a *app) checkGlobalFlags() error {
	for _, word := range []*string{&a.output, &a.logFormat, &a.logLevel} {
		*word = strings.ToLower(strings.TrimSpace(*word))
	}
	a.cluster = strings.TrimSpace(a.cluster)
	switch {
	case a.output != outputText && a.output != outputJSON:
		return wrongUsage("--output", "--output must be text or json, not %q", a.output)
	case a.timeout <= 0:
		return wrongUsage("--timeout", "--timeout must be positive, for example 10s")
	case len(a.addrs) == 0:
		return wrongUsage("--addrs", "--addrs needs at least one address, for example %s", strings.Join(defaultAddrs, ","))
	case a.logFormat != logText && a.logFormat != logJSON:
		return wrongUsage("--log-format", "--log-format must be text or json, not %q", a.logFormat)
	}
	_, err := a.level(slog.LevelInfo)
	return err
}

// level returns the value of --log-level, or byDefault if it is unset.
func (a *app) level(byDefault slog.Level) (slog.Level, error) {
	level, ok := node.LogLevels[a.logLevel]
	if a.logLevel == "" {
		return byDefault, nil
	} else if !ok {
		return 0, wrongUsage("--log-level", "--log-level must be debug, info, warn or error, not %q", a.logLevel)
	}
	return level, nil
}

// Values of --log-format.
const (
	logText = "text"
	logJSON = "json"
)

// nodeLog returns a node's logger, configured by --log-level and --log-format.
func (a *app) nodeLog(byDefault slog.Level) (*node.Log, error) {
	level, err := a.level(byDefault)
	if err != nil {
		return nil, err
	}
	return node.NewLog(a.stderr, level, a.logFormat == logJSON), nil
}

func annotate(flag *pflag.Flag, name, value string) {
	if flag.Annotations == nil {
		flag.Annotations = make(map[string][]string)
	}
	flag.Annotations[name] = []string{value}
}

// readJSON returns the JSON value of a flag, given inline, as @file, or as - for stdin.
func (a *app) readJSON(flag, text string) (registry.JSON, error) {
	return a.readJSONUpTo(registry.MaxJSONBytes, flag, text)
}

// readJSONUpTo is like [app.readJSON] for a value of at most limit bytes.
func (a *app) readJSONUpTo(limit int64, flag, text string) (registry.JSON, error) {
	raw := []byte(text)
	// Reading allows for UTF-16 and surrounding whitespace.
	readable := max(registry.MaxRequestBytes, 2*limit)
	var err error
	switch {
	case text == "-":
		raw, err = userinput.Read(a.stdin, "stdin", readable)
	case strings.HasPrefix(text, "@"):
		raw, err = userinput.ReadFile(text[1:], readable)
	}
	if large := new(userinput.TooLargeError); errors.As(err, &large) {
		large.Limit = limit
		return nil, jsonTooLarge(flag, large)
	} else if err != nil {
		return nil, wrongUsage(flag, "%s: %v", flag, err)
	}
	// A file usually ends with a newline.
	value := registry.JSON(bytes.TrimSpace(raw))
	if len(value) == 0 {
		return nil, wrongUsage(flag, "%s: the JSON value is empty", flag)
	}
	if err := checkJSON(limit, flag, value); err != nil {
		if _, missing := os.Stat(text); missing == nil {
			return nil, wrongUsage(flag, "%s: %q is a file: use @%s to read it", flag, text, text)
		}
		if registry.CodeOf(err) == registry.CodeInvalidArgument && bytes.ContainsAny(value, "“”") && !bytes.Contains(value, []byte(`"`)) {
			return nil, wrongUsage(flag, `%s: use straight quotes (") instead of curly ones`, registry.AsError(err).Message)
		}
		return nil, badFlag(flag, err)
	}
	return value, nil
}

// checkJSON is like [registry.CheckJSON], with a limit that may be higher.
func checkJSON(limit int64, field string, value registry.JSON) error {
	switch size := int64(len(value)); {
	case size > limit:
		return registry.Errorf(registry.CodeTooLarge, registry.Fields{Field: field, Limit: new(uint64(limit)), Value: new(uint64(size))},
			"%s is %d bytes, over the limit of %d", field, size, limit)
	case size <= registry.MaxJSONBytes:
		return registry.CheckJSON(field, value)
	}
	if err := jsontext.Check(value, registry.MaxJSONDepth); err != nil {
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: field}, "%s is not valid JSON: %v", field, err)
	}
	return nil
}

// jsonTooLarge reports input that was not read to its end.
func jsonTooLarge(flag string, large *userinput.TooLargeError) *usageError {
	fields := registry.Fields{Field: flag, Limit: new(uint64(large.Limit))}
	if large.Size > 0 {
		fields.Value = new(uint64(large.Size))
	}
	return &usageError{err: registry.Errorf(registry.CodeTooLarge, fields, "%s: %v", flag, large)}
}

// fenceFlags holds --lease-token and --fencing-token for commands whose write can be fenced.
type fenceFlags struct{ registry.Fence }

const (
	leaseTokenFlag   = "lease-token"
	fencingTokenFlag = "fencing-token"
)

func bindFence(cmd *cobra.Command) *fenceFlags {
	f := &fenceFlags{}
	bindFenceTo(cmd, &f.LeaseToken, &f.FencingToken, "apply the write only while the lease with this `token` is current")
	cmd.MarkFlagsRequiredTogether(leaseTokenFlag, fencingTokenFlag)
	return f
}

func bindFenceTo(cmd *cobra.Command, leaseToken *string, fencingToken *uint64, usage string) {
	cmd.Flags().StringVar(leaseToken, leaseTokenFlag, "", usage)
	cmd.Flags().Uint64Var(fencingToken, fencingTokenFlag, 0, "fencing `token` of the lease")
}

// fence returns nil if the flags were not given.
func (f *fenceFlags) fence(cmd *cobra.Command) *registry.Fence {
	if !cmd.Flags().Changed(leaseTokenFlag) {
		return nil
	}
	return &f.Fence
}

// require marks flags as required.
func require(cmd *cobra.Command, names ...string) {
	for _, name := range names {
		if err := cmd.MarkFlagRequired(name); err != nil {
			panic(fmt.Sprintf("%s has no flag %s", cmd.Name(), name))
		}
	}
}

// bindTTL binds --ttl to a lease duration in milliseconds.
func bindTTL(cmd *cobra.Command, into *uint64, usage string) {
	bindMs(cmd.Flags(), into, "ttl", time.Millisecond, registry.MaxLeaseTTLMs*time.Millisecond, usage)
}
