package registry

import (
	"context"
	"fmt"
)

// Values stores JSON that is too large for the state machine. It needs a value store on the nodes.
// Implementations are safe for concurrent use. See spec 11.
type Values interface {
	// StoreValue makes a value durable. The result has a receipt, with which one write can give the
	// value to a process. If that write fails with NotFound for the field [FieldReceipt], the upload
	// has expired: store the value again.
	//
	// Errors: TooLarge, also if there is no value store; Overloaded while the store is unreachable;
	// Unsupported.
	StoreValue(ctx context.Context, value JSON) (LargeValue, error)
	// ReadValue returns a large value after verifying its hash.
	//
	// Errors: NotFound; Corrupt if the store has lost or changed it; Overloaded; Unsupported.
	ReadValue(ctx context.Context, at ValueLocation) (JSON, error)
}

// MaxValueBytes limits a [LargeValue].
const MaxValueBytes = 64 << 20

// FieldReceipt is the [Fields.Field] of the error for an upload that has expired or was used.
const FieldReceipt = "receipt"

// LargeValue refers to JSON in the value store. The input, result or step that it belongs to holds
// [LargeValue.Placeholder] instead. Only a caller that uses [WithLargeValues] can read or lease a
// process that has one.
type LargeValue struct {
	Size uint64 `codec:"1,omitempty" form:"size"`
	// SHA256 is in lower-case hexadecimal.
	SHA256 string `codec:"2,omitempty" form:"sha256"`
	// Receipt proves that the value is durable. A write needs it, and a read never returns it.
	Receipt string `codec:"3,omitempty" form:"receipt,omitempty"`
}

// Placeholder returns the JSON string that is stored in place of the value. Equal values have equal
// placeholders, so a repeated write is recognized whichever upload it presents. The text never changes.
func (v LargeValue) Placeholder() JSON {
	return fmt.Appendf(nil, `"(a large value of %d bytes with SHA-256 %s)"`, v.Size, v.SHA256)
}

// The entries of a [ValueLocation] other than events.
const (
	EntryInput  = "input"
	EntryResult = "result"
)

// ValueLocation names a large value by what holds it.
type ValueLocation struct {
	ProcessID string
	// Entry is [EntryInput], [EntryResult], or the sequence number of an event in decimal.
	Entry string
	// Life is the generation, or 0 for the current one.
	Life uint64
}

// WithLargeValues returns a context for a caller that checks for a [LargeValue] before it uses an
// input, a result or a payload. Other callers would take the placeholder for the value, so their reads
// of such a process or event fail with Unsupported, and their claims skip it.
func WithLargeValues(ctx context.Context) context.Context {
	options := OptionsFrom(ctx)
	options.LargeValues = true
	return WithOptions(ctx, options)
}
