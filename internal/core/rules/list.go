package rules

import "strings"

// Members returns the members of a list that somebody typed with commas between them,
// without the blanks around them. Empty ones are left out, such as the one behind a
// comma at the end.
func Members(split []string) []string {
	members := make([]string, 0, len(split))
	for _, member := range split {
		if member = strings.TrimSpace(member); member != "" {
			members = append(members, member)
		}
	}
	return members
}
