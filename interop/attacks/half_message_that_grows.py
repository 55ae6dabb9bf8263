"""A half message names light queues, whose offsets get longer, so that its copy cannot be stored.
The producers of other users must still be asked."""
from kit import *

server, alice, mallory, _ = tenants(transactionTimeOut=3000, transactionCheckInterval=500,
                                    enableLmq="true", enableMultiDispatch="true")
with server:
    half, queue = "TRAN_MSG\x01true\x02PGROUP\x01%s\x02", "%LMQ%$Mine$a"
    queues = "INNER_MULTI_DISPATCH\x01" + ",".join([queue] * 128) + "\x02"
    for length in range(15000, 15250, 25):  # The broker stores the id twice.
        mallory.message("Mine", b"x", half % "M" + queues + "UNIQ_KEY\x01" + "A" * length, sys_flag=4)
    for _ in range(1000):
        mallory.message("Mine", b"x", "INNER_MULTI_DISPATCH\x01" + queue)
    alice.beat("a", producers=["A"])
    alice.message("Victim", b"x", half % "A", sys_flag=4)
    alice.sock.settimeout(30)
    try:
        asked = alice.read()[0]["code"] == 39
    except OSError:
        asked = False
    verdict(asked, server.log()[-250:], f"alice was asked within 30 s: {asked}")
