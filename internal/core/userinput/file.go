// Package userinput reads text files as editors and shells save them, and recognizes values that
// were not meant literally.
package userinput

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// TooLargeError is returned for input that exceeds its size limit.
type TooLargeError struct {
	Name  string
	Limit int64
	// Size is 0 if it is unknown: a stream is not read to its end.
	Size int64
}

func (e *TooLargeError) Error() string {
	if e.Size == 0 {
		return fmt.Sprintf("%s is larger than the limit of %d bytes", e.Name, e.Limit)
	}
	return fmt.Sprintf("%s is %d bytes, over the limit of %d", e.Name, e.Size, e.Limit)
}

// ReadFile is like [Read] for the file at path. Its errors start with the path, or wrap an
// [fs.PathError].
func ReadFile(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if typo, _ := Typo(path); typo != "" && errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: %s; write the whole path", err, typo)
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := Read(f, path, limit)
	if large, ok := errors.AsType[*TooLargeError](err); ok {
		if info, err := f.Stat(); err == nil && info.Size() > limit {
			large.Size = info.Size()
		}
	}
	return text, err
}

// Read reads at most limit bytes and passes them through [Decode]. Errors call the input name.
func Read(r io.Reader, name string, limit int64) ([]byte, error) {
	raw, err := io.ReadAll(io.LimitReader(r, limit+1))
	if err != nil {
		return nil, err
	}
	if int64(len(raw)) > limit {
		return nil, &TooLargeError{Name: name, Limit: limit}
	}
	text, err := Decode(raw)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return text, nil
}

// Decode removes a byte order mark, and converts the text to UTF-8 if the mark announces UTF-16,
// which is what redirection writes in Windows PowerShell. It leaves all other bytes as they are.
func Decode(raw []byte) ([]byte, error) {
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), raw)
	// The decoder replaces malformed UTF-16 with U+FFFD, which would silently alter a payload.
	if before, _, replaced := bytes.Cut(text, []byte("\ufffd")); replaced && !utf8.Valid(raw) {
		return nil, fmt.Errorf("line %d: the text has a damaged character: correct it, and save the file as UTF-8", 1+bytes.Count(before, []byte("\n")))
	}
	return text, err
}

// CheckUTF8 returns an error that names the first line that is not valid UTF-8.
func CheckUTF8(text []byte) error {
	number := 0
	for line := range bytes.Lines(text) {
		number++
		if !utf8.Valid(line) {
			return fmt.Errorf("line %d: the text is not UTF-8: save the file as UTF-8", number)
		}
	}
	return nil
}
