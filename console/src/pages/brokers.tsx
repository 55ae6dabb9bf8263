import { type Cluster, type Node, post, useCluster, useData } from "../api";
import { FindingsOf, colourOf, withRelated } from "../findings";
import { Dialog, Differences, Effect, Input, Opens, Select, useField } from "../forms";
import { Count, Head, Link, Note, Section, When } from "../parts";
import { type Column, Search, Table, actions, param } from "../table";
import { UNKNOWN, bytes, capital, percent, some, span, t } from "../words";

type Member = {
    id: string;
    address: string;
    votes: boolean;
    isLeader: boolean;
    lagBytes?: number;
    trouble?: string;
};
type Raft = { term: number; leader?: string; warning?: string; members: Member[] };

/** Master and slave are not asked at the same instant, so a small difference means nothing. */
const IN_SYNC_BYTES = 1e6;

export const role = (node: Node) => (node.id ? t("Slave", "从节点") : t("Master", "主节点"));
export const diskColour = (node: Node, cluster: Cluster) =>
    colourOf(
        withRelated(cluster).filter(
            (one) => one.code.startsWith("disk-") && one.of === `${node.name}:${node.id}`,
        ),
    );

export function Copying({ node, cluster }: { node: Node; cluster: Cluster }) {
    const has = (code: string) =>
        withRelated(cluster).some(
            (one) => one.code === code && ["", ":0", `:${node.id}`].some((id) => one.of === node.name + id),
        );
    if (node.silent) return <span class="bad">{t("does not answer", "没有响应")}</span>;
    if (!node.id) return <span class="dim">{t("answers", "正常")}</span>;
    if (node.behind === null) return <span class="warn">{t("has no master", "没有主节点")}</span>;
    if (has("slave-not-following")) return <span class="warn">{t("does not follow", "未在复制")}</span>;
    return (
        <span class={has("replication-lag") ? "warn" : ""}>
            {node.behind < IN_SYNC_BYTES
                ? t("in sync", "已同步")
                : t(`${bytes(node.behind)} behind`, `落后 ${bytes(node.behind)}`)}
        </span>
    );
}

const Move = (props: { name: string; from?: string; to: string; move: () => Promise<unknown> }) => (
    <Opens plain word={t("Make master", "设为主节点")}>
        <Dialog
            careful
            harm
            title={t(`Move the master of ${props.name}?`, `切换 ${props.name} 的主节点？`)}
            word={t("Move the master", "切换主节点")}
            act={() =>
                props
                    .move()
                    .then(() =>
                        t(
                            `${props.to} is the master of ${props.name} now.`,
                            `${props.to} 现在是 ${props.name} 的主节点。`,
                        ),
                    )
            }
        >
            <Effect colour="warn">
                <Differences rows={[[t("Master", "主节点"), props.from ?? UNKNOWN, props.to]]} />
                <p>
                    {t(
                        "The new master catches up first. Sends wait for a moment, and the old master then follows it.",
                        "新的主节点会先追平数据。发送会短暂等待，之后原主节点成为从节点。",
                    )}
                </p>
            </Effect>
        </Dialog>
    </Opens>
);

function Nodes({ nodes, cluster }: { nodes: Node[]; cluster: Cluster }) {
    const several = cluster.nodes.some((node) => node.cluster !== cluster.nodes[0].cluster);
    const columns: Column<Node>[] = [
        {
            title: "Broker",
            cell: (row) => (
                <>
                    <Link to="broker" name={row.name} />
                    <small>{row.addr}</small>
                    {several && <small>{row.cluster}</small>}
                </>
            ),
        },
        { title: t("Role", "角色"), class: "left", cell: (row) => `${role(row)} ${row.id || ""}` },
        { title: t("State", "状态"), class: "left", cell: (row) => <Copying node={row} cluster={cluster} /> },
        { title: t("In /s", "流入/秒"), cell: (row) => <Count n={row.in} /> },
        { title: t("Out /s", "流出/秒"), class: "far", cell: (row) => <Count n={row.out} /> },
        {
            title: t("Disk", "磁盘"),
            cell: (row) => <span class={diskColour(row, cluster)}>{percent(row.disk)}</span>,
        },
        {
            title: t("Full in", "预计写满"),
            cell: (row) => (row.fullIn === null ? UNKNOWN : span(row.fullIn)),
        },
        { title: t("Version", "版本"), class: "far", cell: (row) => row.version ?? UNKNOWN },
        actions(({ name, id, addr, elects, silent }) => {
            const master = nodes.find((node) => node.name === name && !node.id && !node.silent);
            return (
                master &&
                id > 0 &&
                !elects &&
                !silent && (
                    <Move
                        name={name}
                        from={master.addr}
                        to={addr}
                        move={() => post("switch", { name, to: addr })}
                    />
                )
            );
        }),
    ];
    return <Table columns={columns} rows={nodes} />;
}

