// The audit log of the brokers.
import { type Paged, useData } from "../api";
import { Fold, Head, Note, Time, When } from "../parts";
import { here, refine } from "../state";
import { type Column, Grid, Pager, Search } from "../table";
import { UNKNOWN, capital, distinct, some, t } from "../words";
import { permissions } from "./topics";

type Change = {
    time: number;
    user: string;
    address: string;
    action: string;
    target: string;
    old: string;
    new: string;
    brokers: string[];
};
export type Log = Paged<Change> & { missing: string[] };

const ACTIONS: Record<string, [string, string]> = {
    "create topic": ["created the topic", "创建了主题"],
    "change topic": ["changed the topic", "修改了主题"],
    "delete topic": ["deleted the topic", "删除了主题"],
    "create group": ["created the group", "创建了消费组"],
    "change group": ["changed the group", "修改了消费组"],
    "delete group": ["deleted the group", "删除了消费组"],
    "create user": ["created the user", "创建了用户"],
    "change user": ["changed the user", "修改了用户"],
    "delete user": ["deleted the user", "删除了用户"],
    "create rules": ["created rules for", "创建了规则"],
    "change rules": ["changed the rules of", "修改了规则"],
    "delete rules": ["deleted the rules of", "删除了规则"],
    "reset offsets": ["reset the offsets of", "重置了位点"],
    "skip message": ["skipped a message of", "跳过了一条消息，消费组"],
    "resend dead letters": ["sent dead letters again to", "重新发送了死信，消费组"],
    "dismiss dead letters": ["dismissed dead letters of", "忽略了死信，消费组"],
    "change subscription": ["changed the subscription", "修改了订阅"],
    "change configuration": ["changed the configuration of", "修改了配置"],
    "hand over master": ["moved the master of", "切换了主节点"],
    "take over master": ["took over as master of", "接管了主节点"],
    "transfer leader": ["moved the leader of", "转移了 Leader"],
    "add member": ["added a member to", "添加了成员"],
    "remove member": ["removed a member from", "移除了成员"],
};

const KEYS: Record<string, [string, string]> = {
    "handled.offset": ["handled up to offset", "已处理到位点"],
    "handled.resent": ["sent again", "重新发送条数"],
};

const host = (change: Change) => change.address.replace(/:\d+$/, "");
const deed = ({ action, target }: Change) =>
    `${action in ACTIONS ? t(...ACTIONS[action]) : `${action}:`} ${/offsets|subscription|skip/.test(action) ? target.replace(/@(.*)/, t(" on $1", "（主题 $1）")) : target}`;
export const sentence = (change: Change) => `${change.user || host(change)} ${deed(change)}`;

/** "size=6" and "size=4" become "size: 6 → 4". */
export function differences(change: Change) {
    const read = (text: string) =>
        new Map(
            text
                .split(/, (?=[^,=]+=)/)
                .filter(Boolean)
                .map((pair) => pair.split(/=(.*)/s, 2) as [string, string]),
        );
    const [old, now] = [read(change.old), read(change.new)];
    return distinct([...old.keys(), ...now.keys()]).map((key) => {
        const words = (value = UNKNOWN) =>
            (key === "perm" && permissions().find(([perm]) => perm === value)?.[1]) || value;
        return `${key in KEYS ? t(...KEYS[key]) : key}: ${old.has(key) ? `${words(old.get(key))} → ` : ""}${words(now.get(key))}`;
    });
}

function values(change: Change) {
    const lines = differences(change).map((line) => <p>{line}</p>);
    return lines.length > 3 ? (
        <Fold key={change.time} class="values" title={t(some(lines.length, "value"), `${lines.length} 项`)}>
            {lines}
        </Fold>
    ) : (
        lines
    );
}

export function Changes() {
    const loaded = useData<Log>("changes", here().params);
    const columns: Column<Change>[] = [
        { title: t("Change", "变更"), cell: (row) => capital(deed(row)) },
        { title: t("Old → new", "旧值 → 新值"), class: "left long", cell: values },
        { title: t("User", "用户"), class: "left", cell: (row) => row.user || UNKNOWN },
        { title: t("From", "来源"), class: "left", cell: host },
        {
            title: t("Brokers", "Broker"),
            class: "far",
            cell: (row) => <span title={row.brokers.join(", ")}>{row.brokers.length}</span>,
        },
        { title: t("Time", "时间"), cell: (row) => <Time at={row.time} to="second" /> },
    ];
    return (
        <>
            <Head title={t("Changes", "变更记录")} live={loaded} />
            <div class="tools">
                <Search label={t("User, name or value", "用户、名称或值")} />
            </div>
            <When of={loaded}>
                {(log) => (
                    <>
                        {log.total ? (
                            <div class="table">
                                <Grid columns={columns} rows={log.rows} />
                                <Pager of={log} turn={(page) => refine({ page })} />
                            </div>
                        ) : (
                            <Note
                                sign="changes"
                                title={t("No changes found", "未找到变更")}
                                text={t(
                                    "Brokers note every change here, also those by mqadmin.",
                                    "Broker 会在此记录每一次变更，包括通过 mqadmin 进行的变更。",
                                )}
                            />
                        )}
                        {log.missing.map((cause) => (
                            <p class="aside warn">
                                {t(`Changes may be missing: ${cause}`, `记录可能不完整：${cause}`)}
                            </p>
                        ))}
                    </>
                )}
            </When>
        </>
    );
}
