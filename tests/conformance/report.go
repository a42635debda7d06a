// The text of docs/conformance.md. Pure.

package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

const preface = "# Conformance\n\n" +
	"Written by `make conformance`: the tests that the e2e suite of Kubernetes 1.37 lists as its conformance tests, unmodified, on three\n" +
	"members and two nodes with real containers. Each counts with its last result on one binary.\n" +
	"[How it is run](../tests/conformance/README.md), and in what that differs from a certification.\n"

type tally struct{ passed, failed, notRun int }

func count(tests []test, known map[string]result) (sum tally) {
	for _, test := range tests {
		switch outcome, ran := known[test.Name]; {
		case outcome.Passed:
			sum.passed++
		case ran:
			sum.failed++
		default:
			sum.notRun++
		}
	}
	return sum
}

func report(all []test, known map[string]result) string {
	bySig := map[string][]test{}
	for _, test := range all {
		bySig[test.sig()] = append(bySig[test.sig()], test)
	}
	table, sections := "| SIG | passed | failed | not run |\n|---|--:|--:|--:|\n", ""
	for _, sig := range slices.Sorted(maps.Keys(bySig)) {
		sum := count(bySig[sig], known)
		table += fmt.Sprintf("| %s | %d | %d | %d |\n", sig, sum.passed, sum.failed, sum.notRun)
		if lines := shortfalls(bySig[sig], known); lines != "" {
			sections += fmt.Sprintf("\n## %s\n%s", sig, lines)
		}
	}
	return fmt.Sprintf("passed %d of %d\n\n%s\n%s%s", count(all, known).passed, len(all), preface, table, sections)
}

func shortfalls(tests []test, known map[string]result) string {
	failed, missing, unfocused := "", "", 0
	for _, test := range tests {
		name := strings.NewReplacer("["+test.sig()+"] ", "", " [Conformance]", "").Replace(test.Name)
		switch outcome, ran := known[test.Name]; {
		case outcome.Passed:
		case ran:
			failed += fmt.Sprintf("- **failed**: %s: `%s`\n", name, strings.ReplaceAll(outcome.Reason, "`", "'"))
		case test.Missing != "":
			missing += fmt.Sprintf("- not run, for want of %s: %s\n", test.Missing, name)
		default:
			unfocused++
		}
	}
	if unfocused > 0 {
		missing += fmt.Sprintf("- not run, outside the focus: %d\n", unfocused)
	}
	return failed + missing
}
