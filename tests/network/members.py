"""Three members without nodes, on the first three machines of the LAN."""

from lan import Machine, eventually, kubectl, run

NUMBERS = (1, 2, 3)


class Member(Machine):
    def serve_api(self) -> None:
        address = self.addresses[0]
        peers = ",".join(f"n{number}=172.30.0.1{number}:2380" for number in NUMBERS)
        self.spawn("server", f"--name={self.name}", f"--data-dir={self.name}", "--pki-dir=pki", "--without=routes",
                   f"--listen={address}:6443", f"--listen-peer={address}:2380", f"--initial-members={peers}")

    def flag(self) -> str:
        """Makes kubectl use this member."""
        return f"--server=https://{self.addresses[0]}:6443"

    def await_ready(self) -> None:
        eventually(f"{self.name} serves", lambda: kubectl(self.flag(), "get", "serviceaccount", "default"))


def start_members(quorate: str) -> list[Member]:
    members = [Member(number, quorate) for number in NUMBERS]
    run(quorate, "pki", "create", "--dir=pki")
    run(quorate, "kubeconfig", "--pki-dir=pki", members[0].flag(), "--out=kubeconfig")

    for member in members:
        member.serve_api()
    for member in members:
        member.await_ready()
    return members
