"""Makes containers from compose files and Kubernetes manifests.

`image_for` returns the image that replaces a name, or None for other programs, which are left out.
"""
import re
import shlex
import shutil
from collections import defaultdict

from engine import Container, Pod, new_folder


def compose(document, folder, image_for):
    volumes = defaultdict(new_folder)

    def mount(source, path, mode=""):
        # Mounts are copies, so that the user's files do not change.
        own = volumes[source]
        if "/" in source and (folder / source).is_file():
            own = shutil.copy(folder / source, own / "file")
        elif source.startswith(".") and (folder / source).is_dir():
            shutil.copytree(folder / source, own, dirs_exist_ok=True)
        return own, path, mode == "ro"

    def words(command):
        split = shlex.split(command) if isinstance(command, str) else command or []
        return [word.replace("$$", "$") for word in split]

    for name, service in document["services"].items():
        if not (image := image_for(service["image"])):
            continue
        given = service.get("environment", {})
        pairs = given.items() if isinstance(given, dict) else (pair.split("=", 1) for pair in given)
        test = service.get("healthcheck", {}).get("test", "true")
        kind, *test = ["CMD-SHELL", test] if isinstance(test, str) else test
        yield Container(
            Pod(service.get("hostname", name), name, service.get("container_name", name)),
            image, words(service.get("entrypoint")), words(service.get("command")),
            {key: str(value) for key, value in pairs},
            [mount(*volume.split(":")) for volume in service.get("volumes", [])],
            [["sh", "-c"] * (kind == "CMD-SHELL") + words(test)],
            service.get("user"), service.get("working_dir"))


def kubernetes(documents, image_for):
    def named(*kinds):
        return {one["metadata"]["name"]: one for one in documents if one["kind"] in kinds}

    for name, workload in named("Deployment", "StatefulSet").items():
        template = workload["spec"]["template"]
        labels = template.get("metadata", {}).get("labels", {}).items()
        for index in range(workload["spec"].get("replicas", 1)):
            pod = Pod(f"{name}-{index}")
            for service, of in named("Service").items():
                if of["spec"]["selector"].items() <= labels:
                    for domain in ["", ".default", ".default.svc", ".default.svc.cluster.local"]:
                        pod.names += [service + domain, f"{name}-{index}.{service}{domain}"]
            yield from containers_of(pod, template["spec"], named("ConfigMap"), image_for)


def containers_of(pod, spec, config_maps, image_for):
    assert "initContainers" not in spec, "initContainers are not supported"
    fields = {"metadata.name": pod.names[0], "metadata.namespace": "default", "status.podIP": pod.ip}
    fields["metadata.labels['apps.kubernetes.io/pod-index']"] = pod.names[0].split("-")[-1]
    volumes = defaultdict(new_folder)
    for volume in filter(lambda volume: "configMap" in volume, spec.get("volumes", [])):
        for key, text in config_maps[volume["configMap"]["name"]]["data"].items():
            (volumes[volume["name"]] / key).write_text(text)
            (volumes[volume["name"]] / key).chmod(volume["configMap"].get("defaultMode", 0o644))
    read_only = set(volumes)

    def mount(of):
        source = volumes[of["name"]] / of.get("subPath", "")
        if not source.exists():
            source.mkdir(parents=True)
            source.chmod(0o777)
        return source, of["mountPath"], of["name"] in read_only

    def expand(text):
        return re.sub(r"\$\((\w+)\)", lambda found: variables.get(found[1], found[0]), str(text))

    for container in spec["containers"]:
        if not (image := image_for(container["image"])):
            continue
        variables = {}
        for variable in container.get("env", []):
            path = "valueFrom" in variable and variable["valueFrom"]["fieldRef"]["fieldPath"]
            variables[variable["name"]] = fields[path] if path else expand(variable["value"])
        security = {**spec.get("securityContext", {}), **container.get("securityContext", {})}
        yield Container(
            pod, image, *([expand(word) for word in container.get(key, [])] for key in ["command", "args"]),
            variables, [mount(of) for of in container.get("volumeMounts", [])],
            list(probes_of(pod, container)), security.get("runAsUser"), container.get("workingDir"))


def probes_of(pod, container):
    ports = {port.get("name"): port["containerPort"] for port in container.get("ports", [])}
    probes = [probe for key, probe in container.items() if key.endswith("Probe")]
    for probe in probes + [container.get("lifecycle", {}).get("postStart", {})]:
        if of := probe.get("exec"):
            yield of["command"]
        elif of := probe.get("tcpSocket"):
            yield ["bash", "-c", f"</dev/tcp/{pod.ip}/{ports.get(of['port'], of['port'])}"]
        elif of := probe.get("httpGet"):
            yield ["wget", "-qO-", f"{pod.ip}:{ports.get(of['port'], of['port'])}{of['path']}"]
