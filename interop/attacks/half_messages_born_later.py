"""A user sends half messages whose times of birth lie in the future, so that one is always too young.
The producers of other users must still be asked."""
from kit import *

server, alice, mallory, _ = tenants(transactionTimeOut=1000, transactionCheckInterval=500)
with server:
    half = "TRAN_MSG\x01true\x02PGROUP\x01%s\x02"
    for step in range(100):
        mallory.message("Mine", b"x", half % "M", sys_flag=4, g=now() + 800 * step)
    alice.beat("a", producers=["A"])
    alice.message("Victim", b"x", half % "A", sys_flag=4)
    alice.sock.settimeout(30)
    try:
        asked = alice.read()[0]["code"] == 39
    except OSError:
        asked = False
    verdict(asked, f"alice was asked within 30 s: {asked}")
