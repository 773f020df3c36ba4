// Package userinput reads text files as editors and shells save them, and recognizes values that
// were not meant literally. It imports only the standard library.
package userinput

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"unicode/utf16"
	"unicode/utf8"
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
	if rest, ok := bytes.CutPrefix(raw, []byte{0xff, 0xfe}); ok {
		return decodeUTF16(rest, binary.LittleEndian)
	}
	if rest, ok := bytes.CutPrefix(raw, []byte{0xfe, 0xff}); ok {
		return decodeUTF16(rest, binary.BigEndian)
	}
	return bytes.TrimPrefix(raw, []byte("\ufeff")), nil
}

// decodeUTF16 rejects malformed text, which [utf16.Decode] would silently alter.
func decodeUTF16(raw []byte, order binary.ByteOrder) (text []byte, err error) {
	for len(raw) >= 2 {
		r, size := rune(order.Uint16(raw)), 2
		if utf16.IsSurrogate(r) {
			if len(raw) < 4 {
				break
			}
			if r, size = utf16.DecodeRune(r, rune(order.Uint16(raw[2:]))), 4; r == utf8.RuneError {
				break
			}
		}
		text, raw = utf8.AppendRune(text, r), raw[size:]
	}
	if len(raw) > 0 {
		return nil, fmt.Errorf("line %d: the text is not valid UTF-16: save the file as UTF-8", 1+bytes.Count(text, []byte("\n")))
	}
	return text, nil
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
