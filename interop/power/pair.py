"""A master and a slave under load. ONLY is the fault: cut_master, cut_slave, cut_all (default),
cut_with_namesrv (the master and the only name server), crash_all, wipe_master, wipe_slave,
full_master or full_slave. ROUNDS (1) is the number of faults. No more acknowledged messages may be
lost than docs/run/promises.md allows, and replication must continue by itself. MODE=sync or async;
ROLE=SYNC_MASTER (default) or ASYNC_MASTER."""

from cluster import *

verdict, pair = Verdict(), Cluster("pair")
master, slave = pair.brokers


def one_has_all(moment):
    """With double writing, the other broker has every acknowledged message. So this cut may lose
    none, also with ASYNC_FLUSH."""
    return unflushed(moment) if MASTER_ROLE == "ASYNC_MASTER" else NO_LOSS


def cut_slave():
    cut(slave)


def cut_with_namesrv():
    pair.namesrv.kill()
    moment = cut_power(master)
    time.sleep(1)
    start(pair.namesrv, master)
    return one_has_all(moment)


def wipe_master():
    """The master loses its disk. The slave becomes master by hand, and fills the old master."""
    global master, slave
    moment = lose_disk(master)
    slave.stop()
    master, slave = slave, master
    master.conf.update(brokerRole=MASTER_ROLE, brokerId=0)
    slave.conf.update(brokerRole="SLAVE", brokerId=1)
    master.start()
    slave.start()
    return uncopied(moment) if MASTER_ROLE == "ASYNC_MASTER" else NO_LOSS


def wipe_slave():
    lose_disk(slave)
    slave.start()


def full(broker):
    broker.disk.fill()
    time.sleep(4)
    broker.disk.empty()


rounds(
    verdict,
    pair,
    dict(
        cut_master=lambda _: one_has_all(cut(master)),
        cut_slave=lambda _: cut_slave(),
        cut_all=lambda _: unflushed(cut(master, slave)),
        cut_with_namesrv=lambda _: cut_with_namesrv(),
        crash_all=lambda _: crash(master, slave),
        wipe_master=lambda _: wipe_master(),
        wipe_slave=lambda _: wipe_slave(),
        full_master=lambda _: full(master),
        full_slave=lambda _: full(slave),
    ),
    master_stays=("cut_slave", "wipe_slave", "full_master", "full_slave"),
)
