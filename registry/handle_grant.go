package registry

// ProcessHandleDescriptor describes how a process is presented to a session.
type ProcessHandleDescriptor struct {
	Kind  *string `codec:"1,omitempty" form:"kind"`
	Label *string `codec:"2,omitempty" form:"label"`
}

// ProcessHandleGrant is a handle grant: it gives a session scope access to a process.
type ProcessHandleGrant struct {
	SessionID  string                  `codec:"1,omitempty" form:"session_id"`
	ProcessID  string                  `codec:"2,omitempty" form:"process_id"`
	Descriptor ProcessHandleDescriptor `codec:"3" form:"descriptor"`
}

// ProcessHandleGrantEntry is a handle grant with the current record of its process. It is encoded
// in JSON as the pair [grant, record].
type ProcessHandleGrantEntry struct {
	Grant  ProcessHandleGrant
	Record ProcessRecord
}

// ProcessSessionDeleteReport is the result of [Handles.DeleteSessionProcessState]. Both lists are
// sorted and contain only running processes.
type ProcessSessionDeleteReport struct {
	SessionID           string   `codec:"1,omitempty" form:"session_id"`
	RevokedHandleCount  uint64   `codec:"2,omitempty" form:"revoked_handle_count"`
	DeletedWakeCount    uint64   `codec:"3,omitempty" form:"deleted_wake_count"`
	OrphanedProcessIDs  []string `codec:"4" form:"orphaned_process_ids"`
	PreservedProcessIDs []string `codec:"5" form:"preserved_process_ids"`
}