const number = (id: string) => Number(id.replace(/\D/g, ""));

function AddMember({ name, raft }: { name: string; raft: Raft }) {
    const [id, address] = [
        useField(`n${Math.max(...raft.members.map((one) => number(one.id))) + 1}`),
        useField(""),
    ];
    const act = async () => {
        await post("raft", { name, action: "add", member: number(id.value), address: address.value });
        return t(`${id.value} is a member of ${name} now.`, `${id.value} 现在是 ${name} 的成员。`);
    };
    return (
        <Dialog
            title={t(`Add a member to ${name}`, `向 ${name} 添加成员`)}
            about={t(
                "Start the new broker first. It votes after it has received the log. If that takes more than a minute, use skua raft add.",
                "请先启动新的 Broker。它收到全部日志后才参与投票。如需一分钟以上，请使用 skua raft add。",
            )}
            word={t("Add member", "添加成员")}
            act={act}
        >
            <div class="two">
                <Input label={t("Member", "成员")} field={id} required pattern="[a-z]?\d+" />
                <Input
                    label={t("Address of its peer port", "成员间通信地址")}
                    field={address}
                    required
                    placeholder="10.0.0.4:40911"
                />
            </div>
        </Dialog>
    );
}

function RemoveMember({ name, raft, id }: { name: string; raft: Raft; id: string }) {
    const voters = raft.members.filter((one) => one.votes && one.id !== id).length;
    const spare = Math.max(0, Math.floor((voters - 1) / 2));
    const act = async () => {
        await post("raft", { name, action: "remove", member: number(id) });
        return t(`${id} was removed from ${name}.`, `已从 ${name} 移除 ${id}。`);
    };
    return (
        <Dialog
            title={t(`Remove ${id} from ${name}?`, `从 ${name} 移除 ${id}？`)}
            word={t("Remove member", "移除成员")}
            typed={id}
            act={act}
        >
            <Effect
                colour="bad"
                title={t(
                    `${some(voters, "voting member")} will be left.`,
                    `将剩下 ${voters} 个有投票权的成员。`,
                )}
            >
                {spare
                    ? t(
                          `The group can then lose ${some(spare, "member")}.`,
                          `之后该组可容忍 ${spare} 个成员故障。`,
                      )
                    : t(
                          "The group then stops if one more member fails.",
                          "之后只要再有一个成员故障，该组就会停止服务。",
                      )}
            </Effect>
        </Dialog>
    );
}

