"""A stranger without an account has the same address as the broker (same machine or same NAT).
While the broker restarts, the name server asks this address who signed a request. The stranger lets
the real broker answer the same question, and returns that answer later. The name server must not
accept it."""
from kit import *
import zlib

CREDENTIALS = dict(innerClientAuthenticationCredentials=json.dumps(dict(accessKey="inner", secretKey="inner-pw")))
ROGUE = ("127.0.0.1", PORT + 91)
state = dict(question=None, answer=dict(signer="administrator"))


def rogue():
    trap = socket.create_server(ROGUE)
    def talk(peer):
        try:
            while True:
                n, = struct.unpack(">I", peer.recv(4, socket.MSG_WAITALL))
                rest = peer.recv(n, socket.MSG_WAITALL)
                word, = struct.unpack(">I", rest[:4])
                head = json.loads(rest[4:4 + (word & 0xFFFFFF)])
                state["question"] = head["extFields"]
                reply = json.dumps(dict(code=0, flag=1, language="JAVA", version=513, opaque=head["opaque"],
                                        extFields=state["answer"])).encode()
                peer.sendall(struct.pack(">II", len(reply) + 4, len(reply)) + reply)
        except Exception:
            pass
    while True:
        threading.Thread(target=talk, args=(trap.accept()[0],), daemon=True).start()


threading.Thread(target=rogue, daemon=True).start()
s, alice, mallory, sent = tenants()
if "strict" in sys.argv:
    s.stop("namesrv"); s.start_namesrv(**CREDENTIALS)
    s.stop("broker"); s.start_broker(); time.sleep(1)
assert until(lambda: "checks the signatures" in s.log("namesrv"), 20)
keep = []


def register(name, topic):
    conf = dict(readQueueNums=4, writeQueueNums=4, perm=6, topicFilterType="SINGLE_TAG", topicSysFlag=0, order=False, attributes={})
    table = {t: dict(conf, topicName=t) for t in (topic, topic + "2")}
    body = json.dumps(dict(topicConfigSerializeWrapper=dict(topicConfigTable=table,
                      dataVersion=dict(counter=9, timestamp=now(), stateVersion=0)), filterServerList=[])).encode()
    keep.append(Conn(NAMESRV, timeout=15))
    return keep[-1].call(103, dict(brokerName=name, brokerAddr="%s:%d" % ROGUE, clusterName="DefaultCluster", haServerAddr="127.0.0.1:1",
                         brokerId=0, compressed="false", bodyCrc32=zlib.crc32(body) & 0x7FFFFFFF, AccessBinding="x"), body)


print("broker up:        ", register("evil", "Victim"))
s.stop("broker")
print("broker down:      ", register("evil", "Victim"), "| challenge learnt:", bool(state["question"]))
s.start_broker()
inner = frame(26, {})
state["answer"] = dict(Conn().call(770005, state["question"] or {}, inner).fields, signer="administrator")
print("the broker's answer to it:", state["answer"])
time.sleep(1)
s.stop("broker")
print("broker down again:", register("evil", "Victim"))
s.start_broker()
time.sleep(1.5)
print("broker up again.")
route = Conn(NAMESRV).call(105, dict(topic="Victim"))
names = [b["brokerName"] for b in json.loads(route.body)["brokerDatas"]] if route.body else []
print("brokers of alice's topic:", names)
deleted = Conn(NAMESRV, timeout=15).call(216, dict(topic="Mine"))
config = Conn(NAMESRV, timeout=15).call(318, {}, b"orderMessageEnable=true\n")
print("unsigned, with the real broker up: delete a route:", deleted, "change the configuration:", config)
verdict(deleted.code != 0 and config.code != 0 and "evil" not in names)
