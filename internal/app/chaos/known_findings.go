package chaos

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Acceptance is one line of the --accept file, which lists known findings.
type Acceptance struct {
	line  int
	check Check
	// subject matches the ID or kind of a job, or the name of a worker.
	subject *regexp.Regexp
}

var comment = regexp.MustCompile(`(^|\s)#.*`)

// ParseAcceptances parses lines of the form "CHECK [SUBJECT] [# reason]". In a subject, * is a
// wildcard. Errors include the line number.
func ParseAcceptances(file []byte) ([]Acceptance, error) {
	text, err := plainText(file)
	if err != nil {
		return nil, err
	}
	var all []Acceptance
	for i, line := range strings.Split(string(text), "\n") {
		words := strings.Fields(comment.ReplaceAllString(line, ""))
		if len(words) == 0 {
			continue
		}
		// Users copy the check name from the output, where it is in brackets.
		check, subject := Check(strings.ToLower(strings.Trim(words[0], "[]"))), "*"
		if !slices.Contains(faultChecks, check) {
			return nil, fmt.Errorf("line %d: %q is not a check that can fail; use one of %v", i+1, words[0], faultChecks)
		}
		if len(words) > 1 {
			subject = strings.Trim(strings.TrimPrefix(strings.Join(words[1:], " "), `handler "`), `"`)
		}
		pattern, err := regexp.Compile("^" + strings.ReplaceAll(regexp.QuoteMeta(subject), `\*`, ".*") + "$")
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		all = append(all, Acceptance{i + 1, check, pattern})
	}
	return all, nil
}

// accept downgrades known findings to [LevelAccepted], and adds a note for each unused line.
func accept(findings []Finding, known []Acceptance) []Finding {
	for _, k := range known {
		used := false
		for i := range findings {
			f := &findings[i]
			if f.Level != LevelNote && f.Check == k.check && (k.subject.MatchString(f.Subject) || k.subject.MatchString(f.Kind)) {
				f.Level, used = LevelAccepted, true
			}
		}
		if !used {
			findings = append(findings, Finding{Level: LevelNote, Check: k.check, Subject: "--accept", Text: fmt.Sprintf("line %d matches no finding of this run", k.line)})
		}
	}
	return findings
}
