"""A tenant subscribes to as many lite topics as it can get. Other tenants must still be able to subscribe."""
from kit import *

s, alice, mallory, _ = tenants(enableLmq="true", enableMultiDispatch="true", maxLiteSubscriptionCount=1000)


def subscribes(user, topic, count, action):
    entry = dict(action=action, clientId=f"{action}{count}", group=topic + "G", topic=topic,
                 liteTopicSet=[str(n) for n in range(count)])
    return user.call(200071, {}, json.dumps(dict(subscriptionSet=[entry])).encode()).code == 0


ACTIONS = "PARTIAL_ADD", "COMPLETE_ADD"
got = sum(1 << n for n in range(11, -1, -1) for action in ACTIONS if subscribes(mallory, "Mine", 1 << n, action))
verdict(got > 800 and all(subscribes(alice, "Victim", 10, action) for action in ACTIONS), f"mallory has {got}")
