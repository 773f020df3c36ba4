// Package junit writes check results as JUnit XML, which CI servers display as test cases. The
// format has no standard; the files conform to junit-10.xsd of the Jenkins xUnit plugin.
package junit

import (
	"cmp"
	"encoding/xml"
	"os"
	"strconv"
	"time"
)

// Case is one check. It has passed unless Error, Failure or Skipped is set.
type Case struct {
	Name  string `xml:"name,attr"`
	Class string `xml:"classname,attr"`
	// Error says why the check could not be carried out.
	Error   *Message `xml:"error"`
	Failure *Message `xml:"failure"`
	// Skipped says why the check has no verdict.
	Skipped *Message `xml:"skipped"`
	Output  string   `xml:"system-out,omitempty"`
}

// Message is a one-line summary with its full text.
type Message struct {
	Summary string `xml:"message,attr"`
	Text    string `xml:",chardata"`
}

// Incomplete returns the case that stands for a run without a verdict.
func Incomplete(why error) Case {
	return Case{Name: "run", Error: &Message{Summary: "the run could not be completed or checked", Text: why.Error()}}
}

type suite struct {
	XMLName   xml.Name    `xml:"testsuite"`
	Name      string      `xml:"name,attr"`
	Tests     int         `xml:"tests,attr"`
	Errors    int         `xml:"errors,attr"`
	Failures  int         `xml:"failures,attr"`
	Skipped   int         `xml:"skipped,attr"`
	Seconds   string      `xml:"time,attr"`
	Timestamp string      `xml:"timestamp,attr"`
	Cases     []timedCase `xml:"testcase"`
}

// timedCase adds the duration that stricter readers require. It is 0, because all checks look at
// the same run.
type timedCase struct {
	Case
	Seconds int `xml:"time,attr"`
}

// WriteFile writes the cases as one suite that has just finished. A case without a class gets the
// name of the suite.
func WriteFile(path, name string, seconds float64, cases []Case) error {
	began := time.Now().Add(-time.Duration(seconds * float64(time.Second)))
	// The schemas allow no exponent in a duration, and some allow no zone in a timestamp.
	s := suite{Name: name, Tests: len(cases), Seconds: strconv.FormatFloat(seconds, 'f', 3, 64), Timestamp: began.UTC().Format("2006-01-02T15:04:05")}
	for _, c := range cases {
		c.Class = cmp.Or(c.Class, name)
		switch {
		case c.Error != nil:
			s.Errors++
		case c.Failure != nil:
			s.Failures++
		case c.Skipped != nil:
			s.Skipped++
		}
		s.Cases = append(s.Cases, timedCase{Case: c})
	}
	text, err := xml.MarshalIndent(s, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, []byte(xml.Header+string(text)+"\n"), 0o644)
}