function Members({ name }: { name: string }) {
    const loaded = useData<Raft>("raft", { name });
    const columns = (raft: Raft): Column<Member>[] => [
        {
            title: t("Member", "成员"),
            cell: (row) => (
                <>
                    {row.id} <small>{row.address}</small>
                </>
            ),
        },
        {
            title: t("State", "状态"),
            class: "left long",
            cell: (row) =>
                row.trouble ? (
                    <span class="warn">{row.trouble}</span>
                ) : row.isLeader ? (
                    t("leads", "Leader")
                ) : row.votes ? (
                    t("follows and votes", "跟随并参与投票")
                ) : (
                    t("receives the log", "正在接收日志")
                ),
        },
        { title: t("Behind", "落后"), cell: (row) => bytes(row.lagBytes) },
        actions(
            ({ id, isLeader, votes }) =>
                !isLeader && (
                    <>
                        {votes && (
                            <Move
                                name={name}
                                from={raft.leader}
                                to={id}
                                move={() => post("raft", { name, action: "transfer", member: number(id) })}
                            />
                        )}
                        <Opens plain word={t("Remove", "移除")}>
                            <RemoveMember name={name} raft={raft} id={id} />
                        </Opens>
                    </>
                ),
        ),
    ];
    return (
        <Section
            title={t("Members of the Raft group", "Raft 组成员")}
            beside={
                loaded.data && (
                    <Opens word={t("Add member", "添加成员")}>
                        <AddMember name={name} raft={loaded.data} />
                    </Opens>
                )
            }
        >
            <When of={loaded}>
                {(raft) => (
                    <>
                        <Table columns={columns(raft)} rows={raft.members} />
                        {raft.warning && <p class="aside warn">{capital(raft.warning)}</p>}
                    </>
                )}
            </When>
        </Section>
    );
}

function Details({ nodes }: { nodes: Node[] }) {
    const addr = param("addr").value || (nodes.find((node) => !node.silent) ?? nodes[0]).addr;
    const part = param("part").value || "config";
    const loaded = useData<Record<string, Record<string, string>>>("broker", { addr });
    const columns: Column<string[]>[] = [
        { title: t("Key", "键"), cell: (row) => row[0] },
        { title: t("Value", "值"), class: "left long", cell: (row) => row[1] },
    ];
    const fits = ([key]: string[]) => key.toLowerCase().includes(param("search").value.toLowerCase());
    return (
        <Section title={t("Configuration and counters", "配置与计数器")}>
            <div class="tools">
                <Search />
                <Select
                    bare
                    label={t("Show", "显示")}
                    field={{ ...param("part"), value: part }}
                    options={[
                        ["config", t("Configuration", "配置")],
                        ["status", t("Counters", "计数器")],
                    ]}
                />
                <Select
                    bare
                    label={t("Address", "地址")}
                    field={{ ...param("addr"), value: addr }}
                    options={nodes.map((node) => [node.addr])}
                />
            </div>
            <When of={loaded}>
                {(data) => <Table columns={columns} rows={Object.entries(data[part] ?? {}).filter(fits)} />}
            </When>
        </Section>
    );
}

export function Broker({ name }: { name: string }) {
    const loaded = useCluster();
    return (
        <>
            <Head title={name} crumb={["brokers", t("Brokers", "Broker")]} live={loaded} />
            <FindingsOf kind="broker" name={name} />
            <When of={loaded}>
                {(cluster) => {
                    const nodes = cluster.nodes.filter((node) => node.name === name);
                    if (!nodes.length)
                        return (
                            <Note
                                sign="brokers"
                                title={t("No broker has this name", "没有此名称的 Broker")}
                            />
                        );
                    return (
                        <>
                            <Nodes nodes={nodes} cluster={cluster} />
                            {nodes.some((node) => node.elects) && <Members name={name} />}
                            <Details nodes={nodes} />
                        </>
                    );
                }}
            </When>
        </>
    );
}

export function Brokers() {
    const loaded = useCluster();
    const columns: Column<[string, boolean]>[] = [
        { title: t("Address", "地址"), cell: ([addr]) => addr },
        {
            title: t("State", "状态"),
            cell: ([, up]) => (
                <span class={up ? "dim" : "bad"}>
                    {up ? t("answers", "正常") : t("does not answer", "没有响应")}
                </span>
            ),
        },
    ];
    return (
        <>
            <Head title={t("Brokers", "Broker")} live={loaded} />
            <When of={loaded}>
                {(cluster) => (
                    <>
                        <Nodes nodes={cluster.nodes} cluster={cluster} />
                        <Section title={t("Name servers", "NameServer")}>
                            <Table columns={columns} rows={cluster.nameServers} />
                        </Section>
                    </>
                )}
            </When>
        </>
    );
}
