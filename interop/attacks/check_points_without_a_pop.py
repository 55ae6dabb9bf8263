"""A user changes the invisible time of a message that it never popped, with an invented receipt. The
broker must not keep a long text of that receipt."""
from kit import *

server, _, mallory, _ = tenants()
with server:
    mallory.message("Mine")
    change = lambda broker: mallory.call(200053, dict(consumerGroup="MineG", topic="Mine", queueId=0, offset=0,
                                                      invisibleTime=250_000_000, extraInfo=f"0 {now()} 1 0 0 {broker}"))
    assert until(lambda: change("b").code == 0)
    answer = change("b" * 30000)
    verdict(answer.code != 0, f"with a long broker name: {answer}")
