package rules

import (
	"cmp"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/registry"
)

// These functions check arguments without looking at the state. Every call
// begins with them (spec A2, A12). They return InvalidArgument for a broken rule
// and TooLarge for too many or too long values (spec A16).

func invalid(field, format string, args ...any) *registry.Error {
	return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: field}, format, args...)
}

func tooLarge(field, unit string, limit, value int) *registry.Error {
	l, v := uint64(limit), uint64(value)
	return registry.Errorf(registry.CodeTooLarge, registry.Fields{Field: field, Limit: &l, Value: &v}, "%s is %d %s, over the limit of %d", field, value, unit, limit)
}

// overLimit is for numbers that are not sizes.
func overLimit(field string, limit, value uint64) *registry.Error {
	refusal := invalid(field, "%s is %d, over the limit of %d", field, value, limit)
	refusal.Fields.Limit, refusal.Fields.Value = &limit, &value
	return refusal
}

// The names of arguments that are process ids.
const (
	fieldProcessID      = "process_id"
	fieldRegistrationID = "id"
)

// ValidateID checks an id: 1 to MaxIDBytes bytes of UTF-8 without control
// characters. A process id (field "process_id" or "id") must not be blank. Spec
// 5.2, A16.
func ValidateID(field, id string) error {
	if field == fieldProcessID || field == fieldRegistrationID {
		return validateProcessID(field, id)
	}
	return validateName(field, id, registry.MaxIDBytes)
}

func validateProcessID(field, id string) error {
	if strings.TrimSpace(id) == "" {
		return invalid(field, "process id must be a non-empty string")
	}
	return validateName(field, id, registry.MaxIDBytes)
}

// ValidateTransferIDs checks the process ids of a transfer. Spec 5.6, A16.
func ValidateTransferIDs(ids []string) error {
	if len(ids) > registry.MaxTransferIDs {
		return tooLarge("process_ids", "ids", registry.MaxTransferIDs, len(ids))
	}
	for i, id := range ids {
		if err := validateProcessID(fmt.Sprintf("process_ids[%d]", i), id); err != nil {
			return err
		}
	}
	return nil
}

func validateName(field, name string, limit int) error {
	if name == "" {
		return invalid(field, "%s must not be empty", field)
	}
	if err := validateText(field, name, limit); err != nil {
		return err
	}
	if strings.ContainsFunc(name, unicode.IsControl) {
		return invalid(field, "%s must not contain control characters", field)
	}
	return nil
}

// ValidateString checks a string of at most MaxStringBytes bytes. Spec A16.
func ValidateString(field, s string) error { return validateText(field, s, registry.MaxStringBytes) }

func validateText(field, s string, limit int) error {
	if len(s) > limit {
		return tooLarge(field, "bytes", limit, len(s))
	}
	return ValidateUTF8(field, s)
}

// ValidateUTF8 checks a text that may have any length.
func ValidateUTF8(field, s string) error {
	if !utf8.ValidString(s) {
		return invalid(field, "%s is not valid UTF-8", field)
	}
	return nil
}

func validateOptional(field string, s *string) error {
	if s == nil {
		return nil
	}
	return ValidateString(field, *s)
}

type text struct{ field, value string }

func validateStrings(texts ...text) error {
	for _, t := range texts {
		if err := ValidateString(t.field, t.value); err != nil {
			return err
		}
	}
	return nil
}

// ValidateScope checks a session scope; the frame may be empty.
func ValidateScope(field string, s registry.SessionScope) error {
	if err := ValidateID(field+".session_id", s.SessionID); err != nil {
		return err
	}
	if s.AgentFrameID == "" {
		return nil
	}
	return ValidateID(field+".agent_frame_id", s.AgentFrameID)
}

func ValidateDescriptor(d registry.ProcessHandleDescriptor) error {
	return cmp.Or(validateOptional("descriptor.kind", d.Kind), validateOptional("descriptor.label", d.Label))
}

// ValidateOwner checks the identity of an owner. A local process must name its host and boot.
// Otherwise two owners without them would appear to be on the same host, and one could declare the
// other dead. Spec 3.17, A5.
func ValidateOwner(field string, o registry.LeaseOwnerIdentity) error {
	if err := cmp.Or(ValidateID(field+".owner_id", o.OwnerID), ValidateID(field+".incarnation_id", o.IncarnationID)); err != nil {
		return err
	}
	return ValidateLiveness(field+".liveness", o.Liveness)
}

// ValidateLiveness checks the liveness in the field at.
func ValidateLiveness(at string, live registry.LeaseOwnerLiveness) error {
	switch live.Kind {
	case 0, registry.LivenessOpaque:
		return nil
	case registry.LivenessLocalProcess:
	default:
		return invalid(at+".kind", "%s.kind %q is not known", at, live.Kind)
	}
	if live.HostID == "" || live.BootID == "" {
		return invalid(at, "%s of a local process must name host_id and boot_id", at)
	}
	return validateStrings(text{at + ".host_id", live.HostID}, text{at + ".boot_id", live.BootID}, text{at + ".process_start", live.ProcessStart})
}

// ValidateObserved only checks texts. If anything else is wrong, the observed
// lease does not match the live one. Spec 5.27.
func ValidateObserved(l registry.ProcessLease) error {
	return validateStrings(text{"observed.process_id", l.ProcessID}, text{"observed.owner.owner_id", l.Owner.OwnerID},
		text{"observed.owner.incarnation_id", l.Owner.IncarnationID}, text{"observed.owner.liveness.host_id", l.Owner.Liveness.HostID},
		text{"observed.owner.liveness.boot_id", l.Owner.Liveness.BootID}, text{"observed.owner.liveness.process_start", l.Owner.Liveness.ProcessStart},
		text{"observed.lease_token", l.LeaseToken})
}

