package cmdline

import (
	"bytes"
	"errors"
	"io"
	"os"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/core/userinput"
	"github.com/holdfast-registry/holdfast/registry"
)

// readJSON returns a JSON value of at most limit bytes, given inline, as @file, or as - for stdin.
func readJSON(stdin io.Reader, limit int64, flag, text string) (registry.JSON, error) {
	raw := []byte(text)
	// Reading allows for UTF-16 and surrounding whitespace.
	readable := max(registry.MaxRequestBytes, 2*limit)
	var err error
	switch {
	case text == "-":
		raw, err = userinput.Read(stdin, "stdin", readable)
	case strings.HasPrefix(text, "@"):
		raw, err = userinput.ReadFile(text[1:], readable)
	}
	if large := new(userinput.TooLargeError); errors.As(err, &large) {
		large.Limit = limit
		return nil, jsonTooLarge(flag, large)
	} else if err != nil {
		return nil, Usagef(flag, "%s: %v", flag, err)
	}
	// A file usually ends with a newline.
	value := registry.JSON(bytes.TrimSpace(raw))
	if len(value) == 0 {
		return nil, Usagef(flag, "%s: the JSON value is empty", flag)
	}
	if err := CheckJSON(limit, flag, value); err != nil {
		if _, missing := os.Stat(text); missing == nil {
			return nil, Usagef(flag, "%s: %q is a file: use @%s to read it", flag, text, text)
		}
		if registry.CodeOf(err) == registry.CodeInvalidArgument && bytes.ContainsAny(value, "“”") && !bytes.Contains(value, []byte(`"`)) {
			return nil, Usagef(flag, `%s: use straight quotes (") instead of curly ones`, registry.AsError(err).Message)
		}
		return nil, BadFlag(flag, err)
	}
	return value, nil
}

// CheckJSON is like [registry.CheckJSON], with a limit that may be higher.
func CheckJSON(limit int64, field string, value registry.JSON) error {
	return rules.CheckJSONUpTo(field, value, limit)
}

// jsonTooLarge reports input that was not read to its end.
func jsonTooLarge(flag string, large *userinput.TooLargeError) *UsageError {
	fields := registry.Fields{Field: flag, Limit: new(uint64(large.Limit))}
	if large.Size > 0 {
		fields.Value = new(uint64(large.Size))
	}
	return &UsageError{Err: registry.Errorf(registry.CodeTooLarge, fields, "%s: %v", flag, large)}
}

// ReadValue is [readJSON] for an argument that may be any JSON value. Plain text is not
// taken for a string, because the type of a value would then depend on its spelling.
func ReadValue(stdin io.Reader, limit int64, name, arg string) (registry.JSON, error) {
	value, err := readJSON(stdin, limit, name, arg)
	usage, ok := errors.AsType[*UsageError](err)
	if !ok || usage.Err.Code != registry.CodeInvalidArgument || usage.Err.Fields.Limit != nil || strings.ContainsAny(arg, "“”") {
		return value, err
	}
	switch first := strings.IndexAny(strings.TrimSpace(arg), `{["`); {
	case arg == "-" || strings.HasPrefix(arg, "@"):
		if strings.Contains(usage.Err.Message, "is not valid JSON") {
			usage.Err.Message += "; to pass plain text as a string, convert it with: jq -Rs ."
		}
	case first != 0:
		quoted := `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(arg) + `"`
		if len(arg) > maxQuotedBytes || registry.CheckJSON(name, registry.JSON(quoted)) != nil {
			quoted = `"text"`
		}
		usage.Err.Message += "; to pass text as a string, quote it for both JSON and the shell: " + rules.ShellWord(quoted)
	case !strings.Contains(arg, `"`):
		usage.Err.Message += `; if the shell has removed the double quotes, put single quotes around the value: '{"name":"text"}'`
	}
	return nil, err
}

// LooksLikeValue recognizes an input in the place of the kind. No worker would ever claim that job.
func LooksLikeValue(arg string) bool {
	if path, ok := strings.CutPrefix(arg, "@"); ok {
		_, err := os.Stat(path)
		return err == nil
	}
	return arg == "-" || strings.IndexAny(arg, `{["`) == 0
}

// maxQuotedBytes is the longest argument that a hint repeats.
const maxQuotedBytes = 80
