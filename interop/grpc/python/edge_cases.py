"""Sends the odd calls of ../edge-cases.jsonl to a server and compares the codes of its answers with those
of Java's proxy. Every difference has its reason in ../differences.txt. Usage: edge_cases.py HOST:PORT"""

import json
import pathlib
import sys

import grpc
from google.protobuf import json_format
from rocketmq.grpc_protocol import definition_pb2 as definition
from rocketmq.grpc_protocol import service_pb2 as service
from rocketmq.grpc_protocol import service_pb2_grpc as stubs

HERE = pathlib.Path(__file__).parent.parent
ANSWER_SECONDS = 15


def request_of(case):
    """The request; those with long bodies are made here."""
    kind = {"Telemetry": "TelemetryCommand"}.get(case["rpc"], case["rpc"] + "Request")
    request, given = getattr(service, kind)(), case["request"]
    if "left_out" in given:
        length = (4 << 20) + (1 if "+1" in case["case"] else 0)
        message = request.messages.add(body=b"x" * length)
        message.topic.name, message.system_properties.message_id = "NormalT", "01" * 17
    else:
        json_format.ParseDict(given, request, ignore_unknown_fields=True)
    if case["rpc"] == "ReceiveMessage" and "deadline" not in case["case"]:
        # The code of an empty answer is the same after a short wait.
        request.long_polling_timeout.FromMilliseconds(200)
    return request


def code_of(stub, number, case):
    name = case["case"]
    headers = [("x-mq-client-version", "5.2.0")]
    if "without client id" not in name:
        headers.append(("x-mq-client-id", f"edge-{number}"))
    if "no language" not in name:
        headers.append(("x-mq-language", "KLINGON" if "unknown language" in name else "JAVA"))
    timeout = {"receive deadline 3s": 3, "receive no deadline": None}.get(name, ANSWER_SECONDS)
    call, request = getattr(stub, case["rpc"]), request_of(case)
    try:
        if case["rpc"] == "Telemetry":
            answer = next(call(iter([request]), metadata=headers, timeout=timeout))
        else:
            answer = call(request, metadata=headers, timeout=timeout)
            if hasattr(answer, "__next__"):
                answer = next(answer)
        return definition.Code.Name(answer.status.code)
    except grpc.RpcError as error:
        return "grpc " + error.code().name


def main():
    limits = [("grpc.max_receive_message_length", -1), ("grpc.max_send_message_length", -1)]
    stub = stubs.MessagingServiceStub(grpc.insecure_channel(sys.argv[1], limits))
    lines = (HERE / "differences.txt").read_text().splitlines()
    reasons = dict(line.split(": ", 1) for line in lines if ": " in line and line[0] != "#")
    wrong = 0
    for number, line in enumerate((HERE / "edge-cases.jsonl").read_text().splitlines()):
        case = json.loads(line)
        code, java = code_of(stub, number, case), case["local"]["code"]
        reason = reasons.pop(f"{case['case']} -> {code}", None)
        if code != java and reason is None:
            wrong += 1
            print(f"{case['case']} -> {code}: Java {java}")
    for unused in reasons:
        wrong += 1
        print(f"no longer so: {unused}")
    sys.exit(min(wrong, 1))


main()
