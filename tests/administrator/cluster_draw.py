"""From a seed to the steps that the administrator of one cluster might take, among faults.

A step is a method of `cluster.Administrator` with its arguments. Any may be left out: one that makes no sense then does nothing, or fails.
`within SECONDS` before it kills its command after that time.
"""

import random

NODES = ["n1", "n2"]
STEPS = 10


class Drawing:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.pick = self.random.choice

    def ago(self) -> int:
        """A number of steps before the present one."""
        return self.pick([1, 1, 2, 3, 6])

    def hesitantly(self, step: str) -> str:
        interrupted = f"within {self.pick([0.3, 1, 3, 6])} {step}"
        return self.pick([step] * 7 + [f"{step}\n{step}", f"{interrupted}\n{step}", f"{interrupted}\n{step}", interrupted])

    def undo(self) -> str:
        deletion = f"delete {self.pick(['namespace/shop', 'namespace/shop', 'statefulset/db', 'all', 'persistentvolumeclaims'])}"
        undo = self.hesitantly(f"undo {self.ago()}{self.pick(['', ' --only-deleted'])}")
        return self.pick([deletion, undo, undo, "deploy"] + [f"{deletion}\n{self.hesitantly('undo 1')}"] * 2)

    def tenants(self) -> str:
        return self.pick(["job", "job", "pry", "pry", "delete namespace/shop\ndeploy"])

    def restores(self) -> str:
        source = self.pick(["backups", "bucket"])
        return self.pick(["snapshot", "restore snapshot", f"restore {source}", f"restore {source} {self.ago()}", f"restore {source} {self.ago()}"])

    def members(self) -> str:
        which = self.pick(["leader", "follower"])
        changes = [self.hesitantly("join"), self.hesitantly(f"remove {which}"), f"replace {which}"]
        return self.pick([*changes, *changes, "recover", "recover", "start_former_members"])

    def keys(self) -> str:
        return self.pick(["rotate_token_key", "rotate_token_key", "rotate_cas", "rotate_seal_keys", "rotate_recovery_key"])

    def upgrades(self) -> str:
        return self.pick([self.hesitantly("upgrade newer"), "within 15 upgrade newer", self.hesitantly("upgrade broken"), "finish_upgrade"])

    def volumes(self) -> str:
        return self.pick([self.hesitantly("move")] * 3 + ["back_up", "back_up\nlose_node", self.hesitantly("recover_volumes")])

    def nodes(self) -> str:
        node = self.pick(NODES)
        return self.pick([self.hesitantly(f"drain {node}"), f"uncordon {node}", f"delete node/{node}", f"restart_agent {node}"])

    def faults(self) -> str:
        node = self.pick(NODES)
        return self.pick(["kill leader", "kill follower", "kill all\nheal", f"cut {node}", f"power_off {node}", "break_bucket", "status", "heal", "heal", "heal"])

    def steps(self) -> list[str]:
        kinds = [self.undo, self.tenants, self.restores, self.members, self.keys, self.upgrades, self.volumes, self.nodes, self.faults]
        # Swarm testing: few kinds meet each other more often than many.
        chosen = self.random.sample(kinds, self.pick([2, 3, 4]))
        return [self.pick(chosen)() + self.pick(["", "", "\nwait 3", "\nwait 12"]) for _ in range(STEPS)]


def steps(seed: int) -> list[str]:
    return Drawing(seed).steps()


def script(drawn: list[str]) -> str:
    return "".join(f"{step}\n" for step in drawn)
