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
	"strings"
	"time"

	"sigs.k8s.io/yaml"
)

// What a test takes of which nothing is known; only for sharing them out.
const usualTime = 20 * time.Second

//go:embed *.tsv
var tables embed.FS

type test struct {
	Name string `json:"codename"`
	// The part for want of which it is not run.
	Missing string
	// What it lets pass on any cluster.
	Waits time.Duration
	// It needs the machine to itself.
	Crowds bool
}

func (t test) sig() string {
	sig, _, _ := strings.Cut(strings.TrimPrefix(t.Name, "["), "]")
	return sig
}

func (t test) isSerial() bool {
	return t.Crowds || strings.Contains(t.Name, "[Serial]")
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

func listTests() ([]test, error) {
	listed, err := exec.Command(inSuite("e2e.test"), "--list-conformance-tests").Output()
	if err != nil {
		return nil, fmt.Errorf("the suite's list: %w", err)
	}
	var all []test
	if err := yaml.Unmarshal(listed, &all); err != nil {
		return nil, fmt.Errorf("the suite's list: %w", err)
	}
	return all, errors.Join(
		annotate(all, "not-run.tsv", func(t *test, part string) error { t.Missing = part; return nil }),
		annotate(all, "crowds.tsv", func(t *test, _ string) error { t.Crowds = true; return nil }),
		annotate(all, "waits.tsv", func(t *test, text string) (err error) { t.Waits, err = time.ParseDuration(text); return }),
	)
}

// annotate gives each row's value to the tests that its pattern matches. A row that matches none is outdated.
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
// The longest come first; the rest are mixed, since neighbours in the list are all busy or all idle.
func divide(tests []test, spare int) [][]test {
	tests = slices.SortedFunc(slices.Values(tests), func(a, b test) int {
		return cmp.Or(cmp.Compare(b.Waits, a.Waits), cmp.Compare(digest([]byte(a.Name)), digest([]byte(b.Name))))
	})
	shares, lengths := make([][]test, spare+1), make([]time.Duration, spare)
	for _, test := range tests {
		index := spare
		if test.isSerial() && !test.Crowds && spare > 0 {
			index = slices.Index(lengths, slices.Min(lengths))
			lengths[index] += test.Waits + usualTime
		}
		shares[index] = append(shares[index], test)
	}
	return slices.DeleteFunc(shares, func(share []test) bool { return len(share) == 0 })
}
