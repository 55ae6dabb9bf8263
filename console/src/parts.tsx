// Small parts of all pages.
import type { ComponentChildren as Children } from "preact";
import { useEffect, useState } from "preact/hooks";
import { type Loaded, type Refusal, reload, useCluster, useClusterNames } from "./api";
import { Sign, type SignName } from "./sign";
import { href } from "./state";
import { type Precision, capital, clock, exact, short, t } from "./words";

export type { Children };

export function Head(props: {
    title: string;
    crumb?: [string, string];
    live?: Loaded<unknown>;
    children?: Children;
}) {
    const { title, crumb, live } = props;
    const tab = [title, ...useClusterNames(), "Skua"].join(" · ");
    useEffect(() => void (document.title = tab), [tab]);
    const at = live?.at && clock(live.at, "second");
    const without = useCluster().data?.without.join(", ");
    return (
        <>
            <header class="head">
                <div class="title">
                    {crumb && (
                        <p class="crumb">
                            <a href={href(crumb[0])}>{crumb[1]}</a>
                        </p>
                    )}
                    <h1>{title}</h1>
                </div>
                {at && (
                    <div class={`live ${live.error ? "stale" : ""}`}>
                        <i />
                        {live.error
                            ? t(`No answer since ${at}, trying again`, `自 ${at} 起无响应，正在重试`)
                            : t(`Live, ${at}`, `实时，${at}`)}
                    </div>
                )}
                {props.children}
            </header>
            {at && live.error && (
                <Banner title={t("These values are old", "这些数据已过时")}>
                    {capital(live.error.message)}
                </Banner>
            )}
            {at && without && (
                <Banner
                    title={t(
                        `Sums are without ${without}, which does not answer`,
                        `${without} 没有响应，未计入合计`,
                    )}
                />
            )}
        </>
    );
}

export const Banner = (props: { title: string; children?: Children }) => (
    <article class="finding alone watch">
        <Sign name="warn" colour="warn" />
        <h2>{props.title}</h2>
        {props.children && <p>{props.children}</p>}
    </article>
);

export const Section = (props: { title: string; beside?: Children; children: Children }) => (
    <section>
        <div class="over">
            <h2>{props.title}</h2>
            <span>{props.beside}</span>
        </div>
        {props.children}
    </section>
);

export const Note = (props: { sign: SignName; title: string; text?: string; children?: Children }) => (
    <div class="card note">
        <Sign name={props.sign} />
        <h2>{props.title}</h2>
        <p>{props.text}</p>
        {props.children}
    </div>
);

function Failed({ error }: { error: Refusal }) {
    const known: Record<number, string[]> = {
        401: [
            t("Please log in", "请登录"),
            t("Use a user and a password of this cluster.", "请使用本集群的用户名和密码。"),
        ],
        403: [
            t("You may not see this", "你无权查看此内容"),
            t(
                "Someone who may change users can grant the right under Access.",
                "有权管理用户的人可以在“访问控制”中授权。",
            ),
        ],
        502: [
            t("A server does not answer", "服务器没有响应"),
            t(
                "Check that it runs and that the console can reach it.",
                "请检查它是否在运行，以及控制台能否访问它。",
            ),
        ],
    };
    const [title, next] = known[error.status] ?? [t("This cannot be shown", "无法显示此内容")];
    return (
        <Note
            sign={error.status === 401 || error.status === 403 ? "access" : "bad"}
            title={title}
            text={capital(error.message)}
        >
            <p>{next}</p>
            <button type="button" class="button" onClick={reload}>
                {t("Try now", "立即重试")}
            </button>
        </Note>
    );
}

function Ghost() {
    const [late, setLate] = useState(false);
    useEffect(() => {
        const timer = setTimeout(() => setLate(true), 200);
        return () => clearTimeout(timer);
    }, []);
    return (
        <div class={late ? "card" : ""} aria-busy="true">
            {late &&
                [1, 2, 3].map(() => (
                    <p>
                        <span class="ghost" />
                    </p>
                ))}
        </div>
    );
}

/** Shows the data, or why there is none. */
export const When = <T,>({ of, children }: { of: Loaded<T>; children: (data: T) => Children }) =>
    of.data !== undefined ? <>{children(of.data)}</> : of.error ? <Failed error={of.error} /> : <Ghost />;

/** Draws its content only while it is open. */
export function Fold(props: { title: Children; class?: string; open?: boolean; children: Children }) {
    const [open, setOpen] = useState(props.open ?? false);
    return (
        <details
            class={props.class ?? "fold"}
            open={open}
            onToggle={(event) => setOpen(event.currentTarget.open)}
        >
            <summary>{props.title}</summary>
            {open && props.children}
        </details>
    );
}

export const Link = ({ to, name }: { to: string; name: string }) => (
    <a href={href(to, { name })} title={name}>
        {name}
    </a>
);

export const Count = ({ n, colour }: { n: number | null | undefined; colour?: string }) => (
    <span class={colour || (n ? "" : "dim")} title={n && n >= 1e5 ? exact(n) : undefined}>
        {short(n)}
    </span>
);

export const Time = ({ at, to }: { at: number; to?: Precision }) => (
    <time title={new Date(at).toJSON()}>{clock(at, to)}</time>
);

export const Fact = (props: { name: string; unit?: string; children: Children }) => (
    <div>
        <dt>{props.name}</dt>
        <dd>
            {props.children} <small>{props.unit}</small>
        </dd>
    </div>
);

export const Pairs = ({ rows, bare }: { rows: Children[][]; bare?: boolean }) => (
    <dl class={bare ? "pairs" : "card pairs"}>
        {rows.map(([name, value]) => (
            <>
                <dt>{name}</dt>
                <dd>{value}</dd>
            </>
        ))}
    </dl>
);

export function Copy({ text, quiet }: { text: string; quiet?: boolean }) {
    const [done, setDone] = useState(false);
    const word = done ? t("Copied", "已复制") : t("Copy", "复制");
    // Pages on plain HTTP do not have navigator.clipboard.
    const put = (event: ClipboardEvent) => {
        event.clipboardData?.setData("text/plain", text);
        event.preventDefault();
    };
    const copy = () => {
        document.addEventListener("copy", put);
        setDone(document.execCommand("copy"));
        document.removeEventListener("copy", put);
    };
    return (
        <button
            type="button"
            class={quiet ? "quiet" : "button"}
            aria-label={word}
            onClick={copy}
            onBlur={() => setDone(false)}
        >
            {quiet ? <Sign name={done ? "good" : "copy"} /> : word}
        </button>
    );
}
