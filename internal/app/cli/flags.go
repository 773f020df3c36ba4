package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/registry"
)

// defaultAddrs are those of dev without flags.
var defaultAddrs = strings.Split(client.DefaultAddrs, ",")

// usageError is wrong usage. Nothing was sent to the cluster.
type usageError struct {
	err *registry.Error
	// passing is set if the same command may work a moment later: see passingTrouble.
	passing bool
}

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

func wrongUsage(field, format string, args ...any) *usageError {
	return &usageError{err: registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: field}, format, args...)}
}

// passingTrouble is for settings that are right, while a file that they name is not: it is
// mounted late, is being replaced, or the clock is not set yet. The exit code is that of an
// error, so that a supervisor starts the node again.
func passingTrouble(field, format string, args ...any) *usageError {
	trouble := wrongUsage(field, format, args...)
	trouble.passing = true
	return trouble
}

// badFlag returns a usageError for a flag whose value was refused.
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
	bindList(flags, &a.addrs, "addrs", defaultAddrs, "`addresses` of nodes of the cluster, with commas between them")
	flags.StringVar(&a.cluster, "cluster", "", "the `id` of the cluster that is meant; others refuse the command")
	flags.StringVar(&a.tls.CA, "tls-ca", "", "the `file` with the certificate of the CA, if the nodes have certificates")
	flags.StringVar(&a.tls.Cert, "tls-cert", "", "the `file` with the own certificate: that of the caller, or with serve that of the node")
	flags.StringVar(&a.tls.Key, "tls-key", "", "the `file` with the key of --tls-cert")
	flags.StringVar(&a.tokenFile, "token-file", "", "the `file` with a token that says who calls, in place of --tls-cert; or the token itself in $HOLDFAST_TOKEN")
	flags.DurationVar(&a.timeout, "timeout", 10*time.Second, "how long a command that talks to the cluster may take")
	flags.StringVar(&a.output, "output", outputText, "`form` of what is written: text or json")
	flags.StringVar(&a.logLevel, "log-level", "", "least `level` of the log lines of dev and serve: debug, info, warn or error (default info for serve, warn for dev)")
	flags.StringVar(&a.logFormat, "log-format", logText, "`form` of the log lines of dev and serve: text or json")
	fromEnv(flags, "addrs", "cluster", "tls-ca", "tls-cert", "tls-key", "token-file", "timeout", "output", "log-level", "log-format")
	fromFile(flags, "tls-ca", "tls-cert", "tls-key", "log-level", "log-format")
}

func (a *app) checkGlobalFlags() error {
	for _, word := range []*string{&a.output, &a.logFormat, &a.logLevel} {
		*word = strings.ToLower(*word)
	}
	switch {
	case a.output != outputText && a.output != outputJSON:
		return wrongUsage("--output", "--output %q is neither text nor json", a.output)
	case a.timeout <= 0:
		return wrongUsage("--timeout", "--timeout must be positive, for example 10s")
	case len(a.addrs) == 0:
		return wrongUsage("--addrs", "--addrs names no node, for example %s", strings.Join(defaultAddrs, ","))
	case a.logFormat != logText && a.logFormat != logJSON:
		return wrongUsage("--log-format", "--log-format %q is neither text nor json", a.logFormat)
	}
	_, err := a.level(slog.LevelInfo)
	return err
}

// level returns the level of --log-level, or the default of the command.
func (a *app) level(byDefault slog.Level) (slog.Level, error) {
	level, ok := node.LogLevels[a.logLevel]
	if a.logLevel == "" {
		return byDefault, nil
	} else if !ok {
		return 0, wrongUsage("--log-level", "--log-level %q is none of debug, info, warn and error", a.logLevel)
	}
	return level, nil
}

// The forms of --log-format.
const (
	logText = "text"
	logJSON = "json"
)

// nodeLog returns the log for a node.
func (a *app) nodeLog(byDefault slog.Level) (*node.Log, error) {
	level, err := a.level(byDefault)
	if err != nil {
		return nil, err
	}
	return node.NewLog(a.stderr, level, a.logFormat == logJSON), nil
}

