"""A tenant gives its groups long retry policies, and visits the console. Does the console keep its memory small?"""
from kit import *

with Server(auth=True, memoryLimitMiB=1024) as s:
    eve = Conn(user=s.user("eve", [("Group:Mine*", "Create,Update,Sub,Get")]), timeout=60)
    admin = Conn(user=ADMIN)
    assert admin.group("G").code == 0
    policy = dict(customizedRetryPolicy=dict(next=[1] * 32_000))
    for nth in range(200):
        body = json.dumps(dict(groupName=f"Mine{nth}", groupRetryPolicy=policy), separators=(",", ":"))
        assert eve.call(200, {}, body.encode()).code == 0
    s.start_console()
    pages = {page: api(page, ADMIN)[0] for page in ("overview", "groups", "group?name=G", "why?name=G")}
    # The policies need 50 MiB in each copy of the table.
    mib = s.rss("console") // MIB
    verdict(set(pages.values()) == {200} and mib < 50, f"pages: {pages}", f"the console has {mib} MiB")
