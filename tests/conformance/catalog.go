// Which tests there are, what is known of them beforehand, and which cluster gets which.

package main

import (
	"cmp"
	"embed"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"sigs.k8s.io/yaml"
)

// What a test takes of which nothing is known; only for sharing them out.
const usualTime = 20 * time.Second

const conformanceTag = "[Conformance]"

// The area in e2e.tsv that takes a test out of the list.
const leftOut = "-"

//go:embed *.tsv
var tables embed.FS

type test struct {
	Name string `json:"codename"`
	// Its row in the report: the SIG of a conformance test, or its area in e2e.tsv.
	Area string
	// Why it is not run.
	Missing string
	// What it lets pass on any cluster.
	Waits time.Duration
	// It needs the machine to itself.
	Crowds bool
	// The millicores that its pods keep busy.
	Burns int
}

// A list of tests, with its page of results.
type list struct {
	title   string
	preface string
	// Of the first column of the report.
	heading string
	nodes   int
	tests   func(conformance, others []test) []test
}

var lists = map[string]list{
	"conformance": {"Conformance", conformancePreface, "SIG", 2, func(conformance, _ []test) []test { return conformance }},
	// Some tests spread a StatefulSet over three nodes.
	"e2e": {"Upstream's tests outside conformance", e2ePreface, "area", 3, func(_, others []test) []test {
		return slices.DeleteFunc(others, func(t test) bool { return t.Area == "" || t.Area == leftOut })
	}},
}

// A line of --list-tests: the place in the source, and the name.
var listedTest = regexp.MustCompile(`(?m)^ +\S+:\d+: (.*)$`)

func (t test) sig() string {
	sig, _, _ := strings.Cut(strings.TrimPrefix(t.Name, "["), "]")
	return sig
}

func (t test) isSerial() bool {
	return t.Crowds || strings.Contains(t.Name, "[Serial]")
}

func (t test) isDualStack() bool {
	return strings.Contains(t.Name, "[Feature:IPv6DualStack]")
}

func readTable(name string, columns int) ([][]string, error) {
	text, err := tables.ReadFile(name)
	var rows [][]string
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		row := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		if len(row) != columns {
			return nil, fmt.Errorf("%s: %q has not %d columns", name, line, columns)
		}
		rows = append(rows, row)
	}
	return rows, err
}

// listTests reads the whole suite, since the tables hold rows for both lists.
func listTests(wanted list) ([]test, error) {
	described, noConformance := exec.Command(inSuite("e2e.test"), "--list-conformance-tests").Output()
	named, noNames := exec.Command(inSuite("e2e.test"), "--list-tests").Output()
	var all []test
	if err := cmp.Or(noConformance, noNames, yaml.Unmarshal(described, &all)); err != nil {
		return nil, fmt.Errorf("the suite's list: %w", err)
	}
	for index := range all {
		all[index].Area = all[index].sig()
	}
	conformance := len(all)
	all = append(all, outsideConformance(string(named))...)
	err := errors.Join(
		annotate(all[conformance:], "e2e.tsv", func(t *test, area string) error { t.Area = area; return nil }),
		annotate(all, "burns.tsv", func(t *test, text string) (err error) { t.Burns, err = strconv.Atoi(text); return }),
		annotate(all[conformance:], "not-run.tsv", func(t *test, part string) error { t.Missing = part; return nil }),
		annotate(all, "crowds.tsv", func(t *test, _ string) error { t.Crowds = true; return nil }),
		annotate(all, "waits.tsv", func(t *test, text string) (err error) { t.Waits, err = time.ParseDuration(text); return }),
	)
	return wanted.tests(all[:conformance], all[conformance:]), err
}

func outsideConformance(listed string) (tests []test) {
	for _, found := range listedTest.FindAllStringSubmatch(listed, -1) {
		if !strings.Contains(found[1], conformanceTag) {
			tests = append(tests, test{Name: found[1]})
		}
	}
	return tests
}

// focus matches this test alone. Outside conformance, one name may be the beginning of another.
func (t test) focus() string {
	if strings.Contains(t.Name, conformanceTag) {
		return regexp.QuoteMeta(t.Name)
	}
	return regexp.QuoteMeta(t.Name) + "$"
}

// annotate gives each row's value to the tests that its pattern matches; a later row overrides. A row that matches none is outdated.
func annotate(all []test, table string, set func(*test, string) error) error {
	rows, err := readTable(table, 2)
	for _, row := range rows {
		pattern, err := regexp.Compile(row[0])
		if err != nil {
			return fmt.Errorf("%s: %w", table, err)
		}
		err = errors.New("matches no test")
		for index := range all {
			if pattern.MatchString(all[index].Name) {
				err = set(&all[index], row[1])
			}
		}
		if err != nil {
			return fmt.Errorf("%s: %q: %w", table, row[0], err)
		}
	}
	return err
}

// divide makes one share of the tests that can run side by side or must follow those, and up to `spare` of about equal length of the others.
// Those that burn CPU get a share of their own, and so do those that need a dual-stack cluster, the CSI mock driver or CDI.
// The longest come first; the rest are mixed, since neighbours in the list are all busy or all idle.
func divide(tests []test, spare int) [][]test {
	tests = slices.SortedFunc(slices.Values(tests), func(a, b test) int {
		return cmp.Or(cmp.Compare(b.Waits, a.Waits), cmp.Compare(digest([]byte(a.Name)), digest([]byte(b.Name))))
	})
	shares, lengths := make([][]test, spare+5), make([]time.Duration, spare)
	for _, test := range tests {
		index := spare
		if test.Burns > 0 {
			index = spare + 4
		} else if test.isDualStack() {
			index = spare + 3
		} else if test.isCSIMock() {
			index = spare + 2
		} else if test.isDRA() {
			index = spare + 1
		} else if test.isSerial() && !test.Crowds && spare > 0 {
			index = slices.Index(lengths, slices.Min(lengths))
			lengths[index] += test.Waits + usualTime
		}
		shares[index] = append(shares[index], test)
	}
	return slices.DeleteFunc(shares, func(share []test) bool { return len(share) == 0 })
}
