"""A random search in a Raft group. eve creates, uses and deletes two topics of all kinds, from many
connections to all members at the same time. alice's sends must work, and no member may end or stop its writes."""
from kit import *
import itertools, random

server, alice = raft_group(memoryLimitMiB=512, enableLmq="true", enableMultiDispatch="true", messageDelayLevel="1s 1s",
                           mappedFileSizeCommitLog=16 * MIB, transactionCheckInterval=1000, transactionTimeOut=500,
                           compactionScheduleInternal=1000, timerPrecisionMs=200)
with server:
    eve = server.user("eve", [("Topic:E*", "Create,Delete,Update,Pub,Sub,Get"), ("Group:E*", "Create,Delete,Update,Sub,Get")])
    end, accepted = time.time() + 100, []
    kinds = ["", "+queue.type=BatchCQ", "+cleanup.policy=COMPACTION", "+message.type=LITE", "+queue.type=BatchCQ,+cleanup.policy=COMPACTION"]
    def work(role, port):
        r, c = random.Random(), Conn(port, user=eve, timeout=60)
        while time.time() < end and all(server.alive(n) for n in MEMBERS):
            t, g, q = f"E{r.randrange(2)}", f"EG{r.randrange(2)}", r.randrange(2)
            lite = f"%LMQ%${t}$l{r.randrange(3)}"
            any_t = r.choice([t, t, t, lite, f"%RETRY%{g}_{t}", f"%RETRY%{g}"])
            if role == "admin":
                time.sleep(r.random() * .25)
                op = r.choice([lambda: c.topic(t, r.choice([2, 2, 40]), attributes=r.choice(kinds))] * 4 + [lambda: c.call(215, dict(topic=any_t))] * 3 + [
                    lambda: c.call(207, dict(groupName=g, cleanOffset="true")), lambda: c.group(g, attributes={"+lite.bind.topic": t})])
            elif role == "send":
                p = f"KEYS\x01k{r.randrange(5)}\x02" + r.choice(["", "", "DELAY\x011\x02", "TIMER_DELAY_MS\x01300\x02", f"__LITE_TOPIC\x01l{r.randrange(3)}\x02",
                    f"INNER_MULTI_DISPATCH\x01%LMQ%$E{r.randrange(2)}$l{r.randrange(3)},{r.choice([lite, 'E0', 'E1'])}\x02"]) + r.choice(["", "", "", "DELAY\x011\x02"])
                def half():
                    got = c.message(t, b"h", p + "TRAN_MSG\x01true\x02PGROUP\x01P\x02", q, sys_flag=4)
                    if got.code: return got
                    time.sleep(r.random() * .05)
                    return c.call(37, dict(producerGroup="P", topic=t, tranStateTableOffset=got.fields["queueOffset"], commitLogOffset=physical(got), commitOrRollback=8, fromTransactionCheck="false", msgId=got.fields.get("transactionId", "")))
                op = r.choice([lambda: c.message(any_t, b"x" * r.choice([1, 2000]), p, q)] * 4 + [half, lambda: c.message(t, b"x", p + "INNER_NUM\x013\x02INNER_BASE\x010\x02", q, sys_flag=128)])
            else:
                def pop():
                    got = c.call(200050, dict(consumerGroup=g, topic=any_t, queueId=-1, maxMsgNums=4, invisibleTime=r.choice([1, 300]), pollTime=r.choice([0, 100]), bornTime=now(), initMode=0, order=r.random() < .3))
                    for it in records(got.body)[:1]:
                        if r.random() < .3: c.call(36, dict(offset=it.physical, group=g, delayLevel=r.choice([-1, 0, 1]), maxReconsumeTimes=3, unitMode="false"))
                    return got
                op = r.choice([pop, pop, lambda: c.pull(g, any_t, q, r.randrange(5)), lambda: c.call(30, dict(topic=any_t, queueId=q)), lambda: c.call(202, dict(topic=any_t)),
                    lambda: c.call(14, dict(topic=any_t, queueId=q, consumerGroup=g)), lambda: c.call(15, dict(topic=any_t, queueId=q, consumerGroup=g, commitOffset=r.randrange(9))),
                    lambda: c.call(29, dict(topic=any_t, queueId=q, timestamp=now() - 500)), lambda: c.call(222, dict(topic=any_t, group=g, timestamp=0, isForce="true")),
                    lambda: c.call(321, dict(topic=any_t, queueId=q, index=0, count=9)), lambda: c.call(12, dict(topic=any_t, key="k1", maxNum=9, beginTimestamp=0, endTimestamp=now())),
                    lambda: c.call(200071, {}, json.dumps(dict(subscriptionSet=[dict(action="PARTIAL_ADD", clientId="c", group=g, topic=t, liteTopicSet=["l0", "l1"])])).encode()),
                    lambda: c.call(200070, dict(consumerGroup=g, clientId="c", topic=t, maxMsgNum=8, invisibleTime=100, pollTime=0, bornTime=now()))])
            if op().code == 0: accepted.append(role)
    probe, roles = Probe("Victim", alice, pause=.05), ["admin"] * 2 + ["send"] * 3 + ["read"] * 6
    threads = [threading.Thread(target=work, args=it) for it in zip(roles, itertools.cycle(MEMBERS.values()))]
    for thread in threads: thread.start()
    for thread in threads: thread.join()
    sends, counts = probe.end(), {role: accepted.count(role) for role in roles}
    faults = [line[:300] for member in MEMBERS for line in server.log(member).splitlines() if re.search("no more writes|panicked", line)]
    is_whole = not faults and all(server.alive(member) for member in MEMBERS)
    verdict(is_whole and not sends["failed"] and min(counts.values()) > 100, f"accepted: {counts}; alice: {sends}", *faults)
