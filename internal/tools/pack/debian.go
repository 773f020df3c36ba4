package main

import (
	"fmt"
	"strings"
	"time"
)

// maintainer has the form that Debian requires, with an email address.
const maintainer = "Holdfast maintainers <holdfast-registry@users.noreply.github.com>"

// debianChangelog returns the changelog that Debian requires of a package, with one entry.
func debianChangelog(b *build) file {
	// As in the version that nfpm derives, "~" makes a prerelease sort before its release.
	version := strings.Replace(strings.TrimPrefix(b.version, "v"), "-", "~", 1)
	return file{"changelog.Debian.gz", gzipped(fmt.Appendf(nil, `holdfast (%s-1) stable; urgency=medium

  * The changes are listed in
    https://github.com/holdfast-registry/holdfast/blob/main/CHANGELOG.md

 -- %s  %s
`, version, maintainer, b.time.Format(time.RFC1123Z)))}
}
