"""What a run has shown, as plain values: the commands, and samples of the member clusters."""

import re
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Item:
    """An object in a member cluster."""

    cluster: str
    namespace: str
    kind: str
    name: str
    uid: str
    #: A pod's app, a Secret's password or a binding's subject.
    value: str = ""
    image: str = ""
    #: A pod has a running container, a CronJob is not suspended, or a claim is not being deleted.
    is_active: bool = True
    is_ready: bool = False
    #: False if it changed while the other cluster was read, so that it may not have been there beside that one's objects.
    is_steady: bool = True


@dataclass
class Sample:
    at: float
    items: list[Item]

    def of(self, kind: str, namespace: str | None = None, value: str | None = None) -> list[Item]:
        return [it for it in self.items if it.kind == kind and namespace in (None, it.namespace) and value in (None, it.value)]


@dataclass
class Command:
    """Also a note of a fault."""

    text: str
    began: float
    ended: float = 0
    status: int = 0
    output: str = ""
    #: Read right after its end: the member clusters, `KIND/NAMESPACE/NAME` of the hub's objects, `paused NAME` and `drained NAME`.
    after: Sample | None = None
    hub: list[str] = field(default_factory=list)


@dataclass
class Record:
    commands: list[Command]
    samples: list[Sample]

    def said(self, pattern: str, until: float) -> list[Command]:
        """Whatever their status, since an interrupted command may have taken effect."""
        return [it for it in self.commands if it.began <= until and re.search(pattern, it.text)]
