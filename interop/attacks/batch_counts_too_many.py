"""Two users send to one topic with batch queues. One claims that its message holds 32,767 messages. The
next messages of the other must arrive."""
from kit import *

with Server(auth=True) as server:
    admin = Conn(user=ADMIN)
    admin.topic("Shared", 1, attributes="+queue.type=BatchCQ")
    eve, ann = (Conn(user=server.user(name, [("Topic:Shared", "Pub")])) for name in ("eve", "ann"))
    props = b"INNER_NUM\x0132767\x02"
    item = struct.pack(">5i", 23 + len(props), 0, 0, 0, 1) + b"x" + struct.pack(">h", len(props)) + props
    fields = dict(a="P", b="Shared", c="TBW102", d=4, e=0, f=0, g=now(), h=0)
    # One write makes sure that ann's message is stored before eve's is dispatched.
    ann.sock.sendall(frame(320, dict(fields, f=128, m="true"), item, eve.user) + frame(310, fields, SECRET, ann.user, 2))
    told = [f"ann sends: {ann.answer(2)}"]
    until(lambda: admin.pull("G", "Shared").body)
    offset, got = 0, b""
    for _ in range(3):
        pulled = admin.pull("G", "Shared", 0, offset)
        offset, got = pulled.fields["nextBeginOffset"], got + pulled.body
    verdict(SECRET in got, *told, f"ann's message arrived: {SECRET in got}")
