package rules

import "strings"

// Members cleans up the items of a user-typed comma-separated list. It trims whitespace and drops
// empty items, such as the one after a trailing comma.
func Members(split []string) []string {
	members := make([]string, 0, len(split))
	for _, member := range split {
		if member = strings.TrimSpace(member); member != "" {
			members = append(members, member)
		}
	}
	return members
}
