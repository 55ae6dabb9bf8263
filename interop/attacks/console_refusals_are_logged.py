"""A stranger goes around the login proxy, and names the administrator in its header. The console's log must have
that attempt."""
from kit import *

with Server(auth=True) as server:
    server.spawn("console", "console", "-n", f"127.0.0.1:{NAMESRV}", "--listen", f"127.0.0.1:{CONSOLE}",
                 "--trusted-proxy", "127.0.0.9", port=CONSOLE, SKUA_ACCESS_KEY=ADMIN[0], SKUA_SECRET_KEY=ADMIN[1])
    status = http("/api/clusters", CONSOLE, X_Forwarded_User="admin")[0]
    line = until(lambda: re.search("the console has refused a request.*127.0.0.1.*", server.log("console")), 10)
    verdict(status == 403 and line, line and line[0])
