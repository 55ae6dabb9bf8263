// Dialogues and their fields.
import { createContext } from "preact";
import { useContext, useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { type Names, reload, useClusterNames, useData } from "./api";
import type { Children } from "./parts";
import { Sign, type SignName } from "./sign";
import { tell } from "./state";
import { capital, t } from "./words";

/** Shows a dialogue; `null` closes it. It keeps the values that the visitor saw when it opened. */
export const OpenContext = createContext<(dialog: Children) => void>(() => {});

/** A button that opens the dialogue inside it. With a sign, it is the main button of its page. */
export function Opens(props: {
    word: string;
    sign?: SignName;
    main?: boolean;
    plain?: boolean;
    children: Children;
}) {
    const open = useContext(OpenContext);
    return (
        <button
            type="button"
            class={props.sign || props.main ? "button main" : props.plain ? "plain" : "button"}
            onClick={() => open(props.children)}
        >
            {props.sign ? (
                <>
                    <Sign name={props.sign} />
                    <span class="word">{props.word}</span>
                </>
            ) : (
                props.word
            )}
        </button>
    );
}

export function Modal(props: {
    label: string;
    id?: string;
    wide?: boolean;
    busy?: boolean;
    submit?: () => void;
    children: Children;
}) {
    const open = useContext(OpenContext);
    const box = useRef<HTMLDialogElement>(null);
    useLayoutEffect(() => box.current!.showModal(), []);
    return (
        <dialog
            ref={box}
            id={props.id}
            class={props.wide ? "wide" : ""}
            aria-label={props.label}
            onClose={() => open(null)}
            onCancel={(event) => props.busy && event.preventDefault()}
            onMouseDown={(event) => event.target === box.current && !props.busy && box.current!.close()}
        >
            <form
                onSubmit={(event) => {
                    event.preventDefault();
                    props.submit?.();
                }}
            >
                {props.children}
            </form>
        </dialog>
    );
}

/** Does something, and returns the sentence that says what was done. */
type Act = () => Promise<string>;

export function Dialog(props: {
    title: string;
    about?: string;
    word?: string;
    act?: Act;
    harm?: boolean;
    disabled?: boolean;
    /** The name that must be typed first. */
    typed?: string;
    safer?: [string, Act] | false;
    /** Cancel has the focus, because nothing must be typed. */
    careful?: boolean;
    wide?: boolean;
    children?: Children;
}) {
    const { act, typed, safer } = props;
    const cancel = useRef<HTMLButtonElement>(null);
    const close = () => cancel.current?.closest("dialog")!.close();
    const [busy, setBusy] = useState(false);
    const [error, setError] = useState("");
    const name = useField("");
    const blocked = busy || props.disabled || (typed !== undefined && name.value !== typed);
    const run = async (work: Act) => {
        setBusy(true);
        setError("");
        try {
            tell(await work());
            close();
        } catch (cause) {
            const text = capital((cause as Error).message);
            // A browser can close a dialogue while it works.
            cancel.current ? setError(text) : tell(text);
            setBusy(false);
        }
        reload();
    };
    return (
        <Modal label={props.title} wide={props.wide} busy={busy} submit={() => act && !blocked && run(act)}>
            <div>
                <h2>{props.title}</h2>
                {props.about && <p>{props.about}</p>}
            </div>
            {props.children}
            {typed !== undefined && (
                <Input label={t(`Type ${typed} to confirm`, `输入 ${typed} 以确认`)} field={name} />
            )}
            {error && (
                <p class="effect bad" role="alert">
                    {error}
                </p>
            )}
            <div class="end">
                <button
                    ref={cancel}
                    type="button"
                    class="button"
                    autofocus={props.careful}
                    disabled={busy}
                    onClick={close}
                >
                    {act ? t("Cancel", "取消") : t("Close", "关闭")}
                </button>
                {act && (
                    <button class={`button ${props.harm || typed ? "harm" : "main"}`} disabled={blocked}>
                        {props.word}
                    </button>
                )}
                {safer && (
                    <button
                        type="button"
                        class="button main"
                        disabled={blocked}
                        onClick={() => run(safer[1])}
                    >
                        {safer[0]}
                    </button>
                )}
            </div>
        </Modal>
    );
}

export const Effect = (props: { colour?: string; title?: string | false; children?: Children }) => (
    <div class={`effect ${props.colour ?? ""}`} aria-live="polite">
        {props.title && <b>{props.title}</b>}
        {typeof props.children === "string" ? <p>{props.children}</p> : props.children}
    </div>
);

/** The values that change. Each row has a name, the old value and the new one. */
export function Differences({ rows }: { rows: (string | number)[][] }) {
    const changed = rows.filter(([, old, now]) => String(old) !== String(now));
    if (!changed.length) return <p>{t("Nothing changes yet.", "尚无更改。")}</p>;
    return (
        <>
            {changed.map(([name, old, now]) => (
                <p>
                    {name}: {old} → <b>{now}</b>
                </p>
            ))}
        </>
    );
}

export type Field<T = string> = { value: T; set: (value: T) => void };
export function useField<T = string>(first: T): Field<T> {
    const [value, set] = useState(first);
    return { value, set };
}

export const bound = (field: Field) => ({
    value: field.value,
    onInput: (event: Event) => field.set((event.currentTarget as HTMLInputElement).value),
});

export const Input = ({
    label,
    field,
    ...rest
}: {
    label: string;
    field: Field;
    [attribute: string]: unknown;
}) => (
    <label>
        {label}
        <input class="field" autocomplete="off" {...bound(field)} {...rest} />
    </label>
);

/** Values with their words. */
export type Options = string[][];

export function Select(props: {
    label: string;
    field: Field;
    options: Options;
    bare?: boolean;
    class?: string;
}) {
    const select = (
        <select class={`field ${props.class ?? ""}`} aria-label={props.label} {...bound(props.field)}>
            {props.options.map(([value, word]) => (
                <option value={value}>{word ?? value}</option>
            ))}
        </select>
    );
    return props.bare ? (
        select
    ) : (
        <label>
            {props.label}
            {select}
        </label>
    );
}

export const Tick = (props: { label: string; field: Field<boolean>; end?: boolean }) => (
    <label class={props.end ? "tick end" : "tick"}>
        <input
            type="checkbox"
            checked={props.field.value}
            onChange={(event) => props.field.set(event.currentTarget.checked)}
        />
        {props.label}
    </label>
);

export function Choice({ label, field, options }: { label: string; field: Field; options: Options }) {
    const name = useId();
    return (
        <div class="choice" role="radiogroup" aria-label={label}>
            {options.map(([value, word]) => (
                <label>
                    <input
                        type="radio"
                        name={name}
                        checked={field.value === value}
                        onChange={() => field.set(value)}
                    />
                    {word}
                </label>
            ))}
        </div>
    );
}

/** A field that suggests names, because a list of ten thousand would not help. */
export function TopicInput({ field }: { field: Field }) {
    const id = useId();
    const found = useData<Names>("find", { search: field.value }, 0);
    return (
        <>
            <input
                class="field topic"
                list={id}
                required
                autocomplete="off"
                aria-label={t("Topic", "主题")}
                placeholder={t("Topic", "主题")}
                {...bound(field)}
            />
            <datalist id={id}>
                {found.data?.topics.map((name) => (
                    <option value={name} />
                ))}
            </datalist>
        </>
    );
}

/** The chosen cluster, and a field for it if there are several. */
export function useClusterField(bare = false): [string, Children] {
    const names = useClusterNames();
    const { value, set } = useField("");
    const field = { value: value || names[0], set };
    return [
        field.value,
        names.length > 1 && (
            <Select
                label={t("Cluster", "集群")}
                bare={bare}
                field={field}
                options={names.map((name) => [name])}
            />
        ),
    ];
}
