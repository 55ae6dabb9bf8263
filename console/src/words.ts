// Languages, numbers and times.
import { chosen } from "./state";

/** Every text stands with its translation, so that none can lack one. */
export const t = <T>(english: T, chinese: T) => (chosen.language === "zh" ? chinese : english);

type Maybe = number | null | undefined;
export const UNKNOWN = "–";
const digits = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
export const exact = (n: number) => digits.format(n);

/** "1 message", "2 messages". Only for English. */
export const some = (n: number, thing: string) => `${exact(n)} ${thing}${n === 1 ? "" : "s"}`;

function scaled(n: number, units: string[]) {
    let step = 0;
    for (; n >= 999.5 && step < units.length - 1; step++) n /= 1000;
    return `${Number(n.toPrecision(3))} ${units[step]}`;
}

export function short(n: Maybe) {
    if (n == null) return UNKNOWN;
    if (n < 10) return String(Number(n.toFixed(1)));
    return n < 1e5 ? exact(n) : scaled(n, ["", "k", "M", "G", "T"]);
}

export const signed = (n: Maybe) =>
    (n && Math.abs(n) >= 0.05 ? (n > 0 ? "+" : "−") : "") + short(n && Math.abs(n));
export const bytes = (n: Maybe) => (n == null ? UNKNOWN : scaled(n, ["B", "kB", "MB", "GB", "TB"]));
export const percent = (n: Maybe) => (n == null ? UNKNOWN : `${Math.round(n)} %`);
export const sum = <T>(rows: T[], value: (row: T) => Maybe) =>
    rows.reduce((all, row) => all + (value(row) ?? 0), 0);
export const distinct = <T>(values: T[]) => [...new Set(values)];

export function span(seconds: number) {
    const [size, unit] =
        seconds < 60
            ? [1, t("s", "秒")]
            : seconds < 3600
              ? [60, t("min", "分钟")]
              : seconds < 172800
                ? [3600, t("h", "小时")]
                : [86400, t("d", "天")];
    return `${exact(Math.max(0, seconds / size))} ${unit}`;
}

export const since = (time: number) => span((Date.now() - time) / 1000);
/** Values are up to two refreshes old. */
export const isRecent = (time: number) => Date.now() - time < 15_000;
export const ago = (time: number) =>
    time <= 0 ? UNKNOWN : isRecent(time) ? t("now", "刚刚") : t(`${since(time)} ago`, `${since(time)}前`);

/** 2026-01-31T03:12:05.207 in the browser's zone. */
export const local = (time: number) =>
    new Date(time - new Date(time).getTimezoneOffset() * 60_000).toJSON()?.slice(0, 23) ?? "";

const ENDS = { minute: 16, second: 19, milli: 23 };
export type Precision = keyof typeof ENDS;
export function clock(time: number, precision: Precision = "minute") {
    const text = local(time).slice(11, ENDS[precision]);
    if (local(time).slice(0, 10) === local(Date.now()).slice(0, 10)) return text;
    return `${new Date(time).toLocaleDateString(t("en-GB", "zh"), { day: "numeric", month: "short" })} ${text}`;
}

export const capital = (text: string) => text.replace(/^[a-z](?=[a-z]*\b)/, (first) => first.toUpperCase());
export const version = (name: string | null) => name?.replace(/^V/, "").replaceAll("_", ".") ?? "";
export const software = (client: { language: string | null; version: string | null }) =>
    `${capital(client.language?.toLowerCase() ?? "")} ${version(client.version)}`;
export const yesNo = (is: boolean) => (is ? t("yes", "是") : t("no", "否"));
