"""HMAC pads its key with zeros, so a password with zeros at its end is right, too. mallory logs in to the
console with many such passwords. The watch of alice, which has the past of her charts, must go on."""
from kit import *
server, alice, mallory, _ = tenants()
with server:
    server.start_console()
    tasks = f"/proc/{server.procs['console'].child.pid}/task"
    watches = lambda: {t for t in os.listdir(tasks) if Path(tasks, t, "comm").read_text().startswith("console-watch")}
    own = watches()
    assert api("topics", alice.user)[0] == 200
    hers = watches() - own
    codes = [api("topics", (mallory.user[0], mallory.user[1] + "\0" * n))[0] for n in range(9)]
    time.sleep(2)
    verdict(hers & watches() != set(), f"mallory's logins: {codes}; alice's watch {hers} still runs: {bool(hers & watches())}; {len(watches() - own)} watches of visitors")
