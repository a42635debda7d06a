// The text of docs/conformance.md and docs/e2e.md. Pure.

package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

const secondAttempts = "A test that failed can be run again; [verification](verification.md#failures-and-second-attempts) lists those that were.\n"

const conformancePreface = "Written by `make conformance`: the tests that the e2e suite of Kubernetes 1.37 lists as its conformance tests, unmodified, on two\n" +
	"nodes with real containers and, unless noted beside the binary, three members. Each counts with its last result.\n" +
	secondAttempts +
	"[How it is run](../tests/conformance/README.md), and in what that differs from a certification.\n"

const e2ePreface = "Written by `make e2e`: tests of the e2e suite of Kubernetes 1.37 that are not [conformance tests](conformance.md), unmodified, on three\n" +
	"nodes (six for autoscalers) with real containers and, unless noted beside the binary, three members. Each counts with its last result.\n" +
	secondAttempts +
	"[How it is run](../tests/conformance/README.md), and how to add an area. The list has the suites `PersistentVolumes-local` and\n" +
	"`PersistentVolumes-expansion` for local volumes, but not the generic storage suites (`In-tree Volumes [Driver: local]`).\n" +
	"Of the six `sig-` areas below it has every test that needs no cloud, no SSH and no feature gate that upstream turns off.\n"

// Of an area; more tests that were left out are only counted.
const maxUnfocused = 20

// More tests with one reason in not-run.tsv share a row.
const maxNamed = 10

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

func (sum tally) summary() string {
	total := sum.passed + sum.failed + sum.notRun
	switch {
	case sum.passed == total:
		return fmt.Sprintf("**All %d tests passed on their last attempt.**", total)
	case sum.notRun == total:
		return fmt.Sprintf("**None of the %d tests ran.**", total)
	case sum.failed == 0:
		return fmt.Sprintf("**No test failed on its last attempt.** Of the %d tests, %d passed and %d did not run.", total, sum.passed, sum.notRun)
	default:
		return fmt.Sprintf("**%d of the %d tests failed**, %d passed and %d did not run.", sum.failed, total, sum.passed, sum.notRun)
	}
}

func report(list list, all []test, known map[string]result) string {
	byArea := map[string][]test{}
	for _, test := range all {
		byArea[test.Area] = append(byArea[test.Area], test)
	}
	table, sections := "| "+list.heading+" | passed | failed | not run |\n|---|--:|--:|--:|\n", ""
	for _, area := range slices.Sorted(maps.Keys(byArea)) {
		sum := count(byArea[area], known)
		table += fmt.Sprintf("| %s | %d | %d | %d |\n", area, sum.passed, sum.failed, sum.notRun)
		if rows := shortfalls(byArea[area], known); rows != "" {
			sections += fmt.Sprintf("\n## %s\n| test | why it has not passed |\n|---|---|\n%s", area, rows)
		}
	}
	return fmt.Sprintf("# %s\n\n%s\n\n%s\n%s\n%s%s", list.title, count(all, known).summary(), list.preface, table, binaries(known), sections)
}

// binaries shows when the results are not all of one build.
func binaries(known map[string]result) string {
	tested := map[string]int{}
	for _, outcome := range known {
		tested[outcome.Binary]++
	}
	table := "| `quorate` binary (SHA-256) | results |\n|---|--:|\n"
	for _, binary := range slices.Sorted(maps.Keys(tested)) {
		table += fmt.Sprintf("| %s | %d |\n", binary, tested[binary])
	}
	return table
}

func shortfalls(tests []test, known map[string]result) string {
	cell := strings.NewReplacer("|", "\\|", "`", "'").Replace
	failed, missing, unfocused := "", "", []string{}
	byReason := map[string][]string{}
	for _, test := range tests {
		name := cell(strings.NewReplacer("["+test.sig()+"] ", "", " "+conformanceTag, "").Replace(test.Name))
		switch outcome, ran := known[test.Name]; {
		case outcome.Passed:
		case ran:
			failed += fmt.Sprintf("| %s | **failed**: `%s` |\n", name, cell(outcome.Reason))
		case test.Missing != "":
			byReason[test.Missing] = append(byReason[test.Missing], name)
		default:
			unfocused = append(unfocused, name)
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		names := byReason[reason]
		if len(names) > maxNamed {
			names = []string{fmt.Sprintf("%d tests, such as: %s", len(names), names[0])}
		}
		for _, name := range names {
			missing += fmt.Sprintf("| %s | %s |\n", name, reason)
		}
	}
	if len(unfocused) > maxUnfocused {
		unfocused = []string{fmt.Sprint(len(unfocused), " tests")}
	}
	for _, name := range unfocused {
		missing += fmt.Sprintf("| %s | not run |\n", name)
	}
	return failed + missing
}
