package main

import (
	"errors"
	"reflect"
	"regexp"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func expect(t *testing.T, got, wanted any) {
	t.Helper()
	if !reflect.DeepEqual(got, wanted) {
		t.Errorf("got\n%v\nwanted\n%v", got, wanted)
	}
}

func TestOnlyATestThatRanToItsEndHasPassed(t *testing.T) {
	const one, none = "SUCCESS! -- 1 Passed | 0 Failed\n", "SUCCESS! -- 0 Passed | 0 Failed\n"
	killed := errors.New("killed")
	expect(t, judge(one, nil, time.Minute), result{Passed: true})
	for _, row := range []struct {
		output string
		ending error
		reason string
	}{
		{one, killed, "the suite ended without a verdict: killed"},
		{none, nil, "the suite ended without a verdict: it did not run this one test"},
		{"S [SKIPPED]\n  [SKIPPED] too few nodes\n  In [It]\n" + none, nil, "skipped itself: too few nodes"},
		{"  [FAILED] in [It]\n• [FAILED]\n  [FAILED] a is\n   not b\n  In [It]\n", killed, "a is not b"},
		{"• [TIMEDOUT]\n  [TIMEDOUT] late\n  In [It]\n At [By Step] waiting (Step Runtime", killed, "not done within 1m0s: waiting"},
	} {
		expect(t, judge(row.output, row.ending, time.Minute), result{Reason: row.reason})
	}
}

func TestSerialTestsAreSharedOutByTheirLength(t *testing.T) {
	plain := test{Name: "plain"}
	serial := func(minutes time.Duration) test { return test{Name: "[Serial]", Waits: minutes * time.Minute} }
	all := []test{serial(1), plain, serial(5), serial(2)}
	expect(t, divide(all, 2), [][]test{{serial(5)}, {serial(2), serial(1)}, {plain}})
	expect(t, divide(all, 0), [][]test{{serial(5), serial(2), serial(1), plain}})
	crowd := test{Name: "crowd", Crowds: true, Waits: time.Second}
	expect(t, []bool{plain.isSerial(), crowd.isSerial()}, []bool{false, true})
	expect(t, divide([]test{plain, crowd}, 2), [][]test{{crowd, plain}})
}

func TestTestsThatBurnCPUHaveAClusterOfTheirOwn(t *testing.T) {
	plain, burning := test{Name: "plain"}, test{Name: "burning", Burns: 500}
	expect(t, divide([]test{burning, plain}, 2), [][]test{{plain}, {burning}})
}

func TestClustersTakeTurnsAndOneThatBurnsCPURunsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shares := [][]test{
			{{Name: "[Serial]", Waits: time.Second}}, {{Name: "[Serial]", Waits: 5 * time.Second}},
			{{Waits: 2 * time.Second}}, {{Waits: 4 * time.Second}}, {{Waits: time.Second}}, {{Burns: 1}},
		}
		begun, starts := time.Now(), make([]time.Duration, len(shares))
		err := inTurns(t.Context(), shares, 2, func(tests []test) error {
			starts[slices.IndexFunc(shares, func(share []test) bool { return &share[0] == &tests[0] })] = time.Since(begun)
			time.Sleep(tests[0].Waits)
			return nil
		})
		expect(t, err, nil)
		expect(t, starts, []time.Duration{0, 0, time.Second, 3 * time.Second, 7 * time.Second, 8 * time.Second})
	})
}

func TestSmallTestsPassALargeOneThatWaitsForCPU(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tests := []test{
			{Name: "long", Burns: 300, Waits: 5 * time.Second}, {Name: "too large", Burns: 2000, Waits: time.Second},
			{Name: "fits", Burns: 700, Waits: time.Second}, {Name: "follows", Burns: 100, Waits: time.Second},
			{Name: "[Serial]", Burns: 1},
		}
		begun, starts := time.Now(), make([]time.Duration, len(tests))
		err := withinMillicores(t.Context(), tests, 1000, func(one test) error {
			starts[slices.Index(tests, one)] = time.Since(begun)
			time.Sleep(one.Waits)
			return nil
		})
		expect(t, err, nil)
		expect(t, starts, []time.Duration{0, 5 * time.Second, 0, time.Second, 6 * time.Second})
	})
}

func TestATestOutsideConformanceIsFocusedByItsWholeName(t *testing.T) {
	listed := "The names:\n    a.go:1: [a] scales: up\n    a.go:2: [a] scales: up and down\n    b.go:3: [b] old [Conformance]\n\n"
	tests := outsideConformance(listed)
	expect(t, tests, []test{{Name: "[a] scales: up"}, {Name: "[a] scales: up and down"}})
	focus := regexp.MustCompile(tests[0].focus())
	expect(t, []bool{focus.MatchString(tests[0].Name), focus.MatchString(tests[1].Name)}, []bool{true, false})
}

func TestTheSummarySaysThatNoTestFailed(t *testing.T) {
	expect(t, tally{passed: 3}.summary(), "**All 3 tests passed on their last attempt.**")
	expect(t, tally{passed: 3, notRun: 2}.summary(), "**No test failed on its last attempt.** Of the 5 tests, 3 passed and 2 did not run.")
	expect(t, tally{notRun: 2}.summary(), "**None of the 2 tests ran.**")
}

func TestTheReportAccountsForEveryTest(t *testing.T) {
	all := []test{
		{Name: "[a] good", Area: "a"}, {Name: "[b] bad", Area: "b"},
		{Name: "[b] early", Area: "b", Missing: "needs a part"}, {Name: "[b] other", Area: "b"},
	}
	known := map[string]result{"[a] good": {Passed: true, Binary: "01"}, "[b] bad": {Reason: "x | y", Binary: "02"}}
	expect(t, report(list{title: "Title", preface: "preface\n", heading: "SIG"}, all, known),
		"# Title\n\n**1 of the 4 tests failed**, 1 passed and 2 did not run.\n\npreface\n"+
			"\n| SIG | passed | failed | not run |\n|---|--:|--:|--:|\n| a | 1 | 0 | 0 |\n| b | 0 | 1 | 2 |\n"+
			"\n| `quorate` binary (SHA-256) | results |\n|---|--:|\n| 01 | 1 |\n| 02 | 1 |\n"+
			"\n## b\n| test | why it has not passed |\n|---|---|\n"+
			"| bad | **failed**: `x \\| y` |\n| early | needs a part |\n| other | not run |\n")
}
