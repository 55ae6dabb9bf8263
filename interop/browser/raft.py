"""The console adds a member to a Raft group, makes it the master, and removes another."""

from stage import Cluster, expect, ports, visit

cluster = Cluster()
peers = [f"127.0.0.1:{next(ports)}" for _ in range(4)]


def member(number, known):
    listed = ";".join(f"n{n}-{peer}" for n, peer in enumerate(peers[:known]))
    return cluster.broker("broker-r", enableDLegerCommitLog="true", dLegerGroup="broker-r", dLegerPeers=listed,
                          dLegerSelfId=f"n{number}")


cluster.registered(*[member(number, 3) for number in range(3)])
with visit(cluster.console()) as you:
    you.open("broker?name=broker-r&search=dLeger")
    you.sees("leads")
    new = member(3, 4)
    you.click("Add member")
    you.fill("Address of its peer port", peers[3])
    you.does("Add member", "n3 is a member")
    you.click("Make master", row=f"n3 {peers[3]}")
    you.does("Move the master", "n3 is the master")
    expect(you.row(f"n3 {peers[3]}")).to_contain_text("leads")
    you.examine("broker-raft")
    you.click("Remove", row=f"n0 {peers[0]}")
    you.sees("3 voting members will be left")
    you.deletes("Remove member", "n0", "removed")
    assert peers[0] not in cluster.run(f"raft status -a {new}")
