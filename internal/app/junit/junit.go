// Package junit writes check results as JUnit XML, which CI servers display as test cases.
package junit

import (
	"encoding/xml"
	"os"
)

// Case is one check. It has passed unless Failure or Skipped is set.
type Case struct {
	Name    string   `xml:"name,attr"`
	Class   string   `xml:"classname,attr"`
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

type suite struct {
	XMLName  xml.Name `xml:"testsuite"`
	Name     string   `xml:"name,attr"`
	Tests    int      `xml:"tests,attr"`
	Failures int      `xml:"failures,attr"`
	Skipped  int      `xml:"skipped,attr"`
	Seconds  float64  `xml:"time,attr"`
	Cases    []Case   `xml:"testcase"`
}

// WriteFile writes the cases as one suite. A case without a class gets the name of the suite.
func WriteFile(path, name string, seconds float64, cases []Case) error {
	s := suite{Name: name, Tests: len(cases), Seconds: seconds}
	for _, c := range cases {
		if c.Class == "" {
			c.Class = name
		}
		if c.Failure != nil {
			s.Failures++
		} else if c.Skipped != nil {
			s.Skipped++
		}
		s.Cases = append(s.Cases, c)
	}
	text, err := xml.MarshalIndent(s, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, []byte(xml.Header+string(text)+"\n"), 0o644)
}
