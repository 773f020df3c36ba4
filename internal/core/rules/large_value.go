package rules

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/registry"
)

// FieldValueStore marks the errors that come from the value store, or from the lack of one.
const FieldValueStore = "value_store"

// DescribeValue returns the size and hash of a value.
func DescribeValue(value []byte) registry.LargeValue {
	sum := sha256.Sum256(value)
	return registry.LargeValue{Size: uint64(len(value)), SHA256: hex.EncodeToString(sum[:])}
}

// ValidateUpload checks the size and hash of a large value.
func ValidateUpload(v registry.LargeValue) error {
	switch {
	case v.Size > registry.MaxValueBytes:
		return registry.Errorf(registry.CodeTooLarge, registry.Fields{Field: "size", Limit: new(uint64(registry.MaxValueBytes)), Value: &v.Size},
			"the value has %d bytes, and the limit is %d: store it elsewhere, and pass its address", v.Size, registry.MaxValueBytes)
	case v.Size == 0:
		return invalid("size", "size is 0: give the length of the value's JSON")
	case len(v.SHA256) != 2*sha256.Size || strings.Trim(v.SHA256, "0123456789abcdef") != "":
		return invalid("sha256", "sha256 must be %d lower-case hexadecimal digits", 2*sha256.Size)
	}
	return nil
}

// ValidateLargeValue checks the large value of a write, if it has one. inline is what the write stores
// in its place.
func ValidateLargeValue(field string, v *registry.LargeValue, inline registry.JSON) error {
	if v == nil {
		return nil
	}
	if v.Receipt == "" {
		return invalid(field+".receipt", "%s has no receipt: a large value belongs to one process, so read it and upload it again", field)
	}
	err := cmp.Or(ValidateUpload(*v), ValidateID(field+".receipt", v.Receipt))
	if err == nil && !strings.Contains(string(inline), string(v.Placeholder())) {
		err = invalid(field, "with %s, the inline value must be %s", field, v.Placeholder())
	}
	return err
}

// ValidateValueLocation checks the arguments of ReadValue.
func ValidateValueLocation(at registry.ValueLocation) error {
	return cmp.Or(ValidateID("process_id", at.ProcessID), ValidateID("entry", at.Entry))
}

// LargeValueUnsupported is the error for a caller that would take a placeholder for the value.
func LargeValueUnsupported(processID string) *registry.Error {
	return registry.Errorf(registry.CodeUnsupported, registry.Fields{ProcessID: processID, Field: "large_value"},
		"process `%s` has a value in the value store, which this caller cannot read: use package work, "+
			"registry.WithLargeValues or the HTTP header Holdfast-Accept: large-values", processID)
}

// UploadExpired reports whether a write was rejected because its value has to be stored again.
func UploadExpired(err error) bool {
	return registry.CodeOf(err) == registry.CodeNotFound && registry.AsError(err).Fields.Field == registry.FieldReceipt
}

// RenewalTimedOut reports whether a lease was not renewed because its process or its attempt has timed out.
func RenewalTimedOut(err error) bool {
	failed, ok := errors.AsType[*registry.Error](err)
	return ok && failed.Code == registry.CodeLeaseExpired && failed.Fields.Field == "policy"
}

// FieldProxy marks a TooLarge that comes from an HTTP proxy, and not from a node.
const FieldProxy = "proxy"

// RejectedByProxy reports whether a proxy has rejected a request for its size.
func RejectedByProxy(err error) bool {
	failed, ok := errors.AsType[*registry.Error](err)
	return ok && failed.Code == registry.CodeTooLarge && failed.Fields.Field == FieldProxy
}

// CheckJSONUpTo is like [registry.CheckJSON] with another limit, for a value that may go to the value store.
func CheckJSONUpTo(field string, value registry.JSON, limit int64) error {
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
