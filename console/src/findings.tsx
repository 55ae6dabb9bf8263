// The doctor's findings: what is wrong, what it means, what to do.
import type { Cluster, Finding, GroupRow } from "./api";
import { Copy, Link } from "./parts";
import { Sign } from "./sign";
import { capital, clock, exact, since, some, span, t } from "./words";

/** Titles, with @ for the name, and remedies in Chinese. The doctor itself speaks English. */
const WORDS: Record<string, [english: string, chinese: string, remedy: string]> = {
    "name-server-dead": [
        "The name server @ does not answer",
        "NameServer @ 没有响应",
        "请启动它，或将它从所有列表中移除。",
    ],
    "name-servers-disagree": [
        "Name servers disagree: @",
        "NameServer 信息不一致：@",
        "每个 Broker 的 namesrvAddr 都必须列出所有 NameServer。",
    ],
    "no-broker": [
        "No broker is registered: @",
        "没有已注册的 Broker：@",
        "请检查 Broker 是否在运行，以及 namesrvAddr 是否正确。",
    ],
    "broker-unreachable": [
        "@ does not answer",
        "@ 没有响应",
        "请检查 brokerIP1、防火墙，以及 Broker 是否在运行。",
    ],
    "broker-gone": [
        "@ has lost a member",
        "@ 失去了一个成员",
        "请重新启动它。如果是有意移除，此提示将在一小时后消失。",
    ],
    "address-loopback": [
        "Other machines cannot reach @",
        "其他机器无法访问 @",
        "请将 brokerIP1 设为客户端可访问的地址。",
    ],
    "no-master": ["@ has no master", "@ 没有主节点", "请启动主节点，或将一个从节点设为主节点。"],
    "not-ready": ["@ cannot do its work", "@ 未就绪", "请查看 Broker 的日志。"],
    permission: [
        "@ is partly closed to clients",
        "@ 限制了客户端的读写",
        "如非有意，请将 brokerPermission 设为 6。",
    ],
    "clock-apart": ["The clock of @ is wrong", "@ 的时钟不准", "请使用 NTP 同步时钟。"],
    "master-without-slave": ["@ runs without its slave", "@ 没有同步的从节点", "请启动从节点。"],
    "replication-lag": ["A slave of @ is behind", "@ 的从节点复制落后", "请检查从节点的磁盘和网络。"],
    "slave-not-following": [
        "A slave of @ does not follow",
        "@ 的从节点没有在复制",
        "请查看从节点的日志，并检查 haMasterAddress 和 haListenPort。",
    ],
    "raft-peers": ["@ needs three or five members", "@ 的成员数量不合适", "请使用三个或五个成员。"],
    "raft-list-differs": ["@ has other members than its file lists", "@ 的成员与配置文件不一致", ""],
    "raft-member-silent": [
        "A member of @ is silent",
        "@ 的一个成员没有响应",
        "请启动该成员，并检查它的端口。",
    ],
    "disk-full": ["The disk of @ is nearly full", "@ 的磁盘即将写满", "请扩容，或缩短 fileReservedTime。"],
    "disk-fills": ["The disk of @ fills up", "@ 的磁盘用量增长很快", "请扩容，或缩短 fileReservedTime。"],
    "dispatch-behind": ["@ delivers new messages late", "@ 的新消息投递有延迟", "请检查磁盘。"],
    descriptors: ["@ may open too few files", "@ 可打开的文件数太少", "请调高 LimitNOFILE 并重启。"],
    "topic-missing": [
        "Topics differ between masters: @",
        "各主节点的主题不一致：@",
        "请在所有主节点上创建该主题。",
    ],
    "access-differs": ["@ lacks users or rules", "@ 缺少用户或规则", "请将用户和规则复制到该 Broker。"],
    "subscriptions-differ": [
        "The clients of @ subscribe differently",
        "@ 的客户端订阅不一致",
        "请让所有客户端使用相同的订阅。",
    ],
    "config-inert": ["A setting of @ has no effect", "@ 的某项配置不起作用", "请参阅配置文档。"],
};

export const colourOf = (findings: Finding[]) =>
    findings.some((one) => one.level === "critical")
        ? "bad"
        : findings.some((one) => one.level === "warning")
          ? "warn"
          : "";

