"""Each check fails on a bad record, and passes on the nearest good one."""

import unittest
from dataclasses import replace
from typing import Any

import hub_checks as checks
import hub_draw as draw
from administrator import ENOUGH_ATTEMPTS, reduce, summary
from hub_record import Command, Item, Record, Sample


def pod(cluster: str, app: str, uid: str = "", **fields: Any) -> Item:
    return Item(cluster, "shop", "Pod", app, uid or f"{app}-{cluster}", app, **fields)


def claim(cluster: str, name: str = "data-db") -> Item:
    return Item(cluster, "shop", "PersistentVolumeClaim", name, f"{name}-{cluster}")


def secret(cluster: str, password: str, kind: str = "Secret") -> Item:
    return Item(cluster, "shop", kind, "db", f"secret-{cluster}", password)


def broken(samples: list[list[Item]], *said: str | Command) -> list[str]:
    """The promises that the samples break, which were all taken after the commands."""
    commands = [it if isinstance(it, Command) else Command(it, index) for index, it in enumerate(said)]
    record = Record(commands, [Sample(100 + index, items) for index, items in enumerate(samples)])
    return [text.split(":")[0] for text in checks.violations(record)]


PLACE = "quorate federation place shop --divide"
IN_EU, CLAIMS = [claim("eu"), pod("eu", "db")], [claim("eu"), claim("us")]


class Checks(unittest.TestCase):
    def test_a_claim_goes_only_with_its_namespace_and_never_a_member_s_own(self) -> None:
        deletion = "kubectl delete namespace shop"
        self.assertEqual(broken([[claim("eu")], []]), ["data"])
        self.assertEqual(broken([[claim("eu")], []], deletion), [])
        self.assertEqual(broken([[claim("us", "own")], []], deletion), ["data"])

    def test_a_leave_excuses_no_claim_after_the_next_join(self) -> None:
        leave, join = "quorate federation leave eu --delete-copies", "quorate federation join eu"
        self.assertEqual(broken([[claim("eu")], []], join, leave), [])
        self.assertEqual(broken([[claim("eu")], []], leave, join), ["data"])

    def test_an_undo_excuses_only_earlier_edits(self) -> None:
        edit, undo = 'kubectl -n shop patch secret db -p {"password": "2"}', "quorate federation rollout undo -n shop"
        went_back = [[secret("eu", "2")], [secret("eu", "1")]]
        self.assertEqual(broken(went_back, edit, undo), [])
        self.assertEqual(broken(went_back, undo, edit), ["limits"])

    def test_a_member_s_secret_keeps_its_data(self) -> None:
        self.assertEqual(broken([[secret("us", "own")], [secret("us", "1")]], PLACE), ["data"])

    def test_a_database_moves_only_if_allowed_and_never_back(self) -> None:
        moved = [IN_EU, [*CLAIMS, pod("us", "db")]]
        self.assertEqual(broken(moved, PLACE), ["data"])
        self.assertEqual(broken(moved, f"{PLACE} --move-claims"), [])
        self.assertEqual(broken([*moved, [*CLAIMS, pod("eu", "db", "again")]], f"{PLACE} --move-claims"), ["data"])

    def test_a_job_overlaps_only_after_a_cut(self) -> None:
        both = [pod("eu", "job-0"), pod("us", "job-0")]
        self.assertEqual(broken([both]), ["once"])
        self.assertEqual(broken([both], "cut eu"), [])
        self.assertEqual(broken([both], "cut eu", "healed"), ["once"])
        self.assertEqual(broken([[replace(both[0], is_steady=False), both[1]]]), [])

    def test_an_adopted_database_overlaps_only_for_a_move(self) -> None:
        both = [Item(cluster, "legacy", "Pod", "db-0", cluster, "db") for cluster in draw.CLUSTERS]
        self.assertEqual(broken([both]), ["once"])
        self.assertEqual(broken([both], "quorate federation place legacy --move-claims"), [])
        self.assertEqual(broken([both], "quorate federation place legacy --divide --move-claims"), ["once"])
        self.assertEqual(list(checks.unconverged(Record([], []), Sample(0, both), ["Cluster//eu", "Cluster//us"])), ["legacy/db-0 still runs in two clusters"])

    def test_limits_hold(self) -> None:
        pods = [pod("eu", "web", str(number)) for number in range(draw.QUOTA + 1)]
        self.assertEqual(broken([pods], PLACE), ["limits"])
        self.assertEqual(broken([pods[1:]], PLACE), [])
        self.assertEqual(broken([[pod("us", "privileged")]]), ["limits"])

    def test_rights_do_not_return_or_spread(self) -> None:
        for kind in ("Secret", "RoleBinding"):
            self.assertEqual(broken([[secret("eu", "2", kind)], [secret("eu", "1", kind)]]), ["limits"])
        self.assertEqual(broken([[secret("us", "0")]], f"{PLACE} --clusters eu"), ["limits"])
        self.assertEqual(broken([[secret("us", "0")]], PLACE), [])

    def test_the_application_keeps_serving(self) -> None:
        self.assertEqual(broken([[pod("eu", "web", is_ready=True)], [pod("us", "web")]]), ["commands"])

    def test_a_command_that_succeeds_has_done_its_work(self) -> None:
        after = Sample(1, [pod("eu", "web", is_ready=True)])
        for text in ("drain eu", "leave eu", "join us", "adopt eu/legacy", "place legacy", "pause eu", "pause --undo us", "drain --undo us"):
            command = Command(f"quorate federation {text}", 0, after=after, hub=["Placement/shop/shop", "Cluster//eu", "paused us", "drained us"])
            self.assertEqual(broken([], command), ["commands"], text)
            self.assertEqual(broken([], replace(command, status=1)), [], text)
            self.assertEqual(broken([], replace(command, status=2)), ["commands"], text)

    def test_the_final_state_has_just_the_new_pods(self) -> None:
        hub = ["Placement/shop/shop", "Deployment/shop/web", "Cluster//eu", "Cluster//us"]
        pods = [pod(cluster, "web", image=draw.FINAL_IMAGE, is_ready=True) for cluster in draw.CLUSTERS]
        for items, count in [(pods, 0), (pods[:1], 1), ([*pods, pod("eu", "web", "old")], 1)]:
            self.assertEqual(len(list(checks.unconverged(Record([], []), Sample(0, items), hub))), count)


class Scripts(unittest.TestCase):
    def test_a_seed_gives_the_same_steps_again(self) -> None:
        self.assertEqual(draw.Administrator(7).steps(), draw.Administrator(7).steps())
        self.assertNotEqual(draw.Administrator(7).steps(), draw.Administrator(8).steps())

    def test_a_command_that_never_succeeds_is_named(self) -> None:
        outcomes = ["1 adopt", "0 drain", *["1 drain", "1 place"] * ENOUGH_ATTEMPTS]
        self.assertEqual(summary(outcomes), ("adopt 0 of 1, drain 1 of 11, place 0 of 10", ["place"]))

    def test_a_reduction_keeps_only_the_steps_that_the_failure_needs(self) -> None:
        self.assertEqual(reduce(list("abcdefghijk"), lambda steps: {"c", "j"} <= set(steps)), ["c", "j"])


if __name__ == "__main__":
    unittest.main()
