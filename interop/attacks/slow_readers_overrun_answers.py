"""mallory pulls a long message on new connections, and reads each answer just fast enough. She overruns the pool of
answers once, and then keeps it full. The requests that have had to wait in that moment must be served."""
from kit import *
from concurrent.futures import ThreadPoolExecutor
POOL, SIZE = 64 * MIB, 4 * MIB - 4096
server, alice, mallory, _ = tenants(memoryLimitMiB=512)
with server:
    assert mallory.message("Mine", bytes(SIZE)).code == 0
    pull = frame(11, dict(consumerGroup="MineG", topic="Mine", queueId=0, queueOffset=0, maxMsgNums=1, sysFlag=4,
                          subscription="*"), user=mallory.user)
    held = lambda: metric(r'skua_memory_pool_bytes\{.*pool="answers')
    unread, burst, ramp_ends = {}, threading.Event(), time.time() + 5

    def read():
        while True:
            start = time.time()
            for sock in list(unread):
                try:
                    wanted = 200_000
                    while wanted > 0:
                        got = len(sock.recv(wanted)) or SIZE
                        wanted, unread[sock] = wanted - got, unread[sock] - got
                except BlockingIOError:
                    pass
                except OSError:
                    unread[sock] = 0
                if unread[sock] <= 0:
                    sock.close()
                    del unread[sock]
            time.sleep(max(0, .25 - (time.time() - start)))

    def add():
        sock = socket.socket()
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 128 << 10)
        sock.connect(("127.0.0.1", BROKER))
        sock.sendall(pull)
        sock.settimeout(.15)
        try:
            sock.recv(1, socket.MSG_PEEK)
        except OSError:
            return sock.close()
        sock.setblocking(False)
        unread[sock] = SIZE
        return True

    def fill():
        while True:
            if burst.is_set():
                while add() and held() <= 2.25 * POOL:
                    pass
                burst.clear()
                time.sleep(.5)
            if held() < 2 * POOL:
                add()
            time.sleep(.1 if time.time() < ramp_ends else .01)

    for work in read, fill:
        threading.Thread(target=work, daemon=True).start()
    time.sleep(8)
    burst.set()
    until(lambda: not burst.is_set(), 5, .002)
    full, start = held(), time.time()
    alice.sock.settimeout(15)
    calls = [lambda: alice.pull("VictimG", "Victim"), lambda: Conn(user=alice.user, timeout=15).message("Victim"),
             lambda: Conn(user=ADMIN, timeout=15).call(3005)]
    failures = [it.exception() for it in [ThreadPoolExecutor().submit(call) for call in calls]]
    verdict(not any(failures) and full > POOL, failures,
            f"the others wait {time.time() - start:.1f} s for a pool with {full // MIB} MiB")
