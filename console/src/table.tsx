// Tables. Narrow windows show their rows as cards, so the roles must be written out.
import { useRef, useState } from "preact/hooks";
import type { Loaded, Paged } from "./api";
import { type Field, Select, bound } from "./forms";
import { type Children, Note, When } from "./parts";
import { here, refine } from "./state";
import { exact, t } from "./words";

/** Classes: `far` goes on narrow windows, `left` is text, `long` may wrap. */
export type Column<T> = { title: string; cell: (row: T) => Children; class?: string; sort?: string };
type Order = { sort: string; up: boolean };
const PAGE = 50;

export const actions = <T,>(cell: (row: T) => Children): Column<T> => ({
    title: t("Actions", "操作"),
    class: "actions",
    cell,
});

export function Grid<T>(props: { columns: Column<T>[]; rows: T[]; order?: Order }) {
    const { columns, order } = props;
    const name = columns.some((column) => column.class === "trend") ? "name" : "name full";
    const head = ({ title, sort, class: kind }: Column<T>, at: number) => {
        const active = order && order.sort === sort;
        return (
            <th
                role="columnheader"
                class={at ? kind : "left"}
                aria-sort={active ? (order.up ? "ascending" : "descending") : undefined}
            >
                {order && sort ? (
                    <button onClick={() => refine({ sort, up: active ? !order.up : sort === "name" })}>
                        {title}
                    </button>
                ) : (
                    <span class={kind === "actions" ? "hidden" : ""}>{title}</span>
                )}
            </th>
        );
    };
    return (
        <table role="table">
            <thead>
                <tr role="row">{columns.map(head)}</tr>
            </thead>
            <tbody>
                {props.rows.map((row) => (
                    <tr role="row">
                        {columns.map(({ title, cell, class: kind }, at) => (
                            <td
                                role="cell"
                                class={at ? kind : name}
                                data-label={at && kind !== "trend" && kind !== "actions" ? title : undefined}
                            >
                                {cell(row)}
                            </td>
                        ))}
                    </tr>
                ))}
            </tbody>
        </table>
    );
}

export function Pager({
    of: { total, page, pageSize },
    turn,
}: {
    of: Omit<Paged<never>, "rows">;
    turn: (page: number) => void;
}) {
    const [first, last, all] = [page * pageSize + 1, Math.min(total, (page + 1) * pageSize), total].map(
        exact,
    );
    return (
        <div class="pager">
            <span>{t(`${first} to ${last} of ${all}`, `第 ${first} 至 ${last} 项，共 ${all} 项`)}</span>
            {total > pageSize && (
                <>
                    <button class="button" disabled={!page} onClick={() => turn(page - 1)}>
                        {t("Back", "上一页")}
                    </button>
                    <button class="button" disabled={last === all} onClick={() => turn(page + 1)}>
                        {t("Next", "下一页")}
                    </button>
                </>
            )}
        </div>
    );
}

/** A table of rows that the browser has. */
export function Table<T>({ columns, rows, empty }: { columns: Column<T>[]; rows: T[]; empty?: string }) {
    const [wanted, turn] = useState(0);
    if (!rows.length) return <p class="card dim">{empty ?? t("None", "无")}</p>;
    const page = Math.min(wanted, Math.floor((rows.length - 1) / PAGE));
    return (
        <div class="table">
            <Grid columns={columns} rows={rows.slice(page * PAGE, (page + 1) * PAGE)} />
            {rows.length > PAGE && <Pager of={{ total: rows.length, page, pageSize: PAGE }} turn={turn} />}
        </div>
    );
}

/** Fields whose values are in the address. */
export const param = (name: string): Field => ({
    value: here().params[name] ?? "",
    set: (value) => refine({ [name]: value }),
});
export const flag = (name: string): Field<boolean> => ({
    value: here().params[name] === "true",
    set: (on) => refine({ [name]: on || "" }),
});

export const Search = ({ label = t("Part of the name", "名称的一部分") }: { label?: string }) => (
    <div class="search">
        <input
            class="field"
            type="search"
            aria-label={label}
            placeholder={label}
            {...bound(param("search"))}
        />
    </div>
);

/** A table that the server searches, sorts and cuts into pages. */
export function List<T extends { name: string }>(props: {
    of: Loaded<Paged<T>>;
    columns: Column<T>[];
    sort: string;
    empty: Children;
    children?: Children;
}) {
    const { of, columns } = props;
    const order = { sort: param("sort").value || props.sort, up: flag("up").value };
    const [pointed, setPointed] = useState(false);
    // Rows under the pointer get new values, but keep their places.
    const shown = useRef({ address: "", rows: [] as T[] });
    if (of.fresh && of.data) {
        const { rows } = of.data;
        const holds =
            pointed && shown.current.address === location.hash && shown.current.rows.length === rows.length;
        const renewed = (old: T) => rows.find((row) => row.name === old.name) ?? old;
        shown.current = { address: location.hash, rows: holds ? shown.current.rows.map(renewed) : rows };
    }
    return (
        <>
            <div class="tools">
                <Search />
                <Select
                    bare
                    class="sort"
                    label={t("Sort by", "排序方式")}
                    field={{ value: order.sort, set: (sort) => refine({ sort, up: sort === "name" }) }}
                    options={columns.flatMap(({ sort, title }) =>
                        sort ? [[sort, t(`By ${title.toLowerCase()}`, `按${title}`)]] : [],
                    )}
                />
                {props.children}
            </div>
            <When of={of}>
                {(data) =>
                    data.total ? (
                        <div
                            class="table"
                            onPointerEnter={() => setPointed(true)}
                            onPointerLeave={() => setPointed(false)}
                        >
                            <Grid columns={columns} rows={shown.current.rows} order={order} />
                            <Pager of={data} turn={(page) => refine({ page })} />
                        </div>
                    ) : param("search").value || param("kind").value ? (
                        <Note sign="find" title={t("Nothing fits this search", "没有符合条件的结果")} />
                    ) : (
                        props.empty
                    )
                }
            </When>
        </>
    );
}
