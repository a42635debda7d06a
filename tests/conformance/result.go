// What came of a test, and the folder in which the results of several runs of one binary add up.

package main

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

const (
	maxReason = 300
	// Of a digest in the name of a file.
	nameDigits = 12
)

var (
	// The suite ends well, too, when the test has skipped itself.
	onePassed = regexp.MustCompile(`(?m)^SUCCESS! -- 1 Passed \| 0 Failed`)
	// In the summary that follows the test's steps.
	complaint = regexp.MustCompile(`(?ms)^[•S\[][^\n]*\[(?:FAILED|PANICKED|SKIPPED|TIMEDOUT)\].*?^  \[(FAILED|PANICKED|SKIPPED|TIMEDOUT)\] (.*?)^  In \[`)
	lastStep  = regexp.MustCompile(`At \[By Step\] (.*) \(Step Runtime`)
	skippedAt = regexp.MustCompile(`\[SKIPPED\] in \[\w+\] - \S*?(test/e2e/\S+)`)
)

type result struct {
	Passed bool
	Reason string `json:",omitempty"`
	// The quorate that was tested: the beginning of its SHA-256, and -label.
	Binary string
}

// judge reads the output of a suite that ran one test. Pure.
func judge(output string, ending error, limit time.Duration) result {
	if ending == nil && onePassed.MatchString(output) {
		return result{Passed: true}
	}
	var reason string
	switch found := complaint.FindStringSubmatch(output); {
	case found == nil && skippedAt.MatchString(output):
		reason = "skipped itself at " + skippedAt.FindStringSubmatch(output)[1]
	case found == nil:
		reason = fmt.Sprint("the suite ended without a verdict: ", cmp.Or(ending, errors.New("it did not run this one test")))
	case found[1] == "TIMEDOUT":
		reason = fmt.Sprint("not done within ", limit)
		if step := lastStep.FindStringSubmatch(output); step != nil {
			reason += ": " + step[1]
		}
	case found[1] == "SKIPPED":
		reason = "skipped itself: " + found[2]
	default:
		reason = found[2]
	}
	return result{Reason: fmt.Sprintf("%.*s", maxReason, strings.Join(strings.Fields(reason), " "))}
}

func digest(content []byte) string {
	return fmt.Sprintf("%x", sha256.Sum256(content))
}

// A folder with the last result and log of each test.
type results string

func nameBinary(built string) (string, error) {
	binary, err := os.ReadFile(cmp.Or(os.Getenv("QUORATE_BIN"), filepath.Join(built, "quorate")))
	return digest(binary)[:nameDigits], err
}

func openResults(folder, binary string) (results, error) {
	folder = cmp.Or(folder, inSuite("results/"+binary))
	return results(folder), os.MkdirAll(folder, 0o755)
}

func (r results) path(test test, ending string) string {
	return filepath.Join(string(r), digest([]byte(test.Name))[:nameDigits]+ending)
}

func (r results) write(test test, outcome result) error {
	text, err := json.Marshal(outcome)
	if err != nil {
		return err
	}
	return os.WriteFile(r.path(test, ".json"), text, 0o644)
}

func (r results) forget(test test) error {
	return os.RemoveAll(r.path(test, ".json"))
}

// read gives the results that there are, by name.
func (r results) read(tests []test) (map[string]result, error) {
	known := map[string]result{}
	for _, test := range tests {
		if test.Missing != "" {
			continue
		}
		var outcome result
		text, err := os.ReadFile(r.path(test, ".json"))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := cmp.Or(err, json.Unmarshal(text, &outcome)); err != nil {
			return nil, fmt.Errorf("%s: %w", r.path(test, ".json"), err)
		}
		known[test.Name] = outcome
	}
	return known, nil
}
