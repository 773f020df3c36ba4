package fsm

// ZoneRules are the rules of a time zone by which a schedule's times are computed. They are stored
// so that every leader computes the same times, whichever time zone database it has.
type ZoneRules struct {
	Name string `codec:"1,omitempty"`
	// Version is that of the database, such as "2026f".
	Version string `codec:"2,omitempty"`
	// TZif has the zone's UTC offsets for about a decade, in the format of RFC 8536.
	TZif []byte `codec:"3,omitempty"`
}
