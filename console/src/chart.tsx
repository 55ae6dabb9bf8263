import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import "uplot/dist/uPlot.min.css";
import type { Line } from "./api";
import { isDark } from "./state";
import { clock, local, short, t } from "./words";

const known = (line: Line) => line.filter((value) => value !== null);

/** `least` is the lowest top, so that tiny values look tiny. */
export function Spark({ line, least = 1 }: { line: Line; least?: number }) {
    const values = known(line);
    const top = Math.max(...values, least);
    const points = values.map(
        (value, at) =>
            `${((at / (values.length - 1)) * 132).toFixed(1)} ${(16.5 - (value / top) * 15).toFixed(1)}`,
    );
    return (
        <svg class="spark" viewBox="0 0 132 18" preserveAspectRatio="none" aria-hidden="true">
            {values.length > 1 && <path class="stroke" d={`M${points.join("L")}`} />}
        </svg>
    );
}

/** A round number above `value` whose half is round too. */
function roof(value: number) {
    const step = 10 ** Math.floor(Math.log10(value));
    return step * [1.2, 1.6, 2, 3, 4, 6, 8, 10, 12].find((times) => times * step >= value * 1.05)!;
}

type Props = {
    name: string;
    times: number[];
    /** One line, or two: in and out. */
    lines: Line[];
    unit?: (value: number | null) => string;
    tall?: boolean;
    top?: number;
    /** A value and a time that get a line, each with its words. */
    limit?: [number, string];
    mark?: [number, string];
};

export function Chart(props: Props) {
    const { name, tall, limit, unit = short } = props;
    // The first point has no rate.
    const first = Math.max(
        0,
        props.lines[0].findIndex((value) => value !== null),
    );
    const [times, lines] = [props.times.slice(first), props.lines.map((line) => line.slice(first))];
    const box = useRef<HTMLDivElement>(null);
    const plot = useRef<uPlot | null>(null);
    const [pointed, setPointed] = useState<number | null>(null);
    const values = known(lines[0]);
    const top = props.top ?? roof(Math.max(...lines.flatMap(known), 1.9));
    const newest = useRef({ ...props, times, top });
    newest.current = { ...props, times, top };

    useEffect(() => {
        const at = box.current!;
        const style = getComputedStyle(at);
        const size = () => ({ width: at.clientWidth, height: at.clientHeight });
        const axis = {
            stroke: style.color,
            font: `${style.fontSize} ${style.fontFamily}`,
            ticks: { show: false },
        };
        const marks = (chart: uPlot) => {
            const { ctx, bbox } = chart;
            const { limit, mark, top, times } = newest.current;
            const dot = devicePixelRatio;
            ctx.save();
            ctx.strokeStyle = ctx.fillStyle = style.color;
            ctx.lineWidth = dot;
            ctx.setLineDash([3 * dot, 3 * dot]);
            ctx.beginPath();
            if (limit && limit[0] <= top) {
                const y = chart.valToPos(limit[0], "y", true);
                ctx.moveTo(bbox.left, y);
                ctx.lineTo(bbox.left + bbox.width, y);
                ctx.textAlign = "left";
                if (tall) ctx.fillText(limit[1], bbox.left + 4 * dot, y - 8 * dot);
            }
            if (mark && mark[0] >= times[0]) {
                const x = chart.valToPos(mark[0], "x", true);
                const isLate = x > bbox.left + bbox.width / 2;
                ctx.moveTo(x, bbox.top);
                ctx.lineTo(x, bbox.top + bbox.height);
                ctx.textAlign = isLate ? "right" : "left";
                ctx.fillText(mark[1], x + (isLate ? -6 : 6) * dot, bbox.top + 10 * dot);
            }
            ctx.stroke();
            ctx.restore();
        };
        const line = { points: { show: false }, width: 1.5 };
        const chart = new uPlot(
            {
                ...size(),
                ms: 1,
                padding: tall ? [12, 0, 0, 0] : [1, 0, 1, 0],
                legend: { show: false },
                cursor: { y: false, sync: { key: "page" }, drag: { x: false }, points: { show: false } },
                scales: {
                    x: {
                        range: (_, first, last) => [first, Math.min(last, newest.current.times.at(-1)! + 1)],
                    },
                    y: { range: () => [0, newest.current.top] },
                },
                series: [
                    {},
                    { ...line, stroke: style.fill, fill: style.fill.replace(")", ", 0.16)") },
                    ...lines.slice(1).map(() => ({ ...line, stroke: style.stroke })),
                ],
                axes: [
                    {
                        ...axis,
                        show: !!tall,
                        size: 20,
                        space: 110,
                        grid: { show: false },
                        values: (chart, ticks, _axis, _space, step) =>
                            ticks.map((tick) =>
                                chart.valToPos(tick, "x") > chart.width - 80
                                    ? ""
                                    : local(tick).slice(11, step < 60_000 ? 19 : 16),
                            ),
                    },
                    {
                        ...axis,
                        size: tall ? 52 : 0,
                        grid: { stroke: style.borderTopColor, width: 1 },
                        splits: () => (tall ? [0, 0.5, 1] : [0, 1]).map((part) => part * newest.current.top),
                        values: (_, ticks) => ticks.map((tick) => (tall ? unit(tick) : "")),
                    },
                ],
                hooks: { draw: [marks], setCursor: [(chart) => setPointed(chart.cursor.idx ?? null)] },
            },
            [times, ...lines],
            at,
        );
        plot.current = chart;
        const sizes = new ResizeObserver(() => chart.setSize(size()));
        sizes.observe(at);
        return () => {
            sizes.disconnect();
            chart.destroy();
        };
    }, [isDark()]);
    useEffect(() => plot.current?.setData([times, ...lines]), [props.times, limit?.[1]]);

    const [low, high, last] = [Math.min(...values), Math.max(...values), values.at(-1) ?? null].map(unit);
    const early = values.length < 2 && t("Measuring …", "正在测量…");
    const spoken =
        early || t(`between ${low} and ${high}, now ${last}`, `介于 ${low} 和 ${high} 之间，当前为 ${last}`);
    const read =
        pointed !== null &&
        times[pointed] &&
        `${clock(times[pointed], "second")} · ${lines.map((line) => unit(line[pointed])).join(" / ")}`;
    return (
        <div class={tall ? "chart tall gap-top" : "chart"} role="img" aria-label={`${name}: ${spoken}`}>
            <p>
                <span>{read || early || (tall ? name : (limit?.[1] ?? unit(top)))}</span>
                {lines.length > 1 && (
                    <>
                        <span class="key">{t("in", "流入")}</span>
                        <span class="key">{t("out", "流出")}</span>
                    </>
                )}
            </p>
            <div class="plot" ref={box} />
        </div>
    );
}
