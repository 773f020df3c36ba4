package readindex

import "testing"

func TestQuorum_HighestValueOfMajority(t *testing.T) {
	for _, test := range []struct {
		confirmed []uint64
		want      uint64
	}{
		{nil, 0},
		{[]uint64{7}, 7},
		{[]uint64{7, 5}, 5},
		{[]uint64{9, 4, 0}, 4},
		{[]uint64{9, 4, 3, 0}, 3},
		{[]uint64{9, 8, 7, 0, 0}, 7},
	} {
		if got := quorumValue(append([]uint64(nil), test.confirmed...)); got != test.want {
			t.Errorf("quorum of %v is %d, want %d", test.confirmed, got, test.want)
		}
	}
}
