package fsm

import (
	"encoding/base64"
	"encoding/binary"

	"github.com/holdfast-registry/holdfast/registry"
)

// List identifiers. A page token contains one, so that other lists reject it.
const (
	listProcesses        byte = 1
	listEvents           byte = 2
	listRecentEvents     byte = 3
	listWakeEvents       byte = 4
	listHandleGrants     byte = 5
	listLiveHandleGrants byte = 6
	listProcessGrants    byte = 7
	listSchedules        byte = 8
	listLimits           byte = 9
	listLimitKeys        byte = 10
	listBulks            byte = 11
	listBulkRefusals     byte = 12
	listSearch           byte = 13
	listQuestions        byte = 14
	listLocks            byte = 15
)

// pageTokenFormat is the first byte of a token.
const pageTokenFormat = 1

// pager fills one page up to its bounds. Spec A15.
type pager[T any] struct {
	page     registry.Page[T]
	list     byte
	size     int
	bytes    int
	examined int
	// after is the cursor of the last item examined for the previous page, or "" on the first.
	after string
	// last and beforeLast are the cursors of the last two items examined.
	last       string
	beforeLast string
}

func newPager[T any](request registry.PageRequest, list byte) (*pager[T], error) {
	p := &pager[T]{list: list, size: request.Size}
	if p.size <= 0 {
		p.size = registry.DefaultPageSize
	}
	p.size = min(p.size, registry.MaxPageSize)
	if request.Token == "" {
		return p, nil
	}
	token, err := base64.RawURLEncoding.DecodeString(request.Token)
	if err != nil || len(token) < 2 || token[0] != pageTokenFormat || token[1] != list {
		return p, errForeignToken()
	}
	p.after = string(token[2:])
	p.last = p.after
	return p, nil
}

// more reports whether the row at cursor still belongs on this page. If not, it ends the page.
func (p *pager[T]) more(cursor string) bool {
	if len(p.page.Items) >= p.size || p.bytes >= registry.MaxPageBytes || p.examined >= registry.MaxPageExamined {
		p.endBehind(p.last)
		return false
	}
	p.examined++
	p.beforeLast, p.last = p.last, cursor
	return true
}

// endBehind ends the page with a token that resumes after cursor.
func (p *pager[T]) endBehind(cursor string) {
	token := append([]byte{pageTokenFormat, p.list}, cursor...)
	p.page.NextToken = base64.RawURLEncoding.EncodeToString(token)
}

// add puts the last row examined on the page, of about so many bytes. If it would
// make the page too large, the page is ended before it.
func (p *pager[T]) add(item T, bytes int) bool {
	if len(p.page.Items) > 0 && p.bytes+bytes > registry.MaxPageBytes {
		p.endBehind(p.beforeLast)
		return false
	}
	p.page.Items = append(p.page.Items, item)
	p.bytes += bytes
	return true
}

// eventCursor encodes an event's generation and sequence number, and the listing's last sequence
// number.
func eventCursor(life, sequence, end uint64) string {
	var cursor [24]byte
	binary.BigEndian.PutUint64(cursor[:], life)
	binary.BigEndian.PutUint64(cursor[8:], sequence)
	binary.BigEndian.PutUint64(cursor[16:], end)
	return string(cursor[:])
}

func parseEventCursor(cursor string) (life, sequence, end uint64, err error) {
	if len(cursor) != 24 {
		return 0, 0, 0, errForeignToken()
	}
	b := []byte(cursor)
	return binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint64(b[16:]), nil
}

// errForeignToken returns the error for a page token that this list did not issue.
func errForeignToken() error {
	return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "page.token"},
		"the page token is not valid for this list: use the token from the previous page, or none for the first page")
}
