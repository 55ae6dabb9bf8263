"""The console with 10,000 topics and 10,000 groups. Prints how long the server needs for each page.

With PAGE_MS=300, a slower page fails the test. That makes sense only on an idle machine.
"""

import os
import time
from urllib.request import ProxyHandler, build_opener

from stage import Cluster, expect, visit

cluster = Cluster()
cluster.registered(cluster.broker("broker-a"))
for first in range(0, 10_000, 2500):
    numbers = range(first, first + 2500)
    cluster.create("updateTopicList", [dict(topicName=f"topic-{n:04}", readQueueNums=1, writeQueueNums=1) for n in numbers])
    cluster.create("updateSubGroupList", [dict(groupName=f"group-{n:04}") for n in numbers])
cluster.run("produce -t topic-0777", b"one\ntwo\n")
cluster.run("mqadmin resetOffsetByTime -g group-8888 -t topic-0777 -s 0")

with visit(cluster.console()) as you:
    you.menu("Topics")
    you.sees("1 to 50 of 10,000")
    you.click("Next")
    you.sees("51 to 100 of 10,000")
    you.click("Kept")
    expect(you.row("topic-").first).to_contain_text("topic-0777")
    you.fill("Part of the name", "topic-123")
    expect(you.row("topic-")).to_have_count(10)
    you.menu("Groups")
    you.sees("1 to 50 of 10,000")
    expect(you.row("group-").first).to_contain_text("group-8888")

    opener = build_opener(ProxyHandler({}))
    for path in ["overview", "topics", "topics?sort=kept&search=7", "groups", "find?search=12", "topic?name=topic-0777",
                 "group?name=group-8888", "messages?topic=topic-0777", "changes"]:
        times = []
        for _ in range(5):
            begun = time.monotonic()
            opener.open(f"{you.url}api/{path}").read()
            times.append(round((time.monotonic() - begun) * 1000))
        print(f"{path}: {sorted(times)} ms")
        assert max(times) < float(os.environ.get("PAGE_MS", "inf")), path
