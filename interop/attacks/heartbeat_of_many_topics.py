"""A few connections send heartbeats that subscribe a group to as many topics as fit into a frame.
Other clients must still be served."""
from kit import *

COUNT, CONNS = 350_000, int(os.environ.get("CONNS", "4"))
server = Server(rss_max=3000 * MIB)
with server:
    Conn().topic("Probe")
    before, probe, told, held = server.rss(), Probe(), [], []
    time.sleep(0.5)
    for c in range(CONNS):
        subs = ",".join('{"topic":"%d","subString":"*"}' % i for i in range(COUNT))
        body = ('{"clientID":"c%d","producerDataSet":[],"consumerDataSet":[{"groupName":"g%d","consumeType":'
                '"CONSUME_PASSIVELY","messageModel":"CLUSTERING","consumeFromWhere":"CONSUME_FROM_FIRST_OFFSET",'
                '"unitMode":false,"subscriptionDataSet":[%s]}]}' % (c, c, subs)).encode()
        conn, begun = Conn(timeout=60), time.time()
        try:
            told.append(f"{len(body)} bytes: {conn.beat('', body=body)} after {time.time() - begun:.1f} s, "
                        f"{(server.rss() - before) // MIB} MiB more")
        except OSError as error:
            told.append(repr(error))
            break
        held.append(conn)
    grown, seen = server.rss() - before, probe.end()
    sent = CONNS * len(body)
    verdict(server.alive() and grown < 4 * sent and seen["worst"] < WAIT_MS_MAX, *told,
            f"{grown // MIB} MiB kept for {sent // MIB} MiB sent", f"another sender meanwhile: {seen}")