// ValidateVerdict checks a verdict; 0 means unknown. Spec A5.
func ValidateVerdict(v registry.HolderVerdict) error {
	if v != 0 && !v.Known() {
		return invalid("verdict", "verdict %q is not known", v)
	}
	return nil
}

// ValidateTTL checks the ttl of a lease. 0 is allowed: the lease has expired
// when it is granted. Spec A16.
func ValidateTTL(ttlMs uint64) error {
	if ttlMs > registry.MaxLeaseTTLMs {
		return overLimit("ttl_ms", registry.MaxLeaseTTLMs, ttlMs)
	}
	return nil
}

// ValidateFence checks the form of a fence, not whether it is current. Spec A2.
func ValidateFence(f *registry.Fence) error {
	if f == nil {
		return nil
	}
	return ValidateString("fence.lease_token", f.LeaseToken)
}

// ValidatePage checks a page request, but not the content of its token. Spec
// A15.
func ValidatePage(p registry.PageRequest) error {
	if p.Size < 0 {
		return invalid("page.size", "page.size must not be negative")
	}
	if p.Size > registry.MaxPageSize {
		return overLimit("page.size", registry.MaxPageSize, uint64(p.Size))
	}
	return ValidateString("page.token", p.Token)
}

// ValidateAppendRequest checks an append without its process, and returns its
// payload. Whether a replay key is required depends on the event type, so a missing
// or empty one is accepted here. Spec 5.12.
func ValidateAppendRequest(r registry.ProcessEventAppendRequest) (Payload, error) {
	if err := ValidateString("event_type", r.EventType); err != nil {
		return Payload{}, err
	}
	payload, err := CheckPayload("payload", r.EventType, r.Payload)
	if err == nil && r.Replay != nil && r.Replay.Key != "" {
		err = validateName("replay.key", r.Replay.Key, registry.MaxReplayKeyBytes)
	}
	if err == nil && r.WakeTargetScope != nil {
		err = ValidateScope("wake_target_scope", *r.WakeTargetScope)
	}
	if err == nil && r.Large != nil && r.EventType != EventStep {
		err = invalid("large", "only an event of type %s can have a large value", EventStep)
	}
	if err == nil {
		err = ValidateLargeValue("large", r.Large, r.Payload)
	}
	return payload, err
}

func ValidateStarted(s registry.ProcessStarted) error { return ValidateOwner("owner", s.Owner) }

func ValidateAbandonRequest(r registry.AbandonRequest) error {
	return cmp.Or(ValidateString("requested_by", r.RequestedBy), validateOptional("reason", r.Reason))
}

func ValidateExternalRef(r registry.ProcessExternalRef) error {
	return cmp.Or(
		validateStrings(text{"external_ref.backend", r.Backend}, text{"external_ref.id", r.ID}),
		checkOptional("external_ref.metadata", r.Metadata),
	)
}

func checkOptional(field string, raw registry.JSON) error {
	if len(raw) == 0 {
		return nil
	}
	return registry.CheckJSON(field, raw)
}

func ValidateWait(w registry.WaitState) error {
	if w.Kind != registry.WaitSignal {
		return invalid("wait.kind", "wait kind %q is not known", w.Kind)
	}
	return validateStrings(text{"wait.name", w.Name}, text{"wait.event_type", w.EventType}, text{"wait.key", w.Key})
}

// ValidateOutput checks the parts of an output. Spec 3.15, 5.17.
func ValidateOutput(o registry.ProcessAwaitOutput) error {
	if err := validateOutputParts(o); err != nil || jsontext.Absent(o.Control) {
		return err
	}
	if err := registry.CheckJSON("output.control", o.Control); err != nil {
		return err
	}
	if _, err := normalControl(o.Control); err != nil {
		return invalid("output.control", "output.control is not a tool control: %v", err)
	}
	return nil
}

func validateOutputParts(o registry.ProcessAwaitOutput) error {
	switch o.Kind {
	case registry.OutputSuccess:
		return registry.CheckJSON("output.value", o.Value)
	case registry.OutputFailure:
		if !o.Class.Known() {
			return invalid("output.class", "failure class %q is not known", o.Class)
		}
		return cmp.Or(validateStrings(text{"output.code", o.Code}, text{"output.message", o.Message}), checkOptional("output.raw", o.Raw))
	case registry.OutputCancelled:
		return cmp.Or(ValidateString("output.message", o.Message), checkOptional("output.raw", o.Raw))
	case registry.OutputAbandoned:
		return validateEvidence(o.Evidence)
	default:
		return invalid("output.type", "output type %q is not known", o.Kind)
	}
}

func validateEvidence(v *registry.AbandonEvidence) error {
	if v == nil {
		return invalid("output.evidence", "output.evidence is missing")
	}
	if !v.Writer.Known() {
		return invalid("output.evidence.writer", "abandon writer %q is not known", v.Writer)
	}
	if v.Owner == nil {
		return nil
	}
	return ValidateOwner("output.evidence.owner", *v.Owner)
}

// ValidateEventWatch checks a watch.
func ValidateEventWatch(w registry.EventWatch) error {
	return cmp.Or(ValidateID("process_id", w.ProcessID), ValidateString("event_type", w.EventType))
}

// CutText truncates a text to at most limit bytes, at a character boundary.
func CutText(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	for limit > 0 && !utf8.RuneStart(text[limit]) {
		limit--
	}
	return text[:limit]
}