/** The page and the name of the group or broker that a finding is about. */
export function subject(finding: Finding, cluster: Cluster): [string, string] | undefined {
    if (finding.group || finding.code === "subscriptions-differ") return ["group", finding.of];
    const name = finding.of.replace(/:\d+$/, "");
    return cluster.nodes.some((node) => node.name === name) ? ["broker", name] : undefined;
}

export function clientsLeft({ gone, goneAt, clients }: GroupRow) {
    const all = gone + (clients ?? 0);
    if (goneAt && all === 1)
        return t(`Its only client left at ${clock(goneAt)}`, `唯一的客户端于 ${clock(goneAt)} 断开`);
    return goneAt
        ? t(
              `${gone} of ${some(all, "client")} left at ${clock(goneAt)}`,
              `${all} 个客户端中有 ${gone} 个于 ${clock(goneAt)} 断开`,
          )
        : "";
}

export const waiting = (n: number) =>
    t(`${some(n, "message")} ${n === 1 ? "waits" : "wait"}`, `${exact(n)} 条消息在等待`);

/** The likeliest reason for a lag, with its remedy. */
export function whyBehind(group: GroupRow) {
    if (group.paused)
        return t(
            "It is paused. Change the group to let it consume.",
            "消费已暂停。请修改该消费组以恢复消费。",
        );
    if (group.gone)
        return t(
            `${clientsLeft(group)}. Start ${group.gone > 1 ? "them" : "it"} again.`,
            `${clientsLeft(group)}。请重新启动。`,
        );
    if (group.clients === 0)
        return t(
            "No client is connected. Start its consumers, or delete the group if nobody needs it.",
            "没有客户端连接。请启动消费者；如不再需要，请删除该消费组。",
        );
    if (group.caughtUp === 0)
        return t(
            "Its clients keep up. These are the messages of a few seconds.",
            "客户端跟得上，这只是几秒钟的消息量。",
        );
    if (group.caughtUp && group.caughtUp > 0)
        return t(`It catches up in about ${span(group.caughtUp)}.`, `预计 ${span(group.caughtUp)}后追平。`);
    if (group.rate === 0)
        return t(
            "Its clients make no progress. A stack dump shows where they wait.",
            "客户端没有进展。线程堆栈可显示它们卡在何处。",
        );
    return t(
        "Its clients are too slow. Add clients, up to the number of queues.",
        "客户端消费太慢。请增加客户端，最多与队列数相同。",
    );
}

export function FindingView({ finding, cluster }: { finding: Finding; cluster: Cluster }) {
    const { group, level } = finding;
    const [english = "@", chinese = "@", remedy = ""] = WORDS[finding.code] ?? [];
    const lag = waiting(group?.lag ?? 0);
    const [before, after] = (
        group ? t(`@ falls behind: ${lag}`, `@ 消费落后：${lag}`) : t(english, chinese)
    ).split("@");
    const about = subject(finding, cluster);
    const member = cluster.nodes.find((node) => `${node.name}:${node.id}` === finding.of);
    const [, advice, command] = finding.advice.match(/^(.*: |)(?:skua )?((?:mqadmin|raft) [^,;]*)$/) ?? [
        "",
        `${finding.advice}.`,
    ];
    return (
        <article class={`finding ${level === "critical" ? "urgent" : ""}`}>
            <Sign
                name={level === "critical" ? "bad" : level === "warning" ? "warn" : "more"}
                colour={colourOf([finding])}
            />
            <h2>
                {before}
                {about ? <Link to={about[0]} name={about[1]} /> : finding.of}
                {after}
                {member && !finding.what.includes(member.addr) && <small> {member.addr}</small>}
            </h2>
            <span class="since">{t(`for ${since(finding.since)}`, `已持续 ${since(finding.since)}`)}</span>
            {group ? (
                <p>{whyBehind(group)}</p>
            ) : (
                <>
                    <p lang="en">{capital(finding.what)}.</p>
                    <div class="remedy">
                        {t("", remedy) || capital(advice)}
                        {command && (
                            <span class="command">
                                <code>skua {command}</code>
                                <Copy quiet text={`skua ${command}`} />
                            </span>
                        )}
                    </div>
                </>
            )}
        </article>
    );
}
