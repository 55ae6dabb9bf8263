// Dead letters: messages that a group has given up.
import { useRef, useState } from "preact/hooks";
import { type GroupRow, type Paged, type Queue, post, useData } from "../api";
import { Dialog, Effect, Opens } from "../forms";
import { type Message, MessageList } from "../message";
import { Count, Head, Link, Note, When } from "../parts";
import { here } from "../state";
import { type Column, List, Search, param } from "../table";
import { exact, some, t } from "../words";
import { groupColumns } from "./groups";
import { kept } from "./topic";

/** The server takes no more in one request. */
const AT_ONCE = 64;

function Resend({ group, queues }: { group: string; queues: Queue[] }) {
    const [done, setDone] = useState(0);
    // After a failure, the button continues where it stopped.
    const work = useRef({ sent: 0, queues: structuredClone(queues) }).current;
    const [all, left] = [kept(queues), kept(work.queues)];
    const act = async () => {
        for (const queue of work.queues) {
            while (queue.min < queue.max) {
                const count = Math.min(AT_ONCE, queue.max - queue.min);
                const answer = await post<{ count: number; stopped?: string }>("dead-letters", {
                    group,
                    broker: queue.broker,
                    queueId: queue.id,
                    queueOffset: queue.min,
                    count,
                });
                queue.min += answer.stopped ? answer.count : count;
                setDone((work.sent += answer.count));
                if (answer.stopped) throw new Error(answer.stopped);
            }
        }
        return t(
            `${some(work.sent, "dead letter")} went to ${group} again.`,
            `已向 ${group} 重新发送 ${exact(work.sent)} 条死信。`,
        );
    };
    return (
        <Dialog
            careful
            title={t(`Send ${some(all, "dead letter")} again?`, `重新发送 ${exact(all)} 条死信？`)}
            word={t(`Send ${some(left, "message")}`, `发送 ${exact(left)} 条消息`)}
            act={act}
        >
            <Effect colour="warn" title={t(`Only ${group} will receive them.`, `只有 ${group} 会收到它们。`)}>
                <p>
                    {t(
                        "They also stay in this list until they expire or you delete them.",
                        "它们仍会留在此列表中，直到过期或被删除。",
                    )}
                </p>
                {done > 0 && (
                    <p>
                        {t(
                            `${exact(done)} of ${exact(all)} are sent.`,
                            `已发送 ${exact(done)} 条，共 ${exact(all)} 条。`,
                        )}
                    </p>
                )}
            </Effect>
        </Dialog>
    );
}

const None = () => (
    <Note
        sign="dead"
        title={t("No dead letters", "没有死信")}
        text={t(
            "A message comes here when a group has failed at all its retries.",
            "消费组的所有重试都失败后，消息会出现在这里。",
        )}
    />
);

function Letters({ group }: { group: string }) {
    const key = param("search").value.trim();
    const loaded = useData<{ queues: Queue[]; messages: Message[] }>("dead-letters", { group, key }, 0);
    const queues = loaded.data?.queues ?? [];
    const all = kept(queues);
    const remove = async () => {
        const name = `%DLQ%${group}`;
        await post("delete-topic", { name, typed: name });
        return t(`The dead letters of ${group} were deleted.`, `已删除 ${group} 的死信。`);
    };
    const one = ({ broker, queueId: id, queueOffset: min }: Message) => (
        <Opens word={t("Send again", "重新发送")}>
            <Resend group={group} queues={[{ broker, id, min, max: min + 1, last: 0 }]} />
        </Opens>
    );
    return (
        <>
            <Head title={group} crumb={["dead", t("Dead letters", "死信")]}>
                {all > 0 && (
                    <>
                        <Opens word={t("Delete all", "全部删除")}>
                            <Dialog
                                title={t(`Delete the dead letters of ${group}?`, `删除 ${group} 的死信？`)}
                                word={t("Delete dead letters", "删除死信")}
                                typed={group}
                                act={remove}
                            >
                                <Effect
                                    colour="bad"
                                    title={t(
                                        `${some(all, "message")} will be lost.`,
                                        `将丢失 ${exact(all)} 条消息。`,
                                    )}
                                >
                                    {t(
                                        "Dead letters that came after you opened this page are lost too.",
                                        "打开本页之后新增的死信也会丢失。",
                                    )}
                                </Effect>
                            </Dialog>
                        </Opens>
                        <Opens main word={t(`Send all ${exact(all)} again`, `重新发送全部 ${exact(all)} 条`)}>
                            <Resend group={group} queues={queues} />
                        </Opens>
                    </>
                )}
            </Head>
            <div class="tools">
                <Search label={t("Key of a message", "消息的 Key")} />
            </div>
            <When of={loaded}>
                {({ messages }) =>
                    all ? (
                        <>
                            {messages.length > 0 && <MessageList messages={messages} action={one} />}
                            <p class="aside dim">
                                {t(
                                    `${messages.length} of ${some(all, "dead letter")}, the newest first.`,
                                    `共 ${exact(all)} 条死信，显示最新的 ${messages.length} 条。`,
                                )}
                            </p>
                        </>
                    ) : (
                        <None />
                    )
                }
            </When>
        </>
    );
}

function Owners() {
    const loaded = useData<Paged<GroupRow>>("groups", {
        sort: "dead",
        ...here().params,
        kind: "dead",
        system: true,
    });
    const usual = groupColumns();
    const columns: Column<GroupRow>[] = [
        { ...usual.name, cell: (row) => <Link to="dead" name={row.name} /> },
        { title: t("Dead letters", "死信"), sort: "dead", cell: (row) => <Count n={row.dead} /> },
        usual.lag,
        usual.clients,
    ];
    return (
        <>
            <Head title={t("Dead letters", "死信")} live={loaded} />
            <List of={loaded} columns={columns} sort="dead" empty={<None />} />
        </>
    );
}

export const DeadLetters = ({ name }: { name: string }) => (name ? <Letters group={name} /> : <Owners />);
