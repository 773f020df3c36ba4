package main

import (
	"strings"
	"testing"
)

// The ratio of the medians would be 1.
func TestRatiosAreComputedWithinRounds(t *testing.T) {
	figures := newTable("Speed")
	for _, round := range [][2]float64{{10, 5}, {20, 30}, {40, 20}} {
		figures.add("both", holdfastLabel, round[0])
		figures.add("both", "Peer", round[1])
	}
	figures.add("one", holdfastLabel, 7)
	var out strings.Builder
	figures.print(&out, []string{holdfastLabel, "Peer", "Absent"})
	const want = `
### Speed

| | Holdfast | Peer | Holdfast / Peer |
|---|---:|---:|---:|
| both | 20 (10 to 40) | 20 (5 to 30) | 2 (0.667 to 2) |
| one | 7 (7 to 7) | | |
`
	if out.String() != want {
		t.Errorf("got %s\nwant %s", out.String(), want)
	}
}

func TestTable_ComparesTheEmbeddedNodeWithOneCopy(t *testing.T) {
	systems := []string{holdfastLabel, embeddedLabel, "Peer", "Peer" + replicatedSuffix}
	figures := newTable("Speed")
	for i, system := range systems {
		figures.add("row", system, float64(int(8)>>i))
	}
	var out strings.Builder
	figures.print(&out, systems)
	for _, want := range []string{
		"| Peer, 2 standbys | Holdfast / Peer | Holdfast / Peer, 2 standbys | Holdfast, embedded / Peer |\n",
		"| 4 (4 to 4) | 8 (8 to 8) | 2 (2 to 2) |\n",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the table lacks %q:\n%s", want, out.String())
		}
	}
}
