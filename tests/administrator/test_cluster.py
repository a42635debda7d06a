"""Each check of a cluster fails on a bad record, and passes on the nearest good one."""

import unittest

import cluster_draw
from cluster_checks import Consent, Entry, Record, Write, violations


def broken(record: Record) -> list[str]:
    return [text.split(":")[0] for text in violations(record)]


ENTRIES = [Entry(1, 0, 1, 10), Entry(2, 1, 2, 11), Entry(3, 2, 3, 12)]
WRITES = [Write(1, "first", "data", 1), Write(2, "first", "data", 2), Write(3, "first", "data", 3)]


class Checks(unittest.TestCase):
    def test_the_api_goes_back_only_as_far_as_a_restore_has_said(self) -> None:
        for read, rewinds, expected in [(3, [], []), (2, [], ["data"]), (2, [Consent(4, 2.5)], []), (1, [Consent(4, 2.5)], ["data"]), (2, [Consent(2.5, 0)], ["data"])]:
            self.assertEqual(broken(Record(entries=[*ENTRIES, Entry(5, read)], rewinds=rewinds)), expected, (read, rewinds))

    def test_no_revision_is_used_twice(self) -> None:
        self.assertEqual(broken(Record(entries=[*ENTRIES, Entry(5, 3, 4, 12)])), ["data"])

    def test_the_database_goes_back_only_to_the_backup_that_was_named(self) -> None:
        for count, recoveries, expected in [(4, [], []), (3, [], ["data"]), (3, [Consent(4, 2.5)], []), (2, [Consent(4, 2.5)], ["data"])]:
            self.assertEqual(broken(Record(writes=[*WRITES, Write(5, "second", "data", count)], recoveries=recoveries)), expected, count)

    def test_reports_of_one_run_may_overtake_each_other(self) -> None:
        self.assertEqual(broken(Record(writes=[*WRITES, Write(4, "first", "data", 5), Write(5, "first", "data", 4)])), [])

    def test_the_database_starts_empty_only_after_its_claim_was_given_up(self) -> None:
        writes = [*WRITES, Write(5, "second", "other data", 1)]
        self.assertEqual(broken(Record(writes=writes, fresh_starts=[0])), ["data"])
        self.assertEqual(broken(Record(writes=writes, fresh_starts=[0, 4])), [])

    def test_two_containers_do_not_write_by_turns(self) -> None:
        runs = ["first", "second", "first", "second", "first"]
        writes = [Write(at, run, "data", at) for at, run in enumerate(runs)]
        self.assertEqual(broken(Record(writes=writes)), ["once"])
        self.assertEqual(broken(Record(writes=writes[:-1])), [])

    def test_a_complete_job_runs_again_only_after_a_restore_to_before_that(self) -> None:
        for rewinds, expected in [([], ["once"]), ([Consent(4, 3)], ["once"]), ([Consent(4, 1.5)], [])]:
            self.assertEqual(broken(Record(starts={"job": [1, 5]}, completions={"job": 2}, rewinds=rewinds)), expected)

    def test_a_seed_gives_the_same_steps_again(self) -> None:
        self.assertEqual(cluster_draw.steps(7), cluster_draw.steps(7))
        self.assertNotEqual(cluster_draw.steps(7), cluster_draw.steps(8))


if __name__ == "__main__":
    unittest.main()
