"""The broker trusts the address of the console. A stranger must not get that trust through the console."""
from kit import *

with tempfile.TemporaryDirectory() as home:
    os.mkdir(home + "/conf")
    with open(home + "/conf/plain_acl.yml", "w") as out:
        out.write("globalWhiteRemoteAddresses: [127.0.0.1]\naccounts: []\n")
    Server(aclEnable="true", rocketmqHome=home).start_console()
    answers = [api("clusters"), api("clusters", ("any", "thing")), api("delete-topic", name="T", typed="T")]
    verdict(all(status >= 400 and b"globalWhiteRemoteAddresses" in text for status, text in answers), *answers)
