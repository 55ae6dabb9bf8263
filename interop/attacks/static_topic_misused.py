"""A user makes a retry topic static, which other groups may share. This must be refused. A message with a
priority must stay in the queue that the mapping of its static topic names."""
from kit import *

with Server():
    conn = Conn()
    conn.group("G")

    def make_static(topic):
        item = dict(gen=0, queueId=1, bname="b", logicOffset=0, startOffset=0, endOffset=-1, timeOfStart=-1, timeOfEnd=-1)
        mapping = dict(topic=topic, bname="b", totalQueues=2, epoch=1, scope="__global__", hostedQueues={"1": [item]})
        return conn.call(513, dict(topic=topic, defaultTopic="TBW102", readQueueNums=2, writeQueueNums=2, perm=6,
                                   topicFilterType="SINGLE_TAG", order="false"), json.dumps(mapping).encode())

    assert make_static("S").code == 0
    retry = make_static("%RETRY%pay_eu")
    conn.message("S", SECRET, "_SYS_MSG_PRIORITY_\x010\x02", queue=1)
    arrived = until(lambda: SECRET in conn.pull("G", "S", 1).body)
    verdict(retry.code != 0 and arrived, f"a static retry topic: {retry}", f"the message arrived: {arrived}")
