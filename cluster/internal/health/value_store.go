package health

import "github.com/holdfast-registry/holdfast/registry"

// valueStore reports one failure for each member, since its others usually have the same cause.
func (c *Checker) valueStore() {
	const restoreAccess = "check the store, and this node's --value-store and credentials; "
	for _, m := range c.Status.Members {
		report := func(text, effect string) {
			c.add(registry.SeverityWarning, "value_store", m.ID, text, restoreAccess+effect)
		}
		switch store := m.ValueStore; {
		case store == nil:
		case store.ReadError != "":
			report("cannot read from the value store: "+store.ReadError, "jobs with large values are delayed meanwhile")
		case store.WriteError != "":
			report("cannot write to the value store: "+store.WriteError, "large inputs are rejected and large results are delayed meanwhile")
		case store.DeleteError != "":
			report("cannot delete expired values from the value store: "+store.DeleteError, "jobs are unaffected, but the store keeps growing")
		}
	}
}