// envAnnotation marks flags that can be set by a variable.
const envAnnotation = "holdfast_env"

// fromEnv allows these flags as environment variables, and says so in their
// help.
func fromEnv(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		variable := "HOLDFAST_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
		flag := flags.Lookup(name)
		flag.Usage += " [$" + variable + "]"
		annotate(flag, envAnnotation, variable)
	}
}

func annotate(flag *pflag.Flag, name, value string) {
	if flag.Annotations == nil {
		flag.Annotations = make(map[string][]string)
	}
	flag.Annotations[name] = []string{value}
}

// applyEnv sets flags that were not given from their variables.
func (a *app) applyEnv(flags *pflag.FlagSet) error {
	var refusal error
	flags.VisitAll(func(flag *pflag.Flag) {
		variable := flag.Annotations[envAnnotation]
		if len(variable) == 0 || flag.Changed || refusal != nil {
			return
		}
		value, ok := a.lookupEnv(variable[0])
		if !ok || value == "" {
			return
		}
		if err := flags.Set(flag.Name, value); err != nil {
			refusal = wrongUsage(variable[0], "the variable %s: %v", variable[0], refuseValue(flag, value, errors.Unwrap(err)))
			return
		}
		a.sources[flag.Name] = source{sourceEnv, variable[0]}
	})
	return refusal
}

// readJSON returns the JSON value of a flag. It may be given as it is, as
// @file, or as - for stdin.
func (a *app) readJSON(flag, text string) (registry.JSON, error) {
	raw := []byte(text)
	var err error
	switch {
	case text == "-":
		raw, err = readBounded(a.stdin)
	case strings.HasPrefix(text, "@"):
		raw, err = readFile(text[1:])
	}
	if err != nil {
		return nil, wrongUsage(flag, "%s: %v", flag, err)
	}
	// A file usually ends with a newline.
	value := registry.JSON(bytes.TrimSpace(raw))
	if len(value) == 0 {
		return nil, wrongUsage(flag, "%s: the JSON value is empty", flag)
	}
	if err := registry.CheckJSON(flag, value); err != nil {
		if _, missing := os.Stat(text); missing == nil {
			return nil, wrongUsage(flag, "%s: %q is a file: write @%s to read it", flag, text, text)
		}
		return nil, badFlag(flag, err)
	}
	return value, nil
}

func readFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	raw, err := readBounded(f)
	return raw, errors.Join(err, f.Close())
}

// readBounded stops behind the largest allowed size. The check of the size
// refuses such a value later.
func readBounded(r io.Reader) ([]byte, error) {
	return io.ReadAll(io.LimitReader(r, registry.MaxRequestBytes+1))
}

// fenceFlags are for commands whose write can have a fence.
type fenceFlags struct{ registry.Fence }

const (
	leaseTokenFlag   = "lease-token"
	fencingTokenFlag = "fencing-token"
)

func bindFence(cmd *cobra.Command) *fenceFlags {
	f := &fenceFlags{}
	bindFenceTo(cmd, &f.LeaseToken, &f.FencingToken, "only while this lease is the current one: its `token`, as lease claim showed it")
	cmd.MarkFlagsRequiredTogether(leaseTokenFlag, fencingTokenFlag)
	return f
}

func bindFenceTo(cmd *cobra.Command, leaseToken *string, fencingToken *uint64, usage string) {
	cmd.Flags().StringVar(leaseToken, leaseTokenFlag, "", usage)
	cmd.Flags().Uint64Var(fencingToken, fencingTokenFlag, 0, "the lease's fencing token, a `number`")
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

// bindTTL binds --ttl to the milliseconds of a lease.
func bindTTL(cmd *cobra.Command, into *uint64, usage string) {
	bindMs(cmd.Flags(), into, "ttl", time.Millisecond, registry.MaxLeaseTTLMs*time.Millisecond, usage)
}
